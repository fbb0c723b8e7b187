//! Lets a restore copy a history that is larger than the target's disks or quotas.
//!
//! The copy waits while it is far ahead of the target's archiver. When a replica has no room, the restore trims what
//! the target's archive has and what no consumer needs at its final mark. Retention can't always do that: a cluster's
//! consumers stay at the beginning until everything is copied, and logs get their settings only then.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thiserror::Error;
use waltz_client::operator::{
    OperateError, OperatorRefusal, OperatorRequest, PartitionStatus, ReplicaStatus, RetentionHolds,
};
use waltz_client::tools::survey::Survey;
use waltz_client::{HistoryOptions, Mark, PartitionId, Query};
use waltz_core::cluster::kafka::GROUP_PREFIX;
use waltz_core::cluster::{ENTITY_HOLD, listed_archive_hold};
use waltz_core::log::archiving::ARCHIVE_HOLD;

use super::target::Asker;
use crate::{PIECE_BYTES, State};

/// How often the target's servers are asked for their status during a copy.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause before a waiting request checks again whether it can be sent.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// After each stride of a partition, the copy waits until the stride before it is archived. A stride has several
/// objects, so that the archiver does not wait for more records.
const STRIDE_BYTES: usize = 2 * PIECE_BYTES;
/// How long the archiver may make no progress. With the default lag, each partition has a turn every 30 s.
const ARCHIVER_TIMEOUT: Duration = Duration::from_secs(120);

/// A restore can't continue, because a partition has no room and no more can be trimmed.
#[derive(Debug, Error)]
#[error(
    "partition {partition} of log {log} does not fit on the nodes' disks or in its quota, and {cause}. Give the \
     nodes more space or a higher quota, and run the command again"
)]
pub(super) struct NoRoom {
    partition: u32,
    log: String,
    cause: String,
}

/// What a partition has once it is restored.
struct Goal {
    log: String,
    end: Mark,
    consumers: BTreeMap<String, Mark>,
}

/// The records of a partition that were sent since the copy last checked the archiver's progress.
#[derive(Default)]
pub(super) struct Stride {
    after: Mark,
    bytes: usize,
}

/// Watches the space of the partitions of one copy.
pub(super) struct Room<'a> {
    pub(super) asker: &'a Asker,
    holds: RetentionHolds,
    goals: BTreeMap<PartitionId, Goal>,
    /// The partitions that have refused a request for lack of room since the last poll.
    refused: RefCell<BTreeSet<PartitionId>>,
    /// How many polls have found a partition that can't commit for lack of room.
    shortages: Cell<u64>,
    /// How far the nodes have archived each partition that they archive. Empty once the copy has stopped waiting for that.
    archived: RefCell<BTreeMap<PartitionId, Mark>>,
}

fn is_short(replica: &ReplicaStatus) -> bool {
    replica.shortage.is_some()
}

fn lacks_quorum_with_room(status: &PartitionStatus) -> bool {
    let short =
        status.replicas.iter().filter(|replica| replica.counts && is_short(replica)).count();
    short > 0 && 2 * short >= status.members.0.len()
}

/// Whether the nodes write a partition to their own archive, and so can read it from there.
fn is_archived(holds: &RetentionHolds, partition: PartitionId) -> bool {
    holds.archives(partition.log()).contains_key(ARCHIVE_HOLD)
}

fn archived_mark(status: &PartitionStatus) -> Mark {
    listed_archive_hold(&status.consumers).map_or(Mark::NONE, |(_, mark)| *mark)
}

impl<'a> Room<'a> {
    pub(super) async fn new(asker: &'a Asker, state: &State) -> anyhow::Result<Self> {
        let holds = asker.client.terms().await?;
        let mut goals = BTreeMap::new();
        let mut archived = BTreeMap::new();
        for log in &state.logs {
            for one in &log.partitions {
                let consumers = one.consumers.clone();
                goals.insert(one.id, Goal { log: log.name.clone(), end: one.end, consumers });
                archived.extend(is_archived(&holds, one.id).then_some((one.id, one.start)));
            }
        }
        let (refused, shortages) = Default::default();
        Ok(Self { asker, holds, goals, refused, shortages, archived: RefCell::new(archived) })
    }

    /// Repeats a request of the copy while it fails for lack of room. [`Self::keep`] ends the copy if none can be made.
    pub(super) async fn retry<T, F: Future<Output = Result<T, OperateError>>>(
        &self,
        partition: PartitionId,
        request: impl Fn() -> F,
    ) -> Result<T, OperateError> {
        loop {
            let shortages = self.shortages.get();
            match request().await {
                Err(OperateError::Refused(OperatorRefusal::NoRoom)) => {
                    self.refused.borrow_mut().insert(partition);
                }
                // Records that a server has accepted are committed only once the disks have room again.
                Err(OperateError::TimedOut(_)) if self.shortages.get() > shortages => {}
                answer => return answer,
            }
            self.asker.client.clock().sleep(RETRY_PAUSE).await;
        }
    }

