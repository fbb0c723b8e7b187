//! The metadata quorum: replicates the cluster metadata and elects the coordinator, like Kafka's controller quorum.
//!
//! The metadata is a log (`PartitionId::RECORD`) with replicas on one, three or five nodes, the voters. It uses the
//! same replication protocol as any partition, so there is no second consensus protocol and no special node. The node
//! that has opened the highest session hosts the [`Coordinator`]: it replays the log and appends new changes.
//!
//! ```text
//!               nobody coordinates           a quorum joins       the log is read
//!  Follower ───────────────────────▶ Opening ─────────────▶ Loading ─────────────▶ Hosting
//!     ▲  ▲                              │                     │                       │
//!     │  └── another one is found ──────┘                     │                       │
//!     └────────────────────── the session is over ────────────┴───────────────────────┘
//! ```
//!
//! Every node runs this state machine, voter or not, and uses it to find the coordinator. A voter opens a session only
//! if no reachable node knows of a coordinator. If two voters do so at once, the higher session wins.
//!
//! Before a cluster exists, the node configured to bootstrap it runs the coordinator in memory. A node with an empty
//! disk may have been a voter before, so it does not bootstrap once another node has told it of existing voters.

mod absence;
mod discovery;
mod entries;
mod handover;
mod hosting;
mod ledger;
mod notes;
mod other_clusters;
mod reads;
mod recovery;
mod restoration;
mod session;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use absence::Absence;
use discovery::{Search, Step};
use entries::Fold;
pub use entries::{EntryError, changes_in};
use handover::Handover;
use hosting::Hosting;
pub(crate) use notes::noted_metadata_copy;
pub use notes::noted_stamps;
pub use other_clusters::seats_in;
use other_clusters::voters_of;
pub use recovery::{kept_outside, needless};
pub use restoration::{Restoration, RestorationError, lacking, restoration};
use serde::{Deserialize, Serialize};
use waltz_cluster::coordinator::Coordinator;
use waltz_cluster::metadata::{MetadataEntry, Name};
use waltz_io::outputs::Outputs;
use waltz_io::{Caller, Context};
use waltz_leader::sequencer::{Driver, Sequencer, SequencerConfig};
use waltz_protocol::cluster::{MetadataCopy, Voters};
use waltz_protocol::id::{CreationId, Epoch, Member, NodeId, SessionId};
use waltz_protocol::log::SetChange;
use waltz_protocol::net::Address;
use waltz_protocol::planted::Planted;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;
use waltz_protocol::wire::FromCoordinator;

use crate::planted::NodeBug;

/// How much longer each member waits than the one before it until it opens a session: who waits less
/// has usually opened one by then.
const TURN: Duration = Duration::from_millis(100);

/// The configuration of a node's metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataQuorumConfig {
    /// The node and its disk.
    pub member: Member,
    /// The node's address.
    pub address: Address,
    /// Whom to ask for the coordinator when nobody else is known.
    pub seeds: Vec<Address>,
    /// Whether it coordinates when it finds that there is no cluster yet.
    pub founds: bool,
    /// Whether its journal can be written.
    pub writes: bool,
    /// How its sessions replicate.
    pub sequencer: Arc<SequencerConfig>,
    /// The rule broken on purpose, in simulations.
    pub planted: Planted,
}

/// An output of the metadata quorum for its node, other than messages to replicas of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataQuorumOutput {
    /// Answer whoever took this node for the coordinator.
    Reply(Caller, FromCoordinator),
    /// Connect to a member and say so, or that it is connected.
    Reach { node: NodeId },
    /// Ask there for the coordinator; again if that was done before.
    Ask(Address),
    /// Call [`MetadataQuorum::arrange`]: a member was away for long.
    Rearrange,
    /// From now on this node coordinates, or no more.
    Hosts(bool),
    /// Say what is wrong, and will be for a while.
    Complain(String),
    /// This node must not go on.
    Stop(String),
}

