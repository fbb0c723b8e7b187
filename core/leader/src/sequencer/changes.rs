//! Single-server membership changes: a session adds or removes one replica at a time until it reaches the target set.
//!
//! ```text
//!  target names a new replica ─▶ learner (copies, joins, is in no quorum) ─▶ caught up ─▶ add
//!  target lacks a replica, and nothing is to be added or its node's new disk was added ─▶ remove
//! ```
//!
//! A change is a log entry between two records. As soon as it is appended, majorities are counted in the new set;
//! earlier entries also need a majority of the old set. The next change waits until this one is committed, that is,
//! durable on a quorum of the new set.

use std::collections::BTreeSet;

use bytes::Bytes;
use waltz_protocol::id::{Member, NodeId, Position, ReplicaSet};
use waltz_protocol::log::SetChange;
use waltz_protocol::time::Time;
use waltz_protocol::wire::ReplicaRequest;

use super::{Phase, Sequencer, SequencerOutput, SequencerOutputs, Stage};
use crate::planted::LeaderBug;

impl Sequencer {
    /// Sets the target replica set, which the session approaches as soon as each step is safe. `None` leaves the set
    /// unchanged. A target that is empty or has too many members is treated as `None`.
    pub fn aim(&mut self, target: Option<ReplicaSet>, outputs: &mut SequencerOutputs) {
        self.target = target.filter(ReplicaSet::is_sound);
        self.has_non_members = true;
        self.drop_non_members(outputs);
        let known: Vec<_> = self.replicas.keys().copied().collect();
        for node in known {
            if self.progress(node).stage == Stage::Foreign && self.learner(node).is_some() {
                self.begin_with(node, outputs);
            }
        }
        self.drive(outputs);
    }

    /// The learner on `node`, if any: a member of the target set that must catch up before it is added.
    pub(super) fn learner(&self, node: NodeId) -> Option<Member> {
        let wanted = self.target.iter().flat_map(|target| &target.0);
        let wanted = wanted.filter(|member| !self.set().replicas.contains(**member));
        wanted.copied().find(|member| member.node == node)
    }

    /// Starts the next membership change towards the target, if one is needed and is safe now.
    pub(super) fn drive(&mut self, outputs: &mut SequencerOutputs) {
        let Phase::Open { pending: None, log } = &self.phase else {
            return;
        };
        let Some(target) = self.target.clone() else {
            return;
        };
        let set = log.set().replicas.clone();
        let missing: Vec<_> = target.0.iter().copied().filter(|m| !set.contains(*m)).collect();
        let surplus: Vec<_> = set.0.iter().copied().filter(|m| !target.contains(*m)).collect();
        for member in &missing {
            self.deal_with(member.node, outputs);
        }
        let ready = missing.iter().find(|member| self.is_caught_up(**member));
        if missing.is_empty() && surplus.is_empty() {
            self.target = None;
            self.has_non_members = true;
            return;
        }
        let next = match ready {
            Some(member) if self.config.planted.has(LeaderBug::NeverShrinkFullSet) => {
                self.added(&set, *member, &surplus)
            }
            // If the set has its maximum size, a member is removed first.
            Some(member) => {
                self.added(&set, *member, &surplus).or_else(|| self.removed(&set, &surplus))
            }
            None if missing.is_empty() => self.removed(&set, &surplus),
            None if self.config.planted.has(LeaderBug::KeepReplacedDisk) => None,
            // A learner may stay away for good. Meanwhile a replaced disk would only raise the quorum.
            None => surplus
                .iter()
                .find(|old| self.is_replaced(&set, **old))
                .map(|old| set.without(*old)),
        };
        let can_be = |set: &ReplicaSet| self.has_quorum_of(set);
        if let Some(replicas) = next.filter(can_be) {
            self.change(replicas, outputs);
        }
    }

    fn added(&self, set: &ReplicaSet, member: Member, surplus: &[Member]) -> Option<ReplicaSet> {
        let with = set.with(member);
        if self.config.planted.has(LeaderBug::ReplaceInOneStep) {
            return Some(surplus.iter().fold(with, |set, gone| set.without(*gone)));
        }
        with.is_sound().then_some(with)
    }

    /// Returns `set` without one surplus member. A member that has not joined is removed first. A joined member is
    /// removed only if no replica is damaged, because it might be needed for the repair.
    fn removed(&self, set: &ReplicaSet, surplus: &[Member]) -> Option<ReplicaSet> {
        let lost = surplus.iter().find(|member| !self.is_joined(**member));
        let careless = self.config.planted.has(LeaderBug::DropDonor);
        let spare = surplus.first().filter(|_| self.is_whole() || careless);
        lost.or(spare).map(|member| set.without(*member))
    }

    fn change(&mut self, replicas: ReplicaSet, outputs: &mut SequencerOutputs) {
        self.flush(outputs);
        let session = self.session;
        let at = self.pipeline.sealed();
        let Phase::Open { pending, log } = &mut self.phase else {
            return;
        };
        let version = log.set().version.next();
        let session = Some(session);
        *pending = Some(Box::new(SetChange { version, session, at, replicas }));
        for node in self.joined() {
            self.supply(node, outputs);
        }
        self.advance(outputs);
    }

