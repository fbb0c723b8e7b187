//! Implements `flush`, a read barrier. It waits until every earlier call is decided, then requests a quorum-confirmed
//! commit mark (like Raft's ReadIndex), and waits until the application has applied up to that mark.
//!
//! A partition only counts as flushed while its mount is ready, because until then it is unknown whether the
//! application's database matches the log. The flush fails if a partition makes no progress for too long.

use std::collections::BTreeMap;

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::time::Time;

use super::base::Base;
use super::call::{Answer, CallId, Unanswered};
use super::partition::Partition;
use super::requests::{MarkPurpose, Requests};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Flush {
    call: CallId,
    since: Time,
    stages: BTreeMap<PartitionId, Stage>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Earlier calls are not decided yet.
    Deciding,
    /// The quorum-confirmed commit mark has been requested from the server.
    Asking,
    /// The flush waits for the application to apply up to this mark.
    Applying(Mark),
}

impl Flush {
    pub(super) fn new(
        call: CallId,
        since: Time,
        partitions: impl Iterator<Item = PartitionId>,
    ) -> Self {
        let stages = partitions.map(|partition| (partition, Stage::Deciding)).collect();
        Self { call, since, stages }
    }

    pub(super) fn call(&self) -> CallId {
        self.call
    }

    pub(super) fn marked(&mut self, partition: PartitionId, mark: Mark) {
        if let Some(stage) = self.stages.get_mut(&partition) {
            *stage = Stage::Applying(mark);
        }
    }

    /// Advances the flush, and returns `true` once it has ended. Partitions that are no longer attached are ignored.
    /// The flush fails if a partition has failed permanently or stalls for too long.
    pub(super) fn advance(
        &mut self,
        base: &mut Base,
        partitions: &BTreeMap<PartitionId, Partition>,
        requests: &mut Requests,
    ) -> bool {
        let call = self.call;
        self.stages.retain(|id, stage| {
            let Some(partition) = partitions.get(id) else { return false };
            match *stage {
                Stage::Deciding if !partition.has_older(call) => {
                    requests.mark(base, *id, MarkPurpose::Flush(call));
                    *stage = Stage::Asking;
                    true
                }
                Stage::Deciding | Stage::Asking => true,
                Stage::Applying(mark) => !partition.has_applied(mark),
            }
        });
        let hopeless = self.stages.keys().find_map(|id| self.hopeless(base, partitions.get(id)?));
        let answer = match hopeless {
            Some(why) => Err(why),
            None if self.stages.is_empty() => Ok(Answer::Done),
            None => return false,
        };
        base.answer(call, answer);
        true
    }

    /// Returns the error that ends the flush if the partition has failed permanently, or has stalled for the mount
    /// timeout.
    fn hopeless(&self, base: &mut Base, partition: &Partition) -> Option<Unanswered> {
        let id = partition.attachment().partition;
        if let Some(failure) = partition.broken() {
            return Some(Unanswered::Broken(id, failure.clone()));
        }
        let (since, why) = partition.obstacle()?;
        // The timeout restarts whenever the application makes progress, so a slow application does not cause a failure.
        let since = since.max(self.since).max(partition.got_on_at(base.now));
        let due = since + base.config.mount_timeout;
        if due > base.now {
            base.wake_by(due);
            return None;
        }
        Some(Unanswered::TimedOut(format!("partition {id}: {why}")))
    }

    pub(super) fn fail(self, base: &mut Base, why: Unanswered) {
        base.answer(self.call, Err(why));
    }
}
