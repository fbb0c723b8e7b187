//! A node's archiver, which continuously uploads the partitions that the node serves.
//!
//! The archiver is a client of the cluster, and holds back retention as the system consumer [`ARCHIVE_HOLD`] of each
//! partition. No trim by age, size or consumers overtakes that consumer. It advances only over objects that the store
//! lists and returns intact. After a failover, the new server continues from its mark. [`waltz_core::log::archiving`]
//! has the rules that make concurrent writers safe.
//!
//! This file schedules the turns of partitions. `pass.rs` runs one turn, `batch.rs` uploads many partitions in one
//! object, and `compact.rs` merges and removes objects.

pub(super) mod batch;
mod compact;
mod pass;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use batch::{Batching, Round};
use bytes::Bytes;
use futures_util::future::select;
use futures_util::{StreamExt, stream};
use waltz_client::Client;
use waltz_client::operator::{PartitionStatus, RetentionHolds};
use waltz_core::cluster::listed_archive_hold;
use waltz_core::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_core::io::{Level, Report};
use waltz_core::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};
use waltz_core::text::lists::LogNames;
use waltz_core::time::Time;
use waltz_runtime::{Runtime, Timer};

use super::tail::{self, Tail};
use crate::config::ArchiverConfig;
use crate::format::object::{ArchiveObject, LogName, PIECE_BYTES};
use crate::format::packer::Packer;
use crate::statistics::ArchiveStatistics;
use crate::store::objects::ObjectSource;

/// So many partitions are written at a time.
const AT_ONCE: usize = 4;
/// The archive is listed so many more times after a takeover or a failure: an upload may still arrive.
const LOOKS_IN_DOUBT: u32 = 8;
/// So many keep their tails between turns. Each has up to an object in memory.
const TAILS: usize = 8;
/// Failures are reported this often at most.
const BETWEEN_REPORTS: Duration = Duration::from_secs(60);

/// Writes the partitions of one node to an archive.
#[derive(Debug)]
pub struct Archiver<R, S> {
    /// Its settings.
    pub config: ArchiverConfig,
    /// Its clock.
    pub runtime: R,
    /// A client of all logs.
    pub client: Client,
    /// The archive.
    pub store: S,
    /// Its help with compression.
    pub packer: Packer,
    /// Where it counts what it writes.
    pub statistics: Arc<ArchiveStatistics>,
}

/// Who hears an archiver's reports, and what logs are called.
trait Reporter: Fn(Report, &LogNames) + Sync {}

impl<F: Fn(Report, &LogNames) + Sync> Reporter for F {}

/// Why a turn came to nothing.
#[derive(Debug)]
enum Failure {
    /// The archive is at fault. That is worth a report at once.
    Store(String),
    /// The cluster does not answer. That happens briefly in every failover.
    Cluster(String),
}

/// What is known of a partition that the node serves, or has served until lately.
#[derive(Debug)]
struct Followed {
    /// As the node told it last.
    status: PartitionStatus,
    /// Which log the session has, once it was asked.
    log: Option<CreationId>,
    /// The consumer's mark; none if it is not registered.
    archived: Option<Mark>,
    /// How long a record of the last object was.
    record_bytes: u64,
    /// Objects that begin before this id stay as they are, and are not listed.
    settled: TransactionId,
    /// The bytes of the records in later objects, as far as they were asked for.
    bytes: BTreeMap<ArchiveObject, u64>,
    /// How many more turns it gets without a new record.
    looks: u32,
    /// When it has its next turn, if there is something to do.
    due: Time,
    /// When its last object was ended.
    cut_at: Option<Time>,
    /// Its next object, while it is busy.
    tail: Option<Tail>,
    /// When its folder was last listed.
    listed_at: Option<Time>,
    /// Its part of the round's batch.
    section: Option<((LogName, ArchiveObject), Bytes)>,
    /// Since when its turns fail, and how long it waits for the next one.
    failing: Option<(Time, Duration)>,
}

impl Followed {
    fn new(status: PartitionStatus, now: Time) -> Self {
        Self {
            looks: if status.committed == Mark::NONE { 0 } else { LOOKS_IN_DOUBT },
            status,
            log: None,
            archived: None,
            record_bytes: PIECE_BYTES as u64,
            settled: TransactionId::FIRST,
            bytes: BTreeMap::new(),
            due: now,
            cut_at: None,
            tail: None,
            listed_at: None,
            section: None,
            failing: None,
        }
    }

    /// Takes in what the node says.
    fn hear(&mut self, status: PartitionStatus) {
        let registered = listed_archive_hold(&status.consumers);
        // The node may not have heard of the last advance yet.
        self.archived = registered.map(|(_, mark)| self.archived.unwrap_or(*mark).max(*mark));
        self.status = status;
    }