    /// The next membership change that this replica has not been sent, with its position in the log.
    pub(super) fn next_change(&self, node: NodeId) -> Option<&SetChange> {
        let sent = self.replicas.get(&node)?.sent_version;
        let pending = match &self.phase {
            Phase::Open { pending, .. } => pending.as_deref(),
            _ => None,
        };
        let committed = self.log().and_then(|log| log.change_after(sent));
        let next = committed.or(pending.filter(|pending| pending.version > sent));
        // If the next change was trimmed, the replica is behind the log's start and has to start over.
        next.filter(|change| change.version.follows(sent))
    }

    /// Sends a replica its next membership change, if it was sent all records before that change. Returns whether it
    /// did.
    pub(super) fn send_change(&mut self, node: NodeId, outputs: &mut SequencerOutputs) -> bool {
        let progress = self.progress(node);
        let sent = progress.sent;
        let next = self.next_change(node).filter(|change| change.at == sent);
        let Some(change) = next.cloned() else {
            return false;
        };
        self.progress(node).sent_version = change.version;
        self.ask(node, ReplicaRequest::Change(change), Bytes::new(), outputs);
        true
    }

    pub(super) fn on_changed(
        &mut self,
        now: Time,
        node: NodeId,
        at: Position,
        outputs: &mut SequencerOutputs,
    ) {
        let progress = self.progress(node);
        if !matches!(progress.stage, Stage::Copying | Stage::Joined) {
            return;
        }
        if at.version > progress.sent_version || !progress.on_acknowledged(at.last) {
            self.rest(now, node);
            return;
        }
        progress.version = progress.version.max(at.version);
        match progress.stage {
            Stage::Copying => self.copy_or_join(node, outputs),
            _ => {
                self.advance(outputs);
                self.supply(node, outputs);
            }
        }
    }

    /// Commits the pending change if a quorum of its set durably has it, and every record before.
    pub(super) fn commit_change(&mut self, outputs: &mut SequencerOutputs) -> bool {
        let unchecked = self.config.planted.has(LeaderBug::ChangeBeforeCommitted);
        let Phase::Open { pending: Some(change), log } = &self.phase else {
            return false;
        };
        let has = |node: &NodeId| {
            let progress = &self.replicas[node];
            progress.stage == Stage::Joined
                && progress.version >= change.version
                && self.counts(*node)
        };
        let held = self.replicas.keys().filter(|node| has(node)).count();
        if log.last != change.at || held < self.quorum() && !unchecked {
            return false;
        }
        let Phase::Open { pending, log } = &mut self.phase else {
            unreachable!("checked above");
        };
        let change = *pending.take().expect("checked above");
        log.change(change.clone());
        outputs.push(SequencerOutput::SetCommitted(change));
        self.has_non_members = true;
        true
    }

    /// Forgets the nodes that are not in the committed replica set, the pending set or the target set.
    pub(super) fn drop_non_members(&mut self, outputs: &mut SequencerOutputs) {
        let Phase::Open { log, pending } = &self.phase else {
            return;
        };
        if !std::mem::take(&mut self.has_non_members) {
            return;
        }
        let sets = pending.iter().map(|change| &change.replicas);
        let sets = sets.chain([&log.set().replicas]).chain(&self.target);
        let named: BTreeSet<_> = sets.flat_map(ReplicaSet::nodes).collect();
        let gone: Vec<_> =
            self.replicas.keys().copied().filter(|node| !named.contains(node)).collect();
        if gone.is_empty() {
            return;
        }
        for node in gone {
            self.replicas.remove(&node);
            self.reads.abandon(node);
            self.reads.end_for(node);
        }
        // Reassign the reads that the removed nodes were serving.
        self.assign_waiting_reads(outputs);
    }

    fn is_joined(&self, member: Member) -> bool {
        self.replicas.get(&member.node).is_some_and(|progress| {
            progress.stage == Stage::Joined && progress.storage == Some(member.storage)
        })
    }

    /// Whether another disk of the member's node has joined, and is a member too.
    fn is_replaced(&self, set: &ReplicaSet, old: Member) -> bool {
        set.0.iter().any(|new| new.node == old.node && *new != old && self.is_joined(*new))
    }

    fn is_caught_up(&self, member: Member) -> bool {
        let sealed = self.pipeline.sealed().count();
        self.is_joined(member) && {
            let progress = &self.replicas[&member.node];
            !progress.reading
                && progress.damaged.is_empty()
                && sealed - progress.last.count() <= self.config.learner_lag
        }
    }

    /// Whether no replica is known to be damaged.
    fn is_whole(&self) -> bool {
        self.replicas.values().all(|progress| progress.damaged.is_empty())
    }

    fn has_quorum_of(&self, replicas: &ReplicaSet) -> bool {
        let joined = replicas.0.iter().filter(|member| self.is_joined(**member)).count();
        joined >= replicas.quorum()
    }
}
