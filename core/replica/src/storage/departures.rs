//! Garbage-collects local replicas whose log was deleted or that were moved to another disk.
//!
//! - The replica of a deleted log is removed once no operation on it is in flight. Nothing remains, because log ids are
//!   never reused.
//! - A replica that moved to another disk is emptied once the cluster metadata has the newer set, and no request has
//!   come for a while. The newer set and the promise remain.
//!
//! An emptied replica has forgotten records that it acknowledged, although the older sets still name its disk. So it is
//! flagged as emptied until it has copied the log and joined a session again. Meanwhile its vote counts only in later
//! sets.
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
use waltz_protocol::wire::ReplicaRequest;

use super::{Asker, Owner, Replica, Storage, StorageReply};

/// How long a replica must receive no requests before it is emptied. The local view of the cluster metadata may be
/// stale by up to one lease, and a server that wants the replica back will have contacted it within that time.
const QUIET: Duration = Duration::from_secs(10);

/// The replicas that are waiting to be removed or emptied.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Departures {
    /// The replicas of deleted logs.
    deleted: BTreeSet<PartitionId>,
    /// The replicas whose partitions moved to other disks, each with the new replica set and the start of its quiet
    /// period.
    elsewhere: BTreeMap<PartitionId, (SetChange, Time)>,
}

impl Departures {
    /// Restarts the quiet period of a moved replica, because a request for it has arrived.
    pub(super) fn on_request(&mut self, now: Time, partition: PartitionId) {
        if let Some((_, since)) = self.elsewhere.get_mut(&partition) {
            *since = now;
        }
    }

    /// The earliest time at which a moved replica may be emptied.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.elsewhere.values().map(|(_, since)| *since + QUIET).min()
    }
}

impl Storage {
    /// Empties and removes the replicas of the deleted partitions that `is_gone` selects.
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

    /// Removes the replicas of deleted logs that have no I/O in flight. Does nothing while a checkpoint is being
    /// written, because a checkpoint must include every replica that its first part lists.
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

    /// Finds the replicas that have moved away. `elsewhere` returns a partition's newest replica set in the cluster
    /// metadata, or `None` if that set includes this disk or a replica is planned on it.
    pub fn compare_sets(
        &mut self,
        now: Time,
        elsewhere: impl Fn(PartitionId) -> Option<(CreationId, SetChange)>,
    ) {
        let mut before = std::mem::take(&mut self.departures.elsewhere);
        let has_records = |replica: &Replica| replica.summary().start < replica.last();
        let kept = self.hosted.iter().filter(|(_, hosted)| has_records(&hosted.replica));
        for (&partition, hosted) in kept.filter(|(one, _)| **one != PartitionId::RECORD) {
            let is_left = |(creation, set): &(CreationId, SetChange)| {
                *creation == hosted.replica.creation() && supersedes(set, &hosted.replica)
            };
            if let Some((_, set)) = elsewhere(partition).filter(is_left) {
                let since = before.remove(&partition).map_or(now, |(_, since)| since);
                self.departures.elsewhere.insert(partition, (set, since));
            }
        }
    }

    /// Empties the moved replicas whose quiet period has ended. If the view of the cluster metadata is not
    /// `is_current`, or the journal is suspect, restarts their quiet period instead.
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
            } else if let Some((set, _)) = self.departures.elsewhere.remove(&partition)
                // A session may have added the replica again, in a set that the cluster metadata does not have yet.
                && self.hosted.get(&partition).is_some_and(|hosted| supersedes(&set, &hosted.replica))
            {
                self.empty(cx, partition, LogSummary::new(set));
                self.weigh(cx, partition, replies);
            }
        }
    }

    /// Prepares an emptied replica for a session that opens it or has it adopt a log. Returns false if the session
    /// neither adds the replica again nor knows a newer set. The replica has lost its records, so it
    /// must not vote in a set from before it was emptied.
    pub(super) fn readmit(
        &mut self,
        cx: &mut Context<'_>,
        Asker { partition, session, .. }: Asker,
        creation: CreationId,
        request: &ReplicaRequest,
    ) -> bool {
        let member = self.member();
        let votes_in = match request {
            ReplicaRequest::Open { version, learner, .. } if *learner != Some(member) => {
                Some(*version)
            }
            ReplicaRequest::Open { .. } | ReplicaRequest::Adopt { .. } => None,
            _ => return true,
        };
        let replica = self.hosted.get(&partition).map(|hosted| &hosted.replica);
        let is_asked =
            |replica: &&Replica| replica.creation() == creation && is_emptied(replica, member);
        let Some(replica) = replica.filter(is_asked) else { return true };
        let set = replica.summary().set().clone();
        if votes_in.is_some_and(|version| version <= set.version) {
            return false;
        }
        // Releases up to 0.1.2 stored an emptied replica without its flag. `Create` sets the flag, and clears the promise,
        // so the promise is written again.
        if let Some(session) = replica.promise().filter(|promise| *promise <= session) {
            for head in [
                EntryHead::Create { partition, creation, set },
                EntryHead::Promise { partition, session },
            ] {
                self.record(cx, Entry { head, body: Bytes::new() });
            }
        }
        true
    }

    fn empty(&mut self, cx: &mut Context<'_>, partition: PartitionId, base: LogSummary) {
        let Some(hosted) = self.hosted.get_mut(&partition) else { return };
        hosted.forget_adopted();
        self.checkpoints.gave_up(hosted.replica.journal_bytes(), self.moves.segment_bytes());
        let head = EntryHead::Reset { partition, base };
        self.record(cx, Entry { head, body: Bytes::new() });
    }
}

/// Whether `set` is the replica's newest set, or a later one of the same fork.
fn supersedes(set: &SetChange, replica: &Replica) -> bool {
    let own = replica.summary().set().version;
    set.version >= own && set.version.fork() == own.fork()
}

/// Whether a replica was emptied, and has copied nothing since. Without the flag, its sets tell it from the replica of
/// a log that never had a record: that one still has the partition's first set.
fn is_emptied(replica: &Replica, member: Member) -> bool {
    let [set] = &replica.summary().sets[..] else { return false };
    has_departed(replica, member)
        && (replica.emptied_at().is_some() || set.version > SetVersion::FIRST)
}

/// Whether a replica is empty, has joined a session before, and is not in its own replica set.
pub(super) fn has_departed(replica: &Replica, member: Member) -> bool {
    let summary = replica.summary();
    summary.last.id().is_none()
        && replica.normal().is_some()
        && !summary.set().replicas.contains(member)
}