/// Where outputs go.
pub type MetadataQuorumOutputs = Outputs<MetadataQuorumOutput>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Role {
    /// Another node coordinates, or is looked for.
    Follower,
    /// This node tries to.
    Opening(Box<Sequencer>),
    /// Its session is open, and it reads the log.
    Loading { sequencer: Box<Sequencer>, fold: Fold },
    /// It coordinates.
    Hosting(Box<Hosting>),
}

/// A node's state machine for finding, electing and hosting the coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataQuorum {
    config: MetadataQuorumConfig,
    role: Role,
    /// The voters, as far as this node knows.
    voters: Option<Voters>,
    search: Search,
    absence: Absence,
    handover: Handover,
    /// When this node opens a session, if nobody else coordinates by then.
    stands_at: Option<Time>,
    /// Until when it leaves that to another member, which has asked this one for a promise.
    yields_until: Time,
    /// The last session that has redirected the search to its node.
    followed: Option<SessionId>,
    /// The members that an operator has left, from a recovery by force until somebody coordinates.
    survivors: Option<BTreeSet<NodeId>>,
    /// The highest epoch that a session is known to have.
    highest: Option<Epoch>,
    /// Set if this node was the only voter and lost its disk. The cluster that it creates then has the same identity.
    lost: Option<Voters>,
    /// Where nodes listen that have said so. They may be members that the metadata does not name yet.
    addresses: BTreeMap<NodeId, Address>,
    /// Which nodes can be asked.
    reachable: BTreeSet<NodeId>,
    /// Node-local state in the journal: the voters, the disk generations, and any cluster metadata that 0.1.0
    /// (01b2313) stored there as the only coordinator.
    notes: Coordinator,
    /// The on-disk copy of the metadata, as stored in `notes`.
    metadata_copy: Option<MetadataCopy>,
    /// Whether a node has answered this one's search for the coordinator since it started.
    is_answered: bool,
}

impl MetadataQuorum {
    /// The metadata quorum of a node whose journal holds these notes, and this replica of the metadata.
    pub fn new(
        config: MetadataQuorumConfig,
        notes: Coordinator,
        replica: Option<(CreationId, SetChange, Option<SessionId>)>,
    ) -> Self {
        let noted = notes.value(&Name::Council.key()).and_then(voters_of);
        let highest = replica.as_ref().and_then(|(.., promise)| Some((*promise)?.epoch));
        let kept = replica.map(|(log, set, _)| Voters::unlocated(log, &set));
        let voters = match (kept, noted) {
            (Some(kept), Some(noted)) if kept.follow(&noted) => {
                Some(kept.located(|node| noted.address(node).cloned()))
            }
            (kept, noted) => noted.or(kept),
        };
        let mut search = Search::new(config.address.clone(), config.seeds.clone());
        search.set_members(voters.iter().flat_map(Voters::addresses));
        Self {
            addresses: BTreeMap::new(),
            reachable: BTreeSet::from([config.member.node]),
            config,
            role: Role::Follower,
            voters,
            search,
            absence: Absence::default(),
            handover: Handover::default(),
            stands_at: None,
            yields_until: Time::ZERO,
            followed: None,
            survivors: None,
            highest,
            lost: None,
            metadata_copy: noted_metadata_copy(&notes),
            is_answered: false,
            notes,
        }
    }

    /// Begins: looks for whoever coordinates, or does so where there is no cluster yet.
    pub fn start(&mut self, cx: &mut Context<'_>, out: &mut MetadataQuorumOutputs) {
        let founds = self.config.founds && self.voters.is_none();
        if founds && !self.config.writes {
            let text = "the journal is suspect and can't be written: this node can't be the coordinator \
             until it has a new journal";
            cx.report(Level::Error, None, text.to_owned());
        }
        match founds && self.config.writes {
            true => self.found(cx, out),
            false => self.seek(cx, out),
        }
    }

    /// Whether this node coordinates.
    pub fn is_hosting(&self) -> bool {
        matches!(self.role, Role::Hosting(_))
    }

    /// The coordinator, if it is hosted here.
    pub fn coordinator(&self) -> Option<&Coordinator> {
        match &self.role {
            Role::Hosting(hosting) => Some(&hosting.coordinator),
            _ => None,
        }
    }