    /// Call this before the records after a mark are sent. It waits while the archiver is far behind, unless that is stuck.
    pub(super) async fn pace(
        &self,
        partition: PartitionId,
        stride: &mut Stride,
        after: Mark,
        bytes: usize,
    ) {
        stride.bytes += bytes;
        if stride.bytes < STRIDE_BYTES {
            return;
        }
        let wanted = std::mem::replace(stride, Stride { after, bytes: 0 }).after;
        let clock = self.asker.client.clock();
        let current = || self.archived.borrow().get(&partition).copied();
        let mut last = Mark::NONE;
        let mut changed_at = clock.now();
        while let Some(archived) = current().filter(|archived| *archived < wanted) {
            if std::mem::replace(&mut last, archived) != archived {
                changed_at = clock.now();
            } else if clock.now().since(changed_at) >= ARCHIVER_TIMEOUT {
                tracing::warn!(
                    "the nodes have archived nothing of the copy for {ARCHIVER_TIMEOUT:?}; their logs say why. The \
                     restore continues, and needs room for all the rest"
                );
                self.archived.borrow_mut().clear();
            }
            clock.sleep(RETRY_PAUSE).await;
        }
    }

    /// Runs beside the copy, and trims the partitions that are short of room. It returns only with an error, which is
    /// [`NoRoom`] if a partition stays full.
    pub(super) async fn keep<T>(&self) -> anyhow::Result<T> {
        let client = &self.asker.client;
        let clock = self.asker.client.clock();
        let mut last_positions = Vec::new();
        let mut changed_at = clock.now();
        loop {
            clock.sleep(POLL_INTERVAL).await;
            let survey = self.asker.until(async || Survey::take(client).await).await?;
            let refused = self.refused.take();
            let mut positions = Vec::new();
            let mut blocked = None;
            let mut timeout = Duration::ZERO;
            for (partition, status) in survey.served() {
                let Some(goal) = self.goals.get(&partition) else { continue };
                let archived = archived_mark(status);
                self.archived
                    .borrow_mut()
                    .entry(partition)
                    .and_modify(|mark| *mark = archived.max(*mark));
                positions.push([status.start, archived, status.committed]);
                let was_refused = refused.contains(&partition);
                if !was_refused && !status.replicas.iter().any(is_short) {
                    continue;
                }
                let (cause, wait) = self.make_room(goal, status).await;
                timeout = timeout.max(wait);
                if was_refused || status.committed < goal.end && lacks_quorum_with_room(status) {
                    let partition = partition.within_log().0;
                    let log = goal.log.clone();
                    blocked.get_or_insert(NoRoom { partition, log, cause });
                }
            }
            self.shortages.set(self.shortages.get() + u64::from(blocked.is_some()));
            match blocked.filter(|_| positions == last_positions) {
                Some(error) if clock.now().since(changed_at) >= timeout => return Err(error.into()),
                Some(_) => {}
                None => (last_positions, changed_at) = (positions, clock.now()),
            }
        }
    }

    /// Trims a partition as far as possible. Returns what prevents more, and how long room may take to appear.
    async fn make_room(&self, goal: &Goal, status: &PartitionStatus) -> (String, Duration) {
        let partition = status.partition;
        if !is_archived(&self.holds, partition) {
            let cause = "none of it can be trimmed, because the nodes write no archive of it (archive.keep)";
            return (cause.to_owned(), Duration::ZERO);
        }
        let archived = archived_mark(status);
        let slowest = self.slowest_consumer(goal, status).filter(|(_, mark)| *mark <= archived);
        let limit = slowest.map_or(archived, |(_, mark)| mark);
        if status.start < limit
            && let Err(error) = self.trim(partition, limit).await
        {
            return (format!("it can't be trimmed: {error}"), self.asker.timeout);
        }
        match slowest {
            Some((name, mark)) => {
                let cause = format!(
                    "its consumer {name} needs transaction {} and all later ones",
                    mark.next()
                );
                (cause, self.asker.timeout)
            }
            None if archived < status.committed => (
                "the nodes don't archive what was copied; their logs say why".to_owned(),
                ARCHIVER_TIMEOUT,
            ),
            None => ("all that was copied of it is trimmed already".to_owned(), self.asker.timeout),
        }
    }

    /// The consumer that will hold retention back the most, other than the nodes' archive. Entities and Kafka groups
    /// read trimmed transactions from that archive.
    fn slowest_consumer<'b>(
        &'b self,
        goal: &'b Goal,
        status: &'b PartitionStatus,
    ) -> Option<(&'b str, Mark)> {
        // An archive that a command writes may not be registered in the partition yet.
        let claims = self.holds.archives(status.partition.log()).into_keys();
        let mut marks: BTreeMap<_, _> = claims.map(|name| (name, Mark::NONE)).collect();
        let hold = listed_archive_hold(&status.consumers);
        let registered = status.consumers.iter().filter(|one| Some(*one) != hold);
        marks.extend(registered.map(|(name, mark)| (name.as_str(), *mark)));
        marks.extend(goal.consumers.iter().map(|(name, mark)| (name.as_str(), *mark)));
        marks.retain(|name, _| {
            *name != ARCHIVE_HOLD && *name != ENTITY_HOLD && !name.starts_with(GROUP_PREFIX)
        });
        marks.into_iter().min_by_key(|(_, mark)| *mark)
    }

    /// Trims up to a mark, or up to the beginning of the atomic group that this would split.
    async fn trim(&self, partition: PartitionId, limit: Mark) -> anyhow::Result<()> {
        let client = &self.asker.client;
        let next = HistoryOptions::new().after(limit).limit(1).without_archive();
        let found = client.history_with(partition, &Query::new(), next).await?;
        let group = found.transactions.first().and_then(|record| record.view().group());
        let start = group.map_or(limit, |group| Mark::before(group.first));
        Ok(client.operate(OperatorRequest::trim_by_force(partition, start)).await?)
    }
}