    /// How many records the archive lacks.
    fn lacking(&self) -> u64 {
        let archived = self.archived.unwrap_or(self.status.start);
        match self.status.open {
            true => self.status.committed.count().saturating_sub(archived.count()),
            false => 0,
        }
    }

    /// Whether these have about so many bytes, or more.
    fn lacks(&self, bytes: u64) -> bool {
        self.lacking().saturating_mul(self.record_bytes) >= bytes
    }

    fn has_turn(&self, now: Time, urgent_bytes: u64) -> bool {
        let is_urgent = self.lacks(urgent_bytes) || self.tail.as_ref().is_some_and(Tail::is_full);
        is_urgent && self.failing.is_none()
            || now >= self.due && (self.lacking() > 0 || self.looks > 0)
    }
}

impl<R: Runtime, S: ObjectSource> Archiver<R, S> {
    /// Writes the archive until it is dropped, with objects of its own for each partition. It may be dropped at any point.
    pub async fn run(self, report: impl Fn(Report, &LogNames) + Send + Sync) {
        self.run_with(None, report).await;
    }

    /// The same with batches. Then `store` must not list their sections.
    pub(super) async fn run_with(
        self,
        batching: Option<Batching>,
        report: impl Fn(Report, &LogNames) + Send + Sync,
    ) {
        let clock = self.runtime.timer();
        let mut followed = BTreeMap::new();
        let mut reported = None::<Time>;
        let mut is_told_of = false;
        loop {
            // A node that does not answer serves nothing.
            let (served, partitions, holds) = self.served().await.unwrap_or_default();
            let share = self.config.urgent_bytes / partitions.max(1) as u64;
            let now = clock.now();
            let urgent = share.clamp(1, self.config.sizes.bytes);
            follow(&mut followed, served, now);
            // The hold has this name once all servers can read batches.
            let batching =
                batching.as_ref().filter(|_| holds.new_logs().contains_key(ARCHIVE_HOLD));
            let round = Round::new(self.config, batching, now, self.client.clock().wall_time());
            let failure = self.take_turns(&mut followed, &round, urgent, &report).await;
            let may_report = reported.is_none_or(|last| now.since(last) >= BETWEEN_REPORTS);
            if let Some(failure) = failure.filter(|_| may_report) {
                reported = Some(now);
                is_told_of = true;
                self.tell(&report, failure).await;
            }
            if is_told_of && followed.values().all(|one| one.failing.is_none()) {
                is_told_of = false;
                let text = "the archive is written again".to_owned();
                let line = Report { level: Level::Info, partition: None, peer: None, text };
                self.tell(&report, line).await;
            }
            let tails =
                followed.values_mut().map(|one| &mut one.tail).filter(|kept| kept.is_some());
            tails.skip(TAILS).for_each(|kept| *kept = None);
            if !followed.values().any(|one| one.has_turn(now, urgent)) {
                self.pause(&mut followed).await;
            }
        }
    }

    /// Lets the tails grow for a while, or until one of them is full.
    async fn pause(&self, followed: &mut BTreeMap<PartitionId, Followed>) {
        let tails = followed.values_mut().map(|one| &mut one.tail).filter(|kept| kept.is_some());
        let mut filling: Vec<_> = tails.map(|kept| Box::pin(tail::fill(kept))).collect();
        let any_full = poll_fn(|cx| {
            let is_full = filling.iter_mut().any(|one| one.as_mut().poll(cx).is_ready());
            if is_full { Poll::Ready(()) } else { Poll::Pending }
        });
        select(pin!(self.client.clock().sleep(self.config.pause())), pin!(any_full)).await;
    }

    /// Returns the node's partitions that are to be archived, the number of partitions in the cluster, and the
    /// retention holds. Removes the hold from logs that are excluded from the archive.
    async fn served(&self) -> Option<(Vec<PartitionStatus>, usize, RetentionHolds)> {
        let node = self.client.status(Some(self.config.node)).await.ok()?;
        let holds = self.client.terms().await.ok()?;
        let (exempt, mut served): (Vec<_>, _) =
            node.partitions.into_iter().partition(|one| holds.is_exempt(one.partition.log()));
        for one in exempt {
            if one.consumers.iter().any(|(name, _)| name == holds.archive_hold()) {
                // What fails is seen again.
                let _ = self.client.remove_consumer(one.partition, ARCHIVE_HOLD).await;
            }
        }
        for one in &mut served {
            // Unless another consumer has the legacy name, a registered hold is listed under that name. A row under
            // the system name then only says that the archive is not claimed yet.
            if one.consumers.iter().all(|(name, _)| name != ARCHIVE_CONSUMER)
                && !holds.archives(one.partition.log()).contains_key(ARCHIVE_CONSUMER)
            {
                one.consumers.retain(|(name, mark)| name != ARCHIVE_HOLD || *mark > Mark::NONE);
            }
        }
        // Until the metadata has recorded a fork, the hold's mark refers to the log before it.
        let views = node.cluster.partitions.iter();
        let forks: BTreeMap<_, _> = views.map(|one| (one.partition, one.version.fork())).collect();
        served.retain(|one| forks.get(&one.partition) == Some(&one.version.fork()));
        Some((served, node.cluster.partitions.len(), holds))
    }

