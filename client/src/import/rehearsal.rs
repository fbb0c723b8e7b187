//! Applies the log and the rows of an import to an empty database, without appending them.
//!
//! A rebuild applies the partitions in any order, so a row must not need the rows of another partition. In the order of
//! the source, such a row would pass. The rehearsal therefore holds the rows back, and then applies one whole partition
//! after the other: first its part of the log, and then its rows.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use waltz_core_client::{DatabaseFact, FeedStart, Start};
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;
use waltz_protocol::time::WallTime;

use super::format::{Outline, Prepared};
use super::{Batch, ImportError, ImportOptions, NOT_STRICT, first_group};
use crate::connection::client::Client;
use crate::connection::dynamic::{Boxed, Done};
use crate::reading::history::HistoryOptions;
use crate::values::callbacks::ClientCallbacks;
use crate::values::error::CallbackError;
use crate::values::transaction::Transaction;

/// The copy stores this as its log, so that no client mistakes its marks for those of the real log.
const NO_LOG: CreationId = CreationId(u64::from_be_bytes(*b"rehearse"));
/// So many of the source's first rows get a database transaction each, because a batch hides a reference to a
/// later row from a deferred constraint. For speed, the others are applied in the groups that a rebuild would get.
const SINGLE_ROWS: usize = 1000;
/// The rows that are held back are applied once they have this size.
const MOST_HELD_BYTES: usize = 256 << 20;

/// The copy's callbacks, without their type.
trait Apply: Send + Sync {
    fn apply<'a>(&'a self, batch: &'a [Transaction]) -> Boxed<'a, (usize, Done)>;
}

impl<C: ClientCallbacks> Apply for C {
    fn apply<'a>(&'a self, batch: &'a [Transaction]) -> Boxed<'a, (usize, Done)> {
        Box::pin(self.apply_batch(batch))
    }
}

/// One partition of the copy.
struct Partition {
    id: PartitionId,
    /// How far the copy has applied it. The rows follow the log's transactions.
    mark: Mark,
    /// Where the log ended when the rehearsal began.
    end: Mark,
    /// The rows that are not applied yet, in the order of the source.
    held: VecDeque<Prepared>,
}

impl Partition {
    /// The mean position in the source of all that is not applied yet. The log comes before the source, at position 0.
    fn mean_position(&self) -> u128 {
        let sum: u128 = self.held.iter().map(|row| u128::from(row.number)).sum();
        let of_log = self.end.count().saturating_sub(self.mark.count());
        let count = self.held.len() as u128 + u128::from(of_log);
        // The factor keeps the fraction, which decides among small partitions.
        (sum << 16).checked_div(count).unwrap_or(0)
    }
}

/// Why a partition of the copy can't advance.
enum Stall {
    Log(String),
    /// The number of the partition's first held row, and the error of the copy.
    Row(u64, CallbackError),
}

pub(super) struct Rehearsal {
    client: Client,
    copy: AssertUnwindSafe<Arc<dyn Apply>>,
    options: ImportOptions,
    partitions: Vec<Partition>,
    held_bytes: usize,
    /// The number of the last row that gets a database transaction of its own.
    last_single_row: u64,
    /// The commit time that the rows get.
    time: WallTime,
    /// The rows that the log would have by now. The map is never iterated, so its random order has no effect.
    pub(super) outlines: HashMap<LockId, Outline>,
}

impl Rehearsal {
    /// Takes over an unused copy, which will get each partition of the log up to its mark in `ends`.
    pub(super) async fn begin(
        client: &Client,
        copy: impl ClientCallbacks,
        ends: &[Mark],
        options: &ImportOptions,
    ) -> Result<Self, ImportError> {
        take_over(&copy, ends.len() as u32).await.map_err(|error| {
            ImportError::Database(format!("the rehearsal can't use its copy: {error}"))
        })?;
        let partitions = (0..).map(PartitionId).zip(ends).map(|(id, &end)| Partition {
            id,
            mark: Mark::NONE,
            end,
            held: VecDeque::new(),
        });
        Ok(Self {
            client: client.clone(),
            copy: AssertUnwindSafe(Arc::new(copy)),
            options: options.clone(),
            partitions: partitions.collect(),
            held_bytes: 0,
            last_single_row: 0,
            time: client.clock().wall_time(),
            outlines: HashMap::new(),
        })
    }

