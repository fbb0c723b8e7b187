//! The work of the metadata quorum's leader: it passes requests to the coordinator, persists the resulting changes,
//! changes the set of voters, and creates the metadata log of a new cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_cluster::coordinator::Coordinator;
use waltz_cluster::metadata::{Directory, MetadataEntry, Name, bump_counters};
use waltz_cluster::placement::target_voters;
use waltz_io::{Caller, Context};
use waltz_leader::sequencer::{Driver, Sequencer, SequencerOutputs};
use waltz_protocol::cluster::Voters;
use waltz_protocol::id::{CreationId, NodeId, ReplicaSet, SetVersion};
use waltz_protocol::log::SetChange;
use waltz_protocol::record::Run;
use waltz_protocol::report::Level;
use waltz_protocol::text::lists::listed;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{FromCoordinator, ToCoordinator};

use super::ledger::{Ledger, RecordLog};
use super::reads::Reads;
use super::{MetadataQuorum, MetadataQuorumOutput, MetadataQuorumOutputs, Role};
use crate::planted::NodeBug;

/// How long a voter may be down before another node, if available, replaces it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A coordinator, and where its changes go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hosting {
    pub(super) coordinator: Coordinator,
    ledger: Ledger,
    /// Members that are not live, and since when.
    absent: BTreeMap<NodeId, Time>,
    /// When the next absent voter is due to be replaced.
    reviews_at: Option<Time>,
    /// The members when it was last told who they are, or when this node began.
    told: Option<ReplicaSet>,
    /// How often each caller has asked to prolong its lease while no quorum was there, and has no answer yet.
    unanswered: BTreeMap<Caller, u32>,
    pub(super) reads: Reads,
}

impl Hosting {
    fn new(coordinator: Coordinator, ledger: Ledger) -> Self {
        let (absent, unanswered, reads) = Default::default();
        Self { coordinator, ledger, absent, reviews_at: None, told: None, unanswered, reads }
    }

    pub(super) fn is_in_memory(&self) -> bool {
        self.ledger == Ledger::Memory
    }

    pub(super) fn sequencer(&self) -> Option<&Sequencer> {
        match &self.ledger {
            Ledger::Log(log) => Some(&log.sequencer),
            Ledger::Memory => None,
        }
    }

    pub(super) fn sequencer_mut(&mut self) -> Option<&mut Sequencer> {
        match &mut self.ledger {
            Ledger::Log(log) => Some(&mut log.sequencer),
            Ledger::Memory => None,
        }
    }

    pub(super) fn deadline(&self, keeps_leases_until: Time) -> Option<Time> {
        let expiry = self.coordinator.deadline().map(|time| time.max(keeps_leases_until));
        let session = self.sequencer().and_then(Sequencer::deadline);
        session.into_iter().chain(expiry).chain(self.reviews_at).min()
    }
}

impl MetadataQuorum {
    /// A node asks the coordinator something.
    pub fn on_request(
        &mut self,
        cx: &mut Context<'_>,
        caller: Caller,
        request: ToCoordinator,
        out: &mut MetadataQuorumOutputs,
    ) {
        let Role::Hosting(hosting) = &mut self.role else {
            let address = self.search.found().cloned();
            return out
                .push(MetadataQuorumOutput::Reply(caller, FromCoordinator::Elsewhere { address }));
        };
        if matches!(request, ToCoordinator::Get { .. })
            && hosting.sequencer().is_some_and(Sequencer::is_open)
        {
            return self.on_read(cx, caller, request, out);
        }
        let mut unanswered = 0;
        if matches!(request, ToCoordinator::KeepAlive { .. }) {
            let session = hosting.sequencer().filter(|session| session.is_open());
            if session.is_some_and(|session| !session.has_quorum()) {
                // Another node may coordinate by now: it alone can say that a lease lives.
                *hosting.unanswered.entry(caller).or_default() += 1;
                return;
            }
            unanswered = hosting.unanswered.remove(&caller).unwrap_or(0);
        }
        if hosting.is_in_memory() && is_founding(&request) {
            self.begin_record(cx, out);
        }
        self.decide(cx, out, |coordinator, cx, replies| {
            // A caller counts each answer for its oldest request. With some left out, its lease would never be
            // certain again.
            for _ in 0..unanswered {
                coordinator.on_request(cx, caller, request.clone(), replies);
            }
            coordinator.on_request(cx, caller, request, replies);
        });
    }