    /// Gives a turn to each partition that is due. Returns the first failure that is worth a report.
    async fn take_turns(
        &self,
        followed: &mut BTreeMap<PartitionId, Followed>,
        round: &Round<'_>,
        urgent_bytes: u64,
        report: &impl Reporter,
    ) -> Option<Report> {
        let mut due: Vec<_> =
            followed.values_mut().filter(|one| one.has_turn(round.now, urgent_bytes)).collect();
        due.sort_by_key(|one| one.due);
        if let Some(batching) = round.batching
            && due.iter().any(|one| round.unlisted_start(one).is_none())
        {
            // If the store is away, the turns say so.
            let _ = batching.archive.list_batches().await;
        }
        let mut turns = Vec::new();
        for one in due {
            turns.push(self.turn(one, round, report));
        }
        let ended: Vec<_> = stream::iter(turns).buffer_unordered(AT_ONCE).collect().await;
        let of_batch = self.write_batch(followed.values_mut().collect(), round).await;
        ended.into_iter().flatten().next().or(of_batch)
    }

    /// One turn of a partition. If it leaves a section for the batch, it ends only when that is written.
    async fn turn(
        &self,
        followed: &mut Followed,
        round: &Round<'_>,
        report: &impl Reporter,
    ) -> Option<Report> {
        if round.is_full() {
            return None;
        }
        followed.due = round.next;
        match self.pass(followed, round, report).await {
            Ok(()) if followed.section.is_some() => None,
            result => self.end_turn(followed, round.now, result),
        }
    }

    /// Schedules the retry of a turn that has failed. Returns its failure, if that is worth a report.
    fn end_turn(
        &self,
        followed: &mut Followed,
        now: Time,
        result: Result<(), Failure>,
    ) -> Option<Report> {
        let before = followed.failing.take();
        let failure = result.err()?;
        let (since, waited) = before.unwrap_or((now, self.config.pause() / 2));
        let wait = (2 * waited).min(self.config.lag / 2);
        followed.failing = Some((since, wait));
        followed.due = now + wait;
        followed.settled = TransactionId::FIRST;
        followed.tail = None;
        if followed.status.open {
            followed.looks = LOOKS_IN_DOUBT;
            // Another log may have had the name by which it was asked for.
            followed.log.take_if(|_| now.since(since) >= self.config.lag);
        }
        let reason = match failure {
            Failure::Store(reason) => reason,
            Failure::Cluster(reason) if now.since(since) >= self.config.lag => reason,
            Failure::Cluster(_) => return None,
        };
        self.statistics.write_failed();
        let text = format!(
            "the archive can't be written: {reason}. Nodes keep what it lacks, and try again"
        );
        let partition = Some(followed.status.partition);
        Some(Report { level: Level::Error, partition, peer: None, text })
    }

    /// Where no node tells the names of logs, they go by their numbers.
    async fn tell(&self, report: &impl Reporter, line: Report) {
        let logs = self.client.logs().await.unwrap_or_default().into_iter();
        report(line, &logs.map(|(id, log)| (id, log.name)).collect());
    }
}

/// Takes in which partitions the node serves. One that it has given up stays until its last objects are in order.
fn follow(followed: &mut BTreeMap<PartitionId, Followed>, served: Vec<PartitionStatus>, now: Time) {
    followed.values_mut().for_each(|one| one.status.open = false);
    for status in served.into_iter().filter(|status| status.open) {
        let one = followed.entry(status.partition);
        let one = one.or_insert_with(|| Followed::new(status.clone(), now));
        if one.status.session != status.session {
            *one = Followed::new(status.clone(), now);
        }
        one.hear(status);
    }
    followed.values_mut().filter(|one| !one.status.open).for_each(|one| one.tail = None);
    followed.retain(|_, one| one.status.open || one.looks > 0 && one.log.is_some());
}