    /// Takes the rows in place of appending them.
    pub(super) async fn add(&mut self, batch: Batch) -> Result<(), ImportError> {
        let mut rows: Vec<_> = batch.into_values().flatten().collect();
        rows.sort_by_key(|row| row.number);
        for row in rows {
            let Some(partition) = self.partitions.get_mut(row.partition.0 as usize) else {
                return Err(row.refused("its partition was added during the rehearsal"));
            };
            if self.outlines.len() < SINGLE_ROWS {
                self.last_single_row = row.number;
            }
            self.outlines.insert(row.lock.id(), row.outline());
            self.held_bytes += row.bytes + size_of::<Prepared>();
            partition.held.push_back(row);
        }
        if self.held_bytes < MOST_HELD_BYTES {
            return Ok(());
        }
        if self.partitions.len() > 1 {
            tracing::warn!(
                import = self.options.id,
                "the rehearsal can't hold more rows, and applies the first {}. It will not notice if a later row needs \
                 one of them from another partition: to check that, also rehearse a sample of the rows",
                self.outlines.len()
            );
        }
        self.apply_held_rows().await
    }

    /// Applies the rest of the log, and all rows that are held back.
    ///
    /// The partition with the latest rows comes first, because those are the most likely to refer to other rows. A
    /// partition that stalls is tried again after the others, which tells a wrong partition from a wrong row.
    pub(super) async fn apply_held_rows(&mut self) -> Result<(), ImportError> {
        self.held_bytes = 0;
        let mut order: Vec<_> = (0..self.partitions.len()).collect();
        order.sort_by_cached_key(|&index| Reverse(self.partitions[index].mean_position()));
        let mut stalls: BTreeMap<usize, Stall> = BTreeMap::new();
        loop {
            let mut has_advanced = false;
            for &index in &order {
                let mark = self.partitions[index].mark;
                let misplaced = match stalls.remove(&index) {
                    Some(Stall::Row(_, error)) if self.options.is_strict => {
                        Some(misplaced_row(&self.partitions[index].held[0], &error))
                    }
                    _ => None,
                };
                stalls.extend(self.apply_partition(index).await?.map(|stall| (index, stall)));
                if self.partitions[index].mark > mark {
                    misplaced.map_or(Ok(()), Err)?;
                    has_advanced = true;
                }
            }
            let first = stalls.iter().min_by_key(|(_, stall)| match stall {
                Stall::Log(_) => 0,
                Stall::Row(number, _) => *number,
            });
            match first {
                None => return Ok(()),
                Some(_) if has_advanced => {}
                Some((_, Stall::Log(failure))) => {
                    return Err(ImportError::Database(format!(
                        "the log can't be applied to empty tables, even without further rows: {failure}"
                    )));
                }
                Some((&index, Stall::Row(_, error))) => {
                    return Err(self.partitions[index].held[0].refused(format!(
                        "a rebuild would fail at it. A row has to come after the rows that it refers to, and must not \
                         repeat a row of another import. Nothing was appended. The rehearsal got this error: {error}"
                    )));
                }
            }
        }
    }