    /// A connection ended: nothing more is answered on it.
    pub fn on_closed(&mut self, caller: Caller) {
        if let Role::Hosting(hosting) = &mut self.role {
            hosting.unanswered.remove(&caller);
            hosting.reads.forget(caller);
            hosting.coordinator.on_closed(caller);
        }
    }

    /// Ends the leases that are due, and gives up members that were away for too long.
    pub(super) fn look_after(&mut self, cx: &mut Context<'_>, out: &mut MetadataQuorumOutputs) {
        if let Role::Hosting(hosting) = &mut self.role
            && hosting.reviews_at.take_if(|time| *time <= cx.now).is_some()
        {
            out.push(MetadataQuorumOutput::Rearrange);
        }
        let coordinator = self.coordinator().and_then(Coordinator::deadline);
        if coordinator.is_some_and(|time| time.max(self.handover.keeps_leases_until) <= cx.now) {
            self.decide(cx, out, Coordinator::on_timer);
        }
    }

    /// Updates the voters and their addresses after a change of the cluster. `removed` nodes are not waited for.
    pub fn arrange(
        &mut self,
        cx: &mut Context<'_>,
        directory: &Directory,
        may_move: bool,
        removed: BTreeSet<NodeId>,
        out: &mut MetadataQuorumOutputs,
    ) {
        let (Role::Hosting(hosting), Some(voters)) = (&mut self.role, &self.voters) else { return };
        let Some(sequencer) = hosting.sequencer().filter(|sequencer| sequencer.is_open()) else {
            return;
        };
        let located = voters.clone().located(|node| directory.address(node).cloned());
        let current = sequencer.set().replicas.clone();
        // Operators stop a node once they read this line, so it is logged only when the metadata has the new voters.
        let is_recorded =
            directory.council().is_some_and(|it| it.version == sequencer.set().version);
        let told = hosting.told.get_or_insert_with(|| current.clone()).clone();
        let away = |node: &NodeId| !directory.is_live(*node);
        hosting.absent.retain(|node, _| away(node));
        for node in current.nodes().filter(away) {
            hosting.absent.entry(node).or_insert(cx.now);
        }
        let ends = hosting.absent.values().map(|since| *since + TIMEOUT);
        hosting.reviews_at = ends.filter(|time| *time > cx.now).min();
        let gone = hosting.absent.iter().filter(|(_, since)| cx.now.since(**since) >= TIMEOUT);
        let gone: BTreeSet<_> = gone.map(|(node, _)| *node).chain(removed).collect();
        if located != *voters {
            self.publish(cx, located, out);
        }
        let target = target_voters(directory, &current, &gone).filter(|_| may_move);
        if let Some(target) = target {
            self.with_sequencer(cx, out, |sequencer, said| sequencer.aim(Some(target), said));
        } else if let Role::Hosting(hosting) = &mut self.role
            && told != current
            && is_recorded
        {
            let nodes: BTreeSet<_> = current.nodes().map(|node| node.0).collect();
            let text = format!("the metadata voters are now nodes {}", listed(nodes));
            cx.report(Level::Info, None, text);
            hosting.told = Some(current);
        }
    }

    /// Coordinates where there is no cluster yet, or goes on with the metadata that 0.1.0 (01b2313) kept in this
    /// node's journal.
    pub(super) fn found(&mut self, cx: &mut Context<'_>, out: &mut MetadataQuorumOutputs) {
        let coordinator = self.former().map_or_else(Coordinator::new, Coordinator::restored);
        let is_formed = coordinator.value(&Name::Cluster.key()).is_some();
        self.begin_to_host(cx, Hosting::new(coordinator, Ledger::Memory), out);
        if is_formed {
            self.begin_record(cx, out);
        }
    }

