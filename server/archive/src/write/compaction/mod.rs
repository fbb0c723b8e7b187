//! Compacts batches: merges small ones, and in the end splits them into one object for each partition.
//!
//! The server of the first partition does that for all nodes. Nothing fences it, and commands split batches too.
//! Invariant: a batch is removed only after the same compaction has written all of its transactions elsewhere, read them
//! back and seen them listed. They only move to a higher level or to a partition's folder, so two compactions can leave
//! duplicates, but neither removes the last copy.

pub(super) mod plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use plan::Plan;
use waltz_client::Client;
use waltz_client::operator::NodeId;
use waltz_client::tools::explain;
use waltz_runtime::Clock;

use super::writer::{store, store_batch, wait_until_listed};
use crate::format::batch::{BatchName, Section, Sections};
use crate::manifest::publisher::serves_first_partition;
use crate::planted::ArchiveBug;
use crate::store::batches::Batch;
use crate::stream::StreamError;
use crate::{
    Archive, ArchiveError, ArchiveStatistics, ArchiverConfig, LogName, ObjectSource, ObjectWriter,
    VerifiedObject,
};

/// The batches are looked at once in this many times the archive's lag.
const LAGS_BETWEEN_ROUNDS: u32 = 4;
const CONCURRENT_REQUESTS: usize = 8;

/// A section, with the batch that has it.
type Input<'a> = (&'a Batch, &'a Section);

struct Compactor<'a> {
    archive: &'a Archive,
    clock: &'a Clock,
    config: ArchiverConfig,
    /// The batches that are damaged or contradict another one. They stay as they are, for verification to name.
    damaged: BTreeSet<BatchName>,
    /// The batches that are compacted and not removed yet. If the store refuses that, they are not written again.
    replaced: Vec<BatchName>,
    /// The folders whose transactions were written since the tombstones were last listed.
    written: BTreeSet<LogName>,
}

/// Runs until it is dropped, which is safe at any point.
pub(super) async fn run(
    (config, batch_for): (ArchiverConfig, Duration),
    client: &Client,
    archive: &Archive,
    statistics: &ArchiveStatistics,
) {
    let mut compactor = Compactor::new(archive, client.clock(), config);
    let interval =
        (batch_for / 4).clamp(config.lag, config.lag.saturating_mul(LAGS_BETWEEN_ROUNDS));
    loop {
        client.clock().sleep(interval).await;
        let compacted = match serves_first_partition(client, config.node).await {
            true => compactor.round(batch_for).await,
            false => Ok(()),
        };
        // A round that failed may have written objects too.
        match compactor.remove_pruned().await.and(compacted) {
            Err(error) if !is_overtaken(&error) => {
                statistics.write_failed();
                tracing::warn!("the archive's batches are not compacted: {}", explain(&error));
            }
            _ => {}
        }
    }
}

/// Splits all batches at once, for a command that removes some of their transactions.
pub(crate) async fn split_all(archive: &Archive, clock: &Clock) -> anyhow::Result<()> {
    let config = ArchiverConfig::new(NodeId(0), Duration::from_secs(1));
    let mut compactor = Compactor::new(archive, clock, config);
    let mut attempts = 1..4;
    loop {
        match compactor.round(Duration::ZERO).await {
            Err(error) if is_overtaken(&error) && attempts.next().is_some() => {}
            done => return done,
        }
    }
}

/// Whether another compaction has removed an object that this one needed.
fn is_overtaken(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(ArchiveError::Missing { .. }))
}

impl<'a> Compactor<'a> {
    fn new(archive: &'a Archive, clock: &'a Clock, config: ArchiverConfig) -> Self {
        let (damaged, replaced, written) = Default::default();
        Self { archive, clock, config, damaged, replaced, written }
    }

    /// Removes what this compactor has written of logs that were pruned meanwhile.
    async fn remove_pruned(&mut self) -> anyhow::Result<()> {
        if !self.written.is_empty() {
            self.archive.remove_pruned(&self.written, self.clock).await?;
            self.written.clear();
        }
        Ok(())
    }

    async fn round(&mut self, batch_for: Duration) -> anyhow::Result<()> {
        self.remove(&[]).await?;
        let mut batches = self.archive.list_batches().await?.batches;
        batches.retain(|batch| !self.damaged.contains(&batch.name));
        loop {
            let sizes: Vec<_> = batches.iter().map(|batch| (batch.name, batch.bytes())).collect();
            let Some(plan) =
                plan::next(&sizes, self.clock.wall_time(), batch_for, self.config.sizes)
            else {
                return Ok(());
            };
            let is_input = |batch: &mut Arc<Batch>| match &plan {
                Plan::Merge(names) => names.contains(&batch.name),
                Plan::Split => true,
            };
            let inputs: Vec<_> = batches.extract_if(.., is_input).collect();
            self.compact(&inputs, &plan).await?;
        }
    }