    /// Applies a partition's part of the log and then its held rows, until one of them fails.
    async fn apply_partition(&mut self, index: usize) -> Result<Option<Stall>, ImportError> {
        let Partition { id, end, .. } = self.partitions[index];
        while self.partitions[index].mark < end {
            let mut page =
                whole_groups_after(&self.client, id, self.partitions[index].mark).await?;
            page.retain(|transaction| end.includes(transaction.id()));
            if page.is_empty() {
                return Ok(Some(Stall::Log("it has lost transactions".to_owned())));
            }
            if let (applied, Err(error)) = self.apply(&page).await {
                let failure = format!("transaction {index}/{} fails: {error}", page[applied].id());
                return Ok(Some(Stall::Log(failure)));
            }
        }
        while !self.partitions[index].held.is_empty() {
            let transactions = self.next_group(index)?;
            let (applied, result) = self.apply(&transactions).await;
            let held = &mut self.partitions[index].held;
            held.drain(..applied);
            if let Err(error) = result {
                return Ok(Some(Stall::Row(held[0].number, error)));
            }
        }
        Ok(None)
    }

    /// The transactions that a partition's first held rows would become.
    fn next_group(&mut self, index: usize) -> Result<Vec<Transaction>, ImportError> {
        let Partition { id, mark, held, .. } = &mut self.partitions[index];
        let rows = held.make_contiguous();
        let is_single = rows[0].number <= self.last_single_row;
        let (_, group) = first_group(rows, if is_single { 0 } else { self.options.group_bytes });
        Transaction::guessed(*id, &group.draft, *mark, mark.next(), self.time)
            .map_err(|error| rows[0].refused(error))
    }

    /// Returns how many transactions of one partition were applied. After an error, that is fewer than all.
    async fn apply(&mut self, batch: &[Transaction]) -> (usize, Done) {
        let Some(first) = batch.first() else { return (0, Ok(())) };
        let (applied, result) = self.copy.0.apply(batch).await;
        let applied = if result.is_ok() { batch.len() } else { applied.min(batch.len() - 1) };
        self.partitions[first.partition().0 as usize].mark =
            Mark::before(TransactionId(first.id().0 + applied as u64));
        (applied, result)
    }
}

/// The error for a row that has failed, and has then been applied after the other partitions.
fn misplaced_row(row: &Prepared, error: &CallbackError) -> ImportError {
    row.refused(format!(
        "it is in partition {}, but needs a row of another partition, so a rebuild would stall at it until that \
         partition has caught up. Give a row the partition of the rows that it refers to, such as an order that of its \
         customer, or {NOT_STRICT}. Nothing was appended. Without the other partitions, the rehearsal got this error: \
         {error}",
        row.partition.0
    ))
}

impl fmt::Debug for Rehearsal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rehearsal").field("rows", &self.outlines.len()).finish_non_exhaustive()
    }
}

async fn take_over(copy: &impl ClientCallbacks, partitions: u32) -> Result<(), CallbackError> {
    for partition in (0..partitions).map(PartitionId) {
        let FeedStart { start, log } = copy.feed_start(partition).await?;
        if start != Start::After(Mark::NONE) || log.is_some() {
            return Err("its marks have been used; each rehearsal needs empty tables and an empty marks table".into());
        }
    }
    if copy.stored_mark(PartitionId(0)).await?.is_some() {
        // The copy of a rebuild skips no import, whatever its settings say.
        copy.record_fact(&DatabaseFact::RebuildOwner, NO_LOG.0).await?;
    }
    for partition in (0..partitions).map(PartitionId) {
        copy.follow(partition, NO_LOG).await?;
    }
    Ok(())
}

/// Reads about one page, up to the end of an atomic group.
async fn whole_groups_after(
    client: &Client,
    partition: PartitionId,
    mut mark: Mark,
) -> Result<Vec<Transaction>, ImportError> {
    let all = Query::new();
    let mut read = Vec::new();
    loop {
        let page = client
            .history_with(partition, &all, HistoryOptions::new().after(mark).partial())
            .await?;
        read.extend(page.transactions);
        mark = page.mark;
        match read.iter().rposition(|one| !one.group_continues()) {
            Some(last) => read.truncate(last + 1),
            None if mark < page.newest => continue,
            None => {}
        }
        return Ok(read);
    }
}
