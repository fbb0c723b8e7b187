//! Applies the log and then the rows of an import to an empty database, without appending them.

use std::collections::HashMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use waltz_core_client::{DatabaseFact, FeedStart, Start};
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;
use waltz_protocol::time::WallTime;

use super::format::{Outline, Prepared};
use super::{Batch, ImportError, first_group};
use crate::connection::client::Client;
use crate::connection::dynamic::{Boxed, Done};
use crate::reading::history::HistoryOptions;
use crate::values::callbacks::ClientCallbacks;
use crate::values::error::CallbackError;
use crate::values::transaction::Transaction;

/// The copy stores this as its log, so that no client mistakes its marks for those of the real log.
const NO_LOG: CreationId = CreationId(u64::from_be_bytes(*b"rehearse"));
/// So many rows get a database transaction each, in the order of the source, because a batch hides a reference to a
/// later row from a deferred constraint. For speed, the others are applied in the groups that a rebuild would get.
const SINGLE_ROWS: usize = 1000;

/// The copy's callbacks, without their type.
trait Apply: Send + Sync {
    fn apply<'a>(&'a self, batch: &'a [Transaction]) -> Boxed<'a, (usize, Done)>;
}

impl<C: ClientCallbacks> Apply for C {
    fn apply<'a>(&'a self, batch: &'a [Transaction]) -> Boxed<'a, (usize, Done)> {
        Box::pin(self.apply_batch(batch))
    }
}

pub(super) struct Rehearsal {
    copy: AssertUnwindSafe<Arc<dyn Apply>>,
    /// How far the copy has applied each partition.
    marks: Vec<Mark>,
    /// The commit time that the rows get.
    time: WallTime,
    /// The rows that the log would have by now. The map is never iterated, so its random order has no effect.
    pub(super) applied: HashMap<LockId, Outline>,
}

impl Rehearsal {
    /// Takes over an unused copy, and applies each partition at least up to its mark in `ends`.
    pub(super) async fn begin(
        client: &Client,
        copy: impl ClientCallbacks,
        ends: &[Mark],
    ) -> Result<Self, ImportError> {
        take_over(&copy, ends.len() as u32).await.map_err(|error| {
            ImportError::Database(format!("the rehearsal can't use its copy: {error}"))
        })?;
        let mut rehearsal = Self {
            copy: AssertUnwindSafe(Arc::new(copy)),
            marks: vec![Mark::NONE; ends.len()],
            time: client.clock().wall_time(),
            applied: HashMap::new(),
        };
        rehearsal.apply_log(client, ends).await?;
        Ok(rehearsal)
    }

    /// A transaction may need another partition to be ahead, so a failure counts only once no partition advances.
    async fn apply_log(&mut self, client: &Client, ends: &[Mark]) -> Result<(), ImportError> {
        let mut stalled_rounds = 0;
        while self.marks.iter().zip(ends).any(|(mark, end)| mark < end) {
            let mut has_advanced = false;
            let mut failure = None;
            for (index, &end) in ends.iter().enumerate() {
                let mark = self.marks[index];
                let page = whole_groups_after(client, PartitionId(index as u32), mark).await?;
                let (applied, result) = self.apply(&page).await;
                has_advanced |= applied > 0 && mark < end;
                if let Err(error) = result {
                    failure.get_or_insert(format!(
                        "transaction {index}/{} fails: {error}",
                        page[applied].id()
                    ));
                }
            }
            // The ends were read one after the other, so a transaction beyond one of them may have been needed.
            stalled_rounds = if has_advanced { 0 } else { stalled_rounds + 1 };
            if stalled_rounds == 2 {
                return Err(ImportError::Database(format!(
                    "the log can't be applied to empty tables, even without further rows: {}",
                    failure.as_deref().unwrap_or("it has lost transactions")
                )));
            }
        }
        Ok(())
    }

    /// Applies the rows in place of appending them.
    pub(super) async fn apply_rows(
        &mut self,
        mut batch: Batch,
        group_bytes: usize,
    ) -> Result<(), ImportError> {
        while self.applied.len() < SINGLE_ROWS
            && let Some(rows) = batch.values_mut().min_by_key(|rows| rows[0].number)
        {
            self.apply_group(rows, 0).await?;
            batch.retain(|_, rows| !rows.is_empty());
        }
        while !batch.is_empty() {
            let before = self.applied.len();
            let mut outcome = Ok(());
            for rows in batch.values_mut() {
                outcome = outcome.and(self.apply_group(rows, group_bytes).await);
            }
            if self.applied.len() == before {
                outcome?;
            }
            batch.retain(|_, rows| !rows.is_empty());
        }
        Ok(())
    }

    /// Applies the first group of a partition's rows, and removes the applied rows.
    async fn apply_group(
        &mut self,
        rows: &mut Vec<Prepared>,
        group_bytes: usize,
    ) -> Result<(), ImportError> {
        let partition = rows[0].partition;
        let (_, group) = first_group(rows, group_bytes);
        let Some(&mark) = self.marks.get(partition.0 as usize) else {
            return Err(rows[0].refused("its partition was added during the rehearsal"));
        };
        let transactions =
            Transaction::guessed(partition, &group.draft, mark, mark.next(), self.time)
                .map_err(|error| rows[0].refused(error))?;
        let (applied, result) = self.apply(&transactions).await;
        self.applied.extend(rows.drain(..applied).map(|row| (row.lock.id(), row.outline())));
        result.map_err(|error| {
            rows[0].refused(format!(
                "a rebuild would fail at it. A row has to come after the rows that it refers to, and must not \
                 repeat a row of another import. Nothing was appended. The rehearsal got this error: {error}"
            ))
        })
    }

    /// Returns how many transactions of one partition were applied. After an error, that is fewer than all.
    async fn apply(&mut self, batch: &[Transaction]) -> (usize, Done) {
        let Some(first) = batch.first() else { return (0, Ok(())) };
        let (applied, result) = self.copy.0.apply(batch).await;
        let applied = if result.is_ok() { batch.len() } else { applied.min(batch.len() - 1) };
        self.marks[first.partition().0 as usize] =
            Mark::before(TransactionId(first.id().0 + applied as u64));
        (applied, result)
    }
}

impl fmt::Debug for Rehearsal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rehearsal").field("marks", &self.marks).finish_non_exhaustive()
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
