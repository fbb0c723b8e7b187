//! Garbage-collects local replicas whose log was deleted or that were moved to another disk.
//!
//! | replica | is removed | what remains |
//! |---|---|---|
//! | of a deleted log | once no operation on it is in flight | nothing, because log ids are never reused |
//! | moved to another disk | once the cluster metadata has the newer set, and no request has come for a while | the newer set and the promise, so that a server with the outdated set gets no vote for it |
//!
//! No journal entry records that a replica is gone; the next checkpoint just omits it. A replay from before that
//! checkpoint recreates the replica without records, and it is removed again.
//!
//! A replica that was excluded by a recovery by force retains its records, because they may be the only copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_io::journal::{Entry, EntryHead};
use waltz_protocol::id::{CreationId, Member, PartitionId, SetVersion};
use waltz_protocol::log::{LogSummary, SetChange};
use waltz_protocol::time::Time;

use super::{Owner, Replica, Storage, StorageReply};

/// How long a replica must receive no requests before it is emptied. The local view of the cluster metadata may be
/// stale by up to one lease, and a server that wants the replica back will have contacted it within that time.
const QUIET: Duration = Duration::from_secs(10);

/// The replicas that are about to go.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Departures {
    /// Of deleted logs.
    deleted: BTreeSet<PartitionId>,
    /// Those whose partitions are on other disks: on which, and since when nobody has asked.
    elsewhere: BTreeMap<PartitionId, (SetChange, Time)>,
}

impl Departures {
    /// A session asks for something.
    pub(super) fn on_request(&mut self, now: Time, partition: PartitionId) {
        if let Some((_, since)) = self.elsewhere.get_mut(&partition) {
            *since = now;
        }
    }

    /// When the next one may be emptied.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.elsewhere.values().map(|(_, since)| *since + QUIET).min()
    }
}

impl Storage {
    /// Forgets the replicas of partitions that are no more.
    pub fn discard(&mut self, cx: &mut Context<'_>, is_gone: impl Fn(PartitionId) -> bool) {
        if self.suspect {
            return;
        }
        let gone: Vec<_> = self.hosted.keys().copied().filter(|one| is_gone(*one)).collect();
        for partition in gone {
            let summary = self.hosted[&partition].replica.summary();
            if summary.start < summary.last {
                let mut base = summary.clone();
                base.trim(base.last);
                self.empty(cx, partition, base.base());
            }
            self.departures.deleted.insert(partition);
        }
        self.forget_deleted();
    }

    /// Forgets replicas of deleted logs, but for those that something in flight concerns. A checkpoint that is being
    /// written has to tell of all that it has begun with.
    pub(super) fn forget_deleted(&mut self) {
        if self.departures.deleted.is_empty() || self.checkpoints.is_writing() {
            return;
        }
        let owners = self.unplaced.iter().filter_map(|(_, owner)| match owner {
            Owner::Replica(partition) => Some(*partition),
            Owner::Checkpoint => None,
        });
        let read = self.reads.partitions().chain(self.moves.partition());
        let busy: BTreeSet<_> = owners.chain(read).chain(self.scrub.partitions()).collect();
        for partition in std::mem::take(&mut self.departures.deleted) {
            match busy.contains(&partition) {
                true => _ = self.departures.deleted.insert(partition),
                false => _ = self.hosted.remove(&partition),
            }
        }
    }

    /// Hears the newest set of each partition that the cluster metadata places elsewhere: `None` where it names this
    /// disk, or wants a replica on it.
    pub fn compare_sets(
        &mut self,
        now: Time,
        elsewhere: impl Fn(PartitionId) -> Option<(CreationId, SetChange)>,
    ) {
        let mut before = std::mem::take(&mut self.departures.elsewhere);
        let has_records = |replica: &Replica| replica.summary().start < replica.last();
        let kept = self.hosted.iter().filter(|(_, hosted)| has_records(&hosted.replica));
        for (&partition, hosted) in kept.filter(|(one, _)| **one != PartitionId::RECORD) {
            let own = hosted.replica.summary().set().version;
            let is_left = |(creation, set): &(CreationId, SetChange)| {
                let is_newer = set.version >= own && set.version.fork() == own.fork();
                *creation == hosted.replica.creation() && is_newer
            };
            if let Some((_, set)) = elsewhere(partition).filter(is_left) {
                let since = before.remove(&partition).map_or(now, |(_, since)| since);
                self.departures.elsewhere.insert(partition, (set, since));
            }
        }
    }

    /// Empties replicas that went to other disks, if what the cluster metadata says of them `is_current`.
    pub fn empty_departed(
        &mut self,
        cx: &mut Context<'_>,
        is_current: bool,
        replies: &mut Vec<StorageReply>,
    ) {
        let is_due = |since: Time| since + QUIET <= cx.now;
        let due = self.departures.elsewhere.iter().filter(|(_, (_, since))| is_due(*since));
        for partition in due.map(|(partition, _)| *partition).collect::<Vec<_>>() {
            if !is_current || self.suspect {
                self.departures.on_request(cx.now, partition);
            } else if let Some((set, _)) = self.departures.elsewhere.remove(&partition) {
                self.empty(cx, partition, LogSummary::new(set));
                self.weigh(cx, partition, replies);
            }
        }
    }

    /// Whether a replica on this disk was emptied, as its partition went elsewhere with a set of this
    /// version or a later one. It has no vote then.
    pub(super) fn has_left(&self, partition: PartitionId, version: SetVersion) -> bool {
        let member = self.member();
        let replica = self.hosted.get(&partition).map(|hosted| &hosted.replica);
        replica.is_some_and(|replica| {
            has_departed(replica, member) && version <= replica.summary().set().version
        })
    }

    fn empty(&mut self, cx: &mut Context<'_>, partition: PartitionId, base: LogSummary) {
        let bytes = self.hosted[&partition].replica.journal_bytes();
        self.checkpoints.gave_up(bytes, self.moves.segment_bytes());
        let head = EntryHead::Reset { partition, base };
        self.record(cx, Entry { head, body: Bytes::new() });
    }
}

/// Whether a replica has no records, and knows that its partition is on other disks. One that learns an
/// empty log looks the same; it can begin anew.
pub(super) fn has_departed(replica: &Replica, member: Member) -> bool {
    let summary = replica.summary();
    summary.last.id().is_none()
        && replica.normal().is_some()
        && !summary.set().replicas.contains(member)
}