    async fn compact(&mut self, batches: &[Arc<Batch>], plan: &Plan) -> anyhow::Result<()> {
        self.archive.confirm().await?;
        if self.archive.planted.has(ArchiveBug::DropBatchEarly) {
            self.remove(batches).await?;
        }
        let mut inputs: Vec<Input<'_>> = batches
            .iter()
            .flat_map(|batch| batch.sections.iter().map(|one| (&**batch, one)))
            .collect();
        inputs.sort_by_key(|(_, section)| (section.log, section.object));
        let mut rest = &inputs[..];
        while !rest.is_empty() {
            let sums = rest.iter().scan(0, |sum, (_, section)| {
                *sum += section.bytes();
                Some(*sum)
            });
            let count = sums.take_while(|sum| *sum <= self.config.sizes.bytes).count().max(1);
            let joined = self.join(&rest[..count]).await?;
            self.written.extend(joined.keys().map(|(folder, _)| *folder));
            self.write(joined, plan).await?;
            rest = &rest[count..];
        }
        // A listing that began before the new objects existed gets time to end.
        self.clock.sleep(self.config.lag / 2).await;
        Ok(self.remove(batches).await?)
    }

    /// Merges the consecutive sections of each partition. The inputs are ascending, so each batch takes one request.
    async fn join(&mut self, inputs: &[Input<'_>]) -> Result<Sections, ArchiveError> {
        let mut ranges = BTreeMap::<BatchName, (&Batch, Range<u64>)>::new();
        for (batch, section) in inputs {
            ranges.entry(batch.name).or_insert((batch, section.place.clone())).1.end =
                section.place.end;
        }
        let mut parts = BTreeMap::new();
        for (name, (batch, range)) in ranges {
            parts.insert(name, (range.start, self.archive.get_part(batch, range).await?));
        }
        let mut joiner = SectionMerger {
            most_bytes: self.config.sizes.bytes,
            open: None,
            joined: Sections::new(),
        };
        for (batch, section) in inputs {
            let (offset, bytes) = &parts[&batch.name];
            let verified = section
                .cut(bytes, *offset)
                .and_then(|bytes| VerifiedObject::verify(section.log, section.object, bytes));
            if let Err(source) = verified.and_then(|records| joiner.add(section.log, records)) {
                self.damaged.insert(batch.name);
                return Err(self.archive.damaged_batch(batch.name, source));
            }
            yield_now().await;
        }
        joiner.cut();
        Ok(joiner.joined)
    }

    async fn write(&self, joined: Sections, plan: &Plan) -> anyhow::Result<()> {
        let waiting = (self.clock, self.config.pause());
        if let Plan::Merge(names) = plan {
            return store_batch(
                self.archive,
                (names[0].level + 1, names[0].since),
                &joined,
                waiting,
            )
            .await
            .map(drop);
        }
        let folders = &self.archive.without_batches();
        let writes = stream::iter(joined).map(|((log, object), bytes)| async move {
            store(folders, (log, object), &bytes).await?;
            Ok(wait_until_listed(folders, (log, object), object.first, waiting).await?)
        });
        writes.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await
    }

    /// Removes these batches, and those that an earlier call could not remove.
    async fn remove(&mut self, batches: &[Arc<Batch>]) -> Result<(), ArchiveError> {
        self.replaced.extend(batches.iter().map(|batch| batch.name));
        if self.replaced.is_empty() {
            return Ok(());
        }
        self.archive.confirm().await?;
        let removals =
            stream::iter(self.replaced.clone()).map(|name| self.archive.remove_batch(name));
        removals.buffer_unordered(CONCURRENT_REQUESTS).try_collect::<()>().await?;
        self.replaced.clear();
        Ok(())
    }
}

/// Merges sections that are added in ascending order. They may overlap, or leave holes.
struct SectionMerger {
    most_bytes: u64,
    /// The object that is being filled, and the section that has its last transaction.
    open: Option<(LogName, ObjectWriter, VerifiedObject)>,
    joined: Sections,
}

impl SectionMerger {
    fn add(&mut self, log: LogName, section: VerifiedObject) -> Result<(), StreamError> {
        let object = section.piece();
        if let Some((_, _, last)) = self.open.as_ref().filter(|(open, ..)| *open == log) {
            section.check_agrees(last)?;
            if object.last <= last.piece().last {
                return Ok(());
            }
        }
        let continued = self.open.take_if(|(open, writer, _)| {
            *open == log
                && object.contains(writer.next())
                && writer.unpacked_bytes() < self.most_bytes
        });
        self.cut();
        let mut writer = match continued {
            Some((_, writer, _)) => writer,
            None => ObjectWriter::new(log, object.first),
        };
        section.views(writer.next()).for_each(|record| writer.push(&record));
        assert_eq!(writer.next(), object.last.next(), "a compaction leaves no transaction out");
        self.open = Some((log, writer, section));
        Ok(())
    }

    fn cut(&mut self) {
        let Some((log, writer, _)) = self.open.take() else { return };
        self.joined.extend(writer.end().map(|(object, bytes)| ((log, object), bytes)));
    }
}

/// Lets the archiver and its client run, which share this thread.
async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