    /// Creates the metadata log of a new cluster, with this node as the only voter. The state so far becomes the first
    /// snapshot. If the previous log was lost with this node's disk, its id is reused, because other nodes identify the
    /// cluster by it.
    fn begin_record(&mut self, cx: &mut Context<'_>, out: &mut MetadataQuorumOutputs) {
        let (log, version) = match &self.lost {
            Some(lost) => (lost.log, lost.version.next()),
            None => (CreationId(cx.random.bits()), SetVersion::FIRST),
        };
        let replicas = ReplicaSet(vec![self.config.member]);
        let set = SetChange::initial(version, replicas);
        let sequencer = self.sequence(cx, log, set.clone());
        let run_bytes = self.config.sequencer.run_bytes;
        let Role::Hosting(hosting) = &mut self.role else {
            unreachable!("the node that creates the metadata log hosts the coordinator");
        };
        hosting.ledger = Ledger::Log(Box::new(RecordLog::new(sequencer, false, run_bytes)));
        let own = self.config.address.clone();
        self.voters = Some(Voters::unlocated(log, &set).located(|_| Some(own.clone())));
        self.reach_members(cx, out);
    }

    /// The log was read: this node coordinates from here on.
    pub(super) fn host(
        &mut self,
        cx: &mut Context<'_>,
        sequencer: Sequencer,
        read: Option<Coordinator>,
        next: &mut SequencerOutputs,
        out: &mut MetadataQuorumOutputs,
    ) {
        self.survivors = None;
        let set = sequencer.set().clone();
        let is_founded = read.is_some();
        let text = format!("coordinates the cluster: session {}", sequencer.session());
        cx.report(Level::Info, None, text);
        // A log without a whole snapshot was being begun: what it was begun from is still here.
        let former = || self.former().map_or_else(Coordinator::new, Coordinator::restored);
        let coordinator = read.unwrap_or_else(former);
        let run_bytes = self.config.sequencer.run_bytes;
        let ledger = Ledger::Log(Box::new(RecordLog::new(sequencer, is_founded, run_bytes)));
        self.begin_to_host(cx, Hosting::new(coordinator, ledger), out);
        self.on_set_committed(cx, &set, out);
        self.decide(cx, out, |coordinator, _, _| {
            for entry in bump_counters(coordinator.entries(), set.version.fork()) {
                coordinator.put(entry.name().key(), Some(entry.value()));
            }
        });
        self.keep(next, out);
    }

    fn begin_to_host(
        &mut self,
        cx: &mut Context<'_>,
        mut hosting: Hosting,
        out: &mut MetadataQuorumOutputs,
    ) {
        hosting.coordinator = hosting.coordinator.with_planted(self.config.planted);
        hosting.coordinator.start(cx);
        self.role = Role::Hosting(Box::new(hosting));
        self.search.stop();
        self.end_absence(cx);
        self.stands_at = None;
        out.push(MetadataQuorumOutput::Hosts(true));
    }

    /// This node coordinates no more. Whoever asked it is told.
    pub(super) fn resign(&mut self, out: &mut MetadataQuorumOutputs) {
        if let Role::Hosting(hosting) = std::mem::replace(&mut self.role, Role::Follower) {
            let elsewhere = FromCoordinator::Elsewhere { address: None };
            let callers = hosting.coordinator.watchers();
            out.extend(
                callers.map(|caller| MetadataQuorumOutput::Reply(caller, elsewhere.clone())),
            );
            out.push(MetadataQuorumOutput::Hosts(false));
        }
        self.search.set_members(self.voters.iter().flat_map(Voters::addresses));
    }

    /// The session can't go on.
    pub(super) fn give_up(
        &mut self,
        cx: &mut Context<'_>,
        reason: &str,
        out: &mut MetadataQuorumOutputs,
    ) {
        if self.is_hosting() {
            let text = format!("stopped coordinating the cluster: {reason}");
            cx.report(Level::Warning, None, text);
        }
        self.resign(out);
        self.seek(cx, out);
    }