    /// Returns what this node's journal holds of a coordinator, for its checkpoints.
    pub fn journalled(&self) -> &Coordinator {
        &self.notes
    }

    /// The voters, as far as this node knows.
    pub fn seats(&self) -> Option<&Voters> {
        self.voters.as_ref()
    }

    /// The nodes that the metadata quorum needs connections to.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let members = self.voters.iter().flat_map(|voters| &voters.members);
        let sequencer = self.sequencer().into_iter().flat_map(Sequencer::nodes);
        members.map(|voter| voter.member.node).chain(sequencer)
    }

    /// Returns the address of a member, as far as this node knows.
    pub fn address(&self, node: NodeId) -> Option<&Address> {
        let voter = self.voters.as_ref().and_then(|voters| voters.address(node));
        voter.or_else(|| self.addresses.get(&node))
    }

    /// Returns where a node listens as it has said itself.
    pub fn told_address(&self, node: NodeId) -> Option<&Address> {
        self.addresses.get(&node)
    }

    /// Whether this node coordinates before there is a cluster.
    fn is_founding(&self) -> bool {
        matches!(&self.role, Role::Hosting(hosting) if hosting.is_in_memory())
    }

    /// Whether anyone has to be asked for the coordinator.
    pub fn is_seeking(&self) -> bool {
        self.search.target().is_some()
    }

    /// Notes that the node that was asked coordinates.
    pub fn on_found(&mut self, cx: &mut Context<'_>) {
        self.search.on_found();
        self.survivors = None;
        self.end_absence(cx);
        self.stands_at = None;
        if matches!(self.role, Role::Opening(_) | Role::Loading { .. }) {
            self.role = Role::Follower;
        }
    }

    /// Notes that the node that was asked has begun to answer.
    pub fn on_answering(&mut self, now: Time) {
        self.search.on_answering(now);
    }

    /// Whom this node asks for the coordinator.
    pub fn asked(&self) -> Option<&Address> {
        self.search.target()
    }

    /// Postpones this node's election, because another voter is opening a session. An unfit node waits for its whole
    /// delay again: its replica may refuse that session, and then never hears that it has opened.
    pub fn on_rival(&mut self, now: Time) {
        let delay = match self.config.planted.has(NodeBug::DeposeWhileSick) {
            true => Duration::ZERO,
            false => self.handover.election_delay(),
        };
        self.yields_until = now + 2 * TURN + delay;
        self.stands_at = self.stands_at.map(|time| time.max(self.yields_until));
    }

    /// Handles a commit from the session that the local replica has promised. That session is open, so its node is asked
    /// at once, as a Raft follower learns the leader from its messages. Otherwise the search may still be waiting for a
    /// hung node when this node's turn comes, and this node would depose the new coordinator.
    ///
    /// Each session counts only once, so that a coordinator that no node can reach does not prevent elections.
    pub fn on_open_session(
        &mut self,
        cx: &mut Context<'_>,
        session: SessionId,
        out: &mut MetadataQuorumOutputs,
    ) {
        if self.is_hosting()
            || self.search.found().is_some()
            || self.followed.replace(session) == Some(session)
            || self.config.planted.has(NodeBug::DeposeNewCoordinator)
        {
            return;
        }
        let node = session.server;
        if let Some(address) = self.told_address(node).or_else(|| self.address(node)).cloned() {
            self.on_rival(cx.now);
            let step = self.search.redirect(cx.now, cx.random, address);
            self.take_step(cx, step, out);
        }
    }

    /// Notes that the node that was asked can't be reached, or no more.
    pub fn on_lost(&mut self, cx: &mut Context<'_>, out: &mut MetadataQuorumOutputs) {
        if self.is_hosting() {
            return;
        }
        let step = self.search.on_lost(cx.now, cx.random);
        self.take_step(cx, step, out);
    }

    /// Notes that the node that was asked does not coordinate; it may know who does.
    pub fn on_elsewhere(
        &mut self,
        cx: &mut Context<'_>,
        address: Option<Address>,
        out: &mut MetadataQuorumOutputs,
    ) {
        if self.is_hosting() {
            return;
        }
        self.is_answered = true;
        let step = self.search.on_elsewhere(cx.now, cx.random, address);
        self.take_step(cx, step, out);
    }

    /// Handles the list of voters in the metadata. It may be outdated, if other nodes have just reported newer voters.
    pub fn on_recorded_seats(&mut self, cx: &mut Context<'_>, voters: &Voters) {
        let is_known = |own: &Voters| own == voters || own.follow(voters);
        if !self.is_hosting() && !self.voters.as_ref().is_some_and(is_known) {
            self.adopt_voters(cx, voters.clone());
        }
    }

    /// Handles the replica set in this node's own replica of the metadata log. If the coordinator failed during a change
    /// of the voters, only that replica shows that this node has become a voter and may have to succeed it. The
    /// replica has no addresses, so the voters are stored with those that this node knows now.
    pub fn on_replicated_set(&mut self, cx: &mut Context<'_>, log: CreationId, set: &SetChange) {
        let Some(known) = self.voters.as_ref().filter(|_| self.role == Role::Follower) else {
            return;
        };
        let replicated = Voters::unlocated(log, set);
        if replicated.follow(known) && !self.config.planted.has(NodeBug::IgnoreReplicatedVoters) {
            self.adopt_voters(cx, replicated.located(|node| self.address(node).cloned()));
        }
    }

    /// Another node says where it listens. A session may want it.
    pub fn on_address(&mut self, node: NodeId, address: Address, out: &mut MetadataQuorumOutputs) {
        let is_wanted = self.sequencer().is_some_and(|one| one.nodes().any(|other| other == node));
        if is_wanted && !self.reachable.contains(&node) {
            out.push(MetadataQuorumOutput::Reach { node });
        }
        self.addresses.insert(node, address);
        self.locate_members();
    }

    /// The voters that have reported another address than the metadata has for them.
    pub fn moved_members(&self) -> impl Iterator<Item = (NodeId, &Address)> {
        self.voters.iter().flat_map(|voters| &voters.members).filter_map(|voter| {
            let told = self.addresses.get(&voter.member.node)?;
            (voter.address.as_ref() != Some(told)).then_some((voter.member.node, told))
        })
    }

    /// Has the search ask each voter at its recorded address, and at the one that it has reported.
    fn locate_members(&mut self) {
        let recorded = self.voters.iter().flat_map(Voters::addresses);
        let all: Vec<_> =
            recorded.chain(self.moved_members().map(|(_, told)| told)).cloned().collect();
        self.search.set_members(all.iter());
    }

    /// Another node says who the voters are, which this one may have missed or never known.
    pub fn on_told_seats(
        &mut self,
        cx: &mut Context<'_>,
        voters: &Voters,
        out: &mut MetadataQuorumOutputs,
    ) {
        let newer = match &self.voters {
            None => Some(voters.clone()),
            Some(known) => known.learn(voters),
        };
        // Who had the only replica, and lost it, has nobody to wait for: what disks know has to do.
        let own = self.config.member;
        let is_lost = voters.members.iter().all(|voter| voter.member.node == own.node)
            && voters.rank(own).is_none();
        let is_founding = self.is_founding();
        if is_lost && is_founding {
            self.lost = Some(voters.clone());
        }
        let founds = is_founding && !self.config.planted.has(NodeBug::FoundAgain);
        let is_given_up = self.is_given_up(voters);
        let may_learn = founds || is_given_up || !self.is_hosting();
        let Some(newer) = newer.filter(|_| !is_lost && may_learn) else {
            return;
        };
        self.adopt_voters(cx, newer);
        if is_given_up && self.is_hosting() {
            let text = "an operator has recovered the cluster metadata by force without this node's \
             metadata quorum, whose nodes now follow the recovered metadata. Transactions \
             that they accepted in the meantime, in partitions that were also recovered, \
             exist only on their disks";
            cx.report(Level::Error, None, text.to_owned());
            self.resign(out);
        }
        if is_founding {
            let text = "this node's disk is empty, but other nodes know it as a member of their cluster: \
             it will not create a new cluster";
            cx.report(Level::Warning, None, text.to_owned());
            self.resign(out);
        }
        // The node being asked may be the coordinator even if it is not a voter.
        if !self.search.is_asking() && self.search.found().is_none() {
            self.seek(cx, out);
        }
    }

    /// Notes that a node can be asked, or no longer can.
    pub fn on_reachable(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        is_up: bool,
        out: &mut MetadataQuorumOutputs,
    ) {
        match is_up {
            true => self.reachable.insert(node),
            false => self.reachable.remove(&node),
        };
        self.on_link(cx, node, is_up, out);
    }

    /// Sends what was held back to be batched.
    pub fn flush(&mut self, cx: &mut Context<'_>, out: &mut MetadataQuorumOutputs) {
        self.with_sequencer(cx, out, Sequencer::flush);
    }

    /// When [`Self::on_timer`] wants to be called.
    pub fn deadline(&self) -> Option<Time> {
        let hosted = match &self.role {
            Role::Hosting(hosting) => hosting.deadline(self.handover.keeps_leases_until),
            _ => self.sequencer().and_then(Sequencer::deadline),
        };
        [hosted, self.search.deadline(), self.stands_at].into_iter().flatten().min()
    }

    /// Some time has passed.
    pub fn on_timer(&mut self, cx: &mut Context<'_>, out: &mut MetadataQuorumOutputs) {
        let now = cx.now;
        self.with_sequencer(cx, out, |sequencer, said| sequencer.on_timer(now, said));
        self.look_after(cx, out);
        let step = self.search.on_timer(cx.now, cx.random);
        self.take_step(cx, step, out);
        if self.stands_at.is_some_and(|time| time <= cx.now) {
            self.stands_at = self.handover.is_one_way.then_some(cx.now + TURN);
            if self.stands_at.is_none() {
                self.stand(cx, out);
            }
        }
    }

    /// Asserts what has to hold after every step.
    ///
    /// # Panics
    /// When something does not.
    pub fn assert_sound(&self) {
        self.coordinator().into_iter().for_each(Coordinator::assert_sound);
        self.sequencer().into_iter().for_each(Sequencer::assert_sound);
        assert!(
            !self.is_hosting() || !self.is_seeking(),
            "the coordinator does not search for a coordinator"
        );
    }

    /// Begins to look for whoever coordinates.
    fn seek(&mut self, cx: &mut Context<'_>, out: &mut MetadataQuorumOutputs) {
        let step = self.search.begin(cx.now, cx.random);
        self.take_step(cx, Some(step), out);
    }

    fn take_step(
        &mut self,
        cx: &mut Context<'_>,
        step: Option<Step>,
        out: &mut MetadataQuorumOutputs,
    ) {
        match step {
            None => {}
            Some(Step::Ask(address)) => out.push(MetadataQuorumOutput::Ask(address)),
            Some(Step::Wait) => {
                self.stands_at = None;
                self.miss_coordinator(cx);
            }
            Some(Step::Leaderless) => {
                self.miss_coordinator(cx);
                let rank = self.voters.as_ref().and_then(|voters| voters.rank(self.config.member));
                if let Some(rank) = rank.filter(|_| self.role == Role::Follower)
                    && self.stands_at.is_none()
                    && !self.awaits_seed()
                {
                    // A sole voter does not wait.
                    let others = self.voters.iter().any(|voters| voters.members.len() > 1);
                    let pause = TURN * rank as u32 + cx.random.between(Duration::ZERO, TURN / 4);
                    let pause = pause + self.handover.election_delay();
                    let stands_at = if others { cx.now + pause } else { cx.now };
                    self.stands_at = Some(stands_at.max(self.yields_until));
                }
            }
        }
    }

    /// Keeps in mind who the voters are, beyond this life of the node.
    fn adopt_voters(&mut self, cx: &mut Context<'_>, voters: Voters) {
        if self.config.writes {
            let value = MetadataEntry::Council(voters.clone()).value();
            self.notes.put(Name::Council.key(), Some(value));
            self.write_notes(cx);
        }
        self.voters = Some(voters);
        self.locate_members();
    }
}
