//! Collects the new records of quiet partitions during one archiver round, and uploads them as one batch object.
//!
//! These partitions send no requests of their own to the store, so the cost does not grow with their number. A
//! partition's folder is listed only after a failover or a failure, and once per `batch_for`.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use waltz_client::tools::explain;
use waltz_core::id::Mark;
use waltz_core::io::Report;
use waltz_core::time::{Time, WallTime};
use waltz_runtime::Runtime;

use super::{Archiver, Failure, Followed};
use crate::config::ArchiverConfig;
use crate::format::batch::{BatchName, Sections};
use crate::write::compaction::plan::full_bytes;
use crate::write::tail::Tail;
use crate::write::writer::{check_own, store_batch};
use crate::{Archive, ArchiveObject, LogName, ObjectSource, VerifiedObject};

/// How many retention holds are advanced at a time.
const CONCURRENT_ADVANCES: usize = 32;

/// Where an archiver writes its batches.
#[derive(Debug)]
pub(crate) struct Batching {
    pub(crate) archive: Archive,
    /// How long a transaction stays in batches.
    pub(crate) batch_for: Duration,
}

/// One round of turns.
pub(super) struct Round<'a> {
    pub(super) now: Time,
    /// When the partitions have their next turn.
    pub(super) next: Time,
    pub(super) batching: Option<&'a Batching>,
    config: ArchiverConfig,
    /// The bytes that were collected for the batch.
    collected: AtomicU64,
}

impl<'a> Round<'a> {
    /// With batches, rounds follow the wall clock. All nodes then write together, which takes one new restore point.
    pub(super) fn new(
        config: ArchiverConfig,
        batching: Option<&'a Batching>,
        now: Time,
        time: WallTime,
    ) -> Self {
        let interval = config.lag / 2;
        let passed = time.0.checked_rem(interval.as_micros() as u64).filter(|_| batching.is_some());
        let next = now + (interval - Duration::from_micros(passed.unwrap_or(0)));
        Self { now, next, batching, config, collected: AtomicU64::new(0) }
    }

    /// Whether further partitions have to wait for the next batch, which follows at once.
    pub(super) fn is_full(&self) -> bool {
        self.collected.load(Relaxed) >= full_bytes(self.config.sizes)
    }

    /// The mark after which a partition can be read for the batch, unless its folder has to be listed first.
    pub(super) fn unlisted_start(&self, followed: &Followed) -> Option<Mark> {
        let is_recent = self.now.since(followed.listed_at?) < self.batching?.batch_for;
        let is_calm = is_recent
            && followed.looks == 0
            && followed.failing.is_none()
            && followed.lacking() > 0;
        followed.archived.filter(|archived| is_calm && followed.status.start <= *archived)
    }

    /// A known section with the transaction after this mark. A replaced server or a copy of the cluster wrote it.
    pub(super) fn section_after(
        &self,
        log: LogName,
        archived: Mark,
    ) -> Option<(&Archive, ArchiveObject)> {
        let archive = &self.batching?.archive;
        let mut objects =
            archive.known_sections(log).into_iter().map(|(_, section)| section.object);
        Some((archive, objects.find(|object| object.contains(archived.next()))?))
    }

    /// Adds a small tail to the batch. Returns the tail if it needs an object of its own.
    pub(super) fn collect(
        &self,
        followed: &mut Followed,
        log: LogName,
        mut tail: Tail,
    ) -> Option<Tail> {
        let unpacked = tail.bytes();
        let most = (self.config.sizes.bytes / 32).max(256);
        if self.batching.is_none() || !(1..=most).contains(&unpacked) {
            return Some(tail);
        }
        let (object, bytes) = tail.cut().end().expect("it has a transaction");
        self.collected.fetch_add(bytes.len() as u64, Relaxed);
        followed.record_bytes = unpacked / object.count();
        followed.section = Some(((log, object), bytes));
        None
    }
}

impl<R: Runtime, S: ObjectSource> Archiver<R, S> {
    /// Writes the collected sections and advances their holds. Returns the first failure that is worth a report.
    pub(super) async fn write_batch(
        &self,
        all: Vec<&mut Followed>,
        round: &Round<'_>,
    ) -> Option<Report> {
        let sections: Sections = all.iter().filter_map(|one| one.section.clone()).collect();
        let archive = &round.batching.filter(|_| !sections.is_empty())?.archive;
        let stored =
            &self.store_sections(archive, &sections).await.map_err(|error| explain(&error));
        let mut advances = Vec::new();
        for one in all {
            if one.lacking() == 0 && one.failing.is_none() {
                // Its next transaction waits for the next batch.
                one.due = one.due.max(round.next);
            }
            let Some(((log, object), _)) = one.section.take() else { continue };
            advances.push(async move {
                let result = match stored {
                    Ok(()) => self.advance(one, log, object.last.mark()).await,
                    Err(reason) => Err(Failure::Store(reason.clone())),
                };
                self.end_turn(one, round.now, result)
            });
        }
        let ended: Vec<_> =
            stream::iter(advances).buffer_unordered(CONCURRENT_ADVANCES).collect().await;
        ended.into_iter().flatten().next()
    }

    async fn store_sections(&self, archive: &Archive, sections: &Sections) -> anyhow::Result<()> {
        let clock = self.client.clock();
        archive.confirm().await?;
        let name =
            store_batch(archive, (0, clock.wall_time()), sections, (clock, self.config.pause()))
                .await?;
        if let Err(error) = check_overlaps(archive, name, sections).await {
            // No hold has advanced over this batch, and no other writer adopts its sections.
            archive.remove_batch(name).await?;
            return Err(error);
        }
        self.statistics.written(sections.values().map(|bytes| bytes.len()).sum());
        Ok(archive.confirm().await?)
    }
}

/// Fails if another batch has different transactions under the same ids.
async fn check_overlaps(
    archive: &Archive,
    name: BatchName,
    sections: &Sections,
) -> anyhow::Result<()> {
    for (&(log, object), bytes) in sections {
        for (batch, section) in archive.known_sections(log) {
            if batch.name == name || !section.object.overlaps(object) {
                continue;
            }
            let other = match archive.get_section(&batch, &section).await {
                Err(error) if error.is_of_object() => continue,
                read => VerifiedObject::verify(log, section.object, read?)?,
            };
            let id = object.last.min(section.object.last);
            check_own(
                log,
                &other,
                id,
                VerifiedObject::verify(log, object, bytes.clone())?.attempt(id),
            )?;
        }
    }
    Ok(())
}