    /// Has the coordinator decide something, and keeps what it decides.
    fn decide(
        &mut self,
        cx: &mut Context<'_>,
        out: &mut MetadataQuorumOutputs,
        act: impl FnOnce(&mut Coordinator, &mut Context<'_>, &mut Vec<(Caller, FromCoordinator)>),
    ) {
        let Role::Hosting(hosting) = &mut self.role else { return };
        let mut replies = Vec::new();
        act(&mut hosting.coordinator, cx, &mut replies);
        reply(replies, out);
        let mut said = SequencerOutputs::new();
        self.keep(&mut said, out);
        self.settle(cx, said, out);
    }

    /// Keeps what the coordinator has decided.
    pub(super) fn keep(&mut self, said: &mut SequencerOutputs, out: &mut MetadataQuorumOutputs) {
        let Role::Hosting(hosting) = &mut self.role else { return };
        let Hosting { coordinator, ledger, .. } = &mut **hosting;
        match ledger {
            Ledger::Memory => drop(coordinator.take_changes()),
            Ledger::Log(log) => log.write(coordinator, said),
        }
        let is_in_memory = *ledger == Ledger::Memory;
        if is_in_memory || self.config.planted.has(NodeBug::AnswerUnrecorded) {
            let mut replies = Vec::new();
            coordinator.on_recorded(coordinator.revision(), &mut replies);
            reply(replies, out);
        }
    }

    pub(super) fn on_committed(
        &mut self,
        cx: &mut Context<'_>,
        run: &Run,
        said: &mut SequencerOutputs,
        out: &mut MetadataQuorumOutputs,
    ) {
        let Role::Hosting(hosting) = &mut self.role else { return };
        let Hosting { coordinator, ledger: Ledger::Log(log), .. } = &mut **hosting else { return };
        if let Some(revision) = log.on_committed(run) {
            let mut replies = Vec::new();
            coordinator.on_recorded(revision, &mut replies);
            reply(replies, out);
        }
        log.trim(said);
        if log.has_committed_snapshot() {
            self.seal_notes(cx);
        }
    }

    /// The log has all that this node's journal held of the metadata: that counts no more.
    fn seal_notes(&mut self, cx: &mut Context<'_>) {
        if let Some(former) = self.former().filter(|_| self.config.writes) {
            for key in former.entries.into_keys() {
                self.notes.put(key, None);
            }
            self.write_notes(cx);
        }
    }

    /// The set of voters is this one from now on.
    pub(super) fn on_set_committed(
        &mut self,
        cx: &mut Context<'_>,
        set: &SetChange,
        out: &mut MetadataQuorumOutputs,
    ) {
        let Some(voters) = self.voters.clone() else { return };
        let own = (self.config.member.node, self.config.address.clone());
        let known = |node| match node == own.0 {
            true => Some(own.1.clone()),
            false => self.address(node).cloned(),
        };
        let voters = Voters::unlocated(voters.log, set).located(known);
        self.publish(cx, voters, out);
    }

    /// Writes the voters and their addresses to the metadata.
    fn publish(&mut self, cx: &mut Context<'_>, voters: Voters, out: &mut MetadataQuorumOutputs) {
        let value = MetadataEntry::Council(voters.clone()).value();
        self.adopt_voters(cx, voters);
        self.decide(cx, out, |coordinator, _, _| coordinator.put(Name::Council.key(), Some(value)));
    }
}

/// Whether there is a cluster once this is done.
fn is_founding(request: &ToCoordinator) -> bool {
    matches!(request, ToCoordinator::CompareAndSet { key, value: Some(_), .. } if *key == Name::Cluster.key())
}

pub(super) fn reply(replies: Vec<(Caller, FromCoordinator)>, out: &mut MetadataQuorumOutputs) {
    out.extend(replies.into_iter().map(|(to, answer)| MetadataQuorumOutput::Reply(to, answer)));
}
