//! Connects the metadata quorum's state machine to the rest of the node: routes its messages, dials voters, and
//! connects the agent to the current coordinator.

use std::collections::BTreeSet;

use bytes::Bytes;
use waltz_io::{Context, Effect};
use waltz_protocol::cluster::Voters;
use waltz_protocol::id::{NodeId, PartitionId};
use waltz_protocol::net::{Address, ConnectionId};
use waltz_protocol::report::Level;
use waltz_protocol::wire::{
    FromCoordinator, Message, OperatorRefusal, OperatorRequest, ReplicaRequest, ToReplica,
};

use super::links::Peer;
use super::tasks::Task;
use super::{Body, CoordinatorAt};
use crate::metadata_quorum::{
    MetadataQuorum, MetadataQuorumOutput, MetadataQuorumOutputs, kept_outside, needless, seats_in,
};
use crate::planted::NodeBug;

impl Body {
    /// Whether the nodes keep the cluster metadata themselves.
    pub(super) fn uses_metadata_quorum(&self) -> bool {
        !matches!(self.config.coordinator, CoordinatorAt::Outside { .. })
    }

    pub(super) fn with_quorum(
        &mut self,
        cx: &mut Context<'_>,
        act: impl FnOnce(&mut MetadataQuorum, &mut Context<'_>, &mut MetadataQuorumOutputs),
    ) {
        let mut outputs = MetadataQuorumOutputs::new();
        act(&mut self.quorum, cx, &mut outputs);
        self.post(cx, outputs.letters);
        for output in outputs.news {
            self.on_quorum_output(cx, output);
        }
    }

    pub(super) fn on_quorum_timer(&mut self, cx: &mut Context<'_>) {
        if let Some(replica) = self.storage.replica(PartitionId::RECORD) {
            self.quorum.on_replicated_set(cx, replica.creation(), replica.summary().set());
        }
        self.with_quorum(cx, MetadataQuorum::on_timer);
    }

    fn on_quorum_output(&mut self, cx: &mut Context<'_>, output: MetadataQuorumOutput) {
        match output {
            MetadataQuorumOutput::Reply(to, message) => {
                self.answer_coordinator(cx, vec![(to, message)])
            }
            MetadataQuorumOutput::Reach { node } => self.reach_member(cx, node),
            MetadataQuorumOutput::Ask(address) => {
                self.agent.on_disconnected();
                self.want(cx, Peer::Coordinator, &address);
                // Who has answered before on this connection is asked once more.
                if self.links.is_up(Peer::Coordinator) {
                    self.on_coordinator_up(cx);
                }
            }
            MetadataQuorumOutput::Rearrange => self.is_directory_stale = true,
            MetadataQuorumOutput::Complain(text) => self.links.complain(cx, Level::Error, text),
            MetadataQuorumOutput::Stop(reason) => {
                self.stopped = true;
                cx.effects.push(Effect::Stop { reason });
            }
            MetadataQuorumOutput::Hosts(hosts) => {
                self.agent.host(cx.now, hosts);
                self.agent.on_disconnected();
                if hosts {
                    self.with_links(|links, events| {
                        links.keep(cx, |peer| peer != Peer::Coordinator, events);
                    });
                    self.on_coordinator_up(cx);
                }
            }
        }
    }

    /// Chooses the best voters among the known nodes.
    pub(super) fn arrange_quorum(&mut self, cx: &mut Context<'_>) {
        let may_move = self.may_move_record();
        let removed = self.removed_keepers();
        let directory = self.agent.directory().clone();
        self.with_quorum(cx, |quorum, cx, out| {
            if let Some(voters) = directory.council() {
                quorum.on_recorded_seats(cx, voters);
            }
            quorum.arrange(cx, &directory, may_move, removed, out);
        });
    }

    /// Whether the metadata may be spread over other nodes. Until there is a cluster, only this node may know how many
    /// partitions it is to have.
    pub(super) fn may_move_record(&self) -> bool {
        self.agent.directory().cluster().is_some()
            || self.config.planted.has(NodeBug::SpreadBeforeBootstrap)
    }

    /// The voters that an operator has removed for good. Metadata that is not read yet tells of none.
    pub(super) fn removed_keepers(&self) -> BTreeSet<NodeId> {
        let directory = self.agent.directory();
        let voters = directory.council().filter(|_| self.agent.is_synced());
        let known = directory.known_nodes();
        let keepers =
            voters.into_iter().flat_map(|voters| &voters.members).map(|voter| voter.member.node);
        keepers.filter(|node| !known.contains(node)).collect()
    }

    /// Tells the metadata quorum of another node's election, which shows in its requests to the local replica.
    pub(super) fn on_metadata_request(&mut self, cx: &mut Context<'_>, request: &ToReplica) {
        let promise = self.storage.replica(PartitionId::RECORD).and_then(|it| it.promise());
        match request.request {
            ReplicaRequest::Open { .. } => self.quorum.on_rival(cx.now),
            ReplicaRequest::Commit { .. } if promise == Some(request.session) => {
                self.with_quorum(cx, |quorum, cx, out| {
                    quorum.on_open_session(cx, request.session, out);
                });
            }
            _ => {}
        }
    }

    /// What came from whoever was asked for the coordinator.
    pub(super) fn on_coordinator_said(&mut self, cx: &mut Context<'_>, message: FromCoordinator) {
        let address = match message {
            FromCoordinator::NotHere => None,
            FromCoordinator::Elsewhere { address } => address,
            // Whoever said that another one coordinates may do so itself a moment later. It is asked anew:
            // what it says to former questions comes too late.
            _ if !self.agent.is_connected()
                && !self.config.planted.has(NodeBug::TrustLateCoordinator) =>
            {
                return;
            }
            FromCoordinator::Snapshot { ref entries, .. }
                if let Some(voters) = seats_in(entries)
                    && self.quorum.is_strange(&voters) =>
            {
                let Some(address) = self.quorum.asked().cloned() else { return };
                return self.on_strange_answer(cx, Peer::Coordinator, &address, &voters);
            }
            // The snapshot will show which cluster this coordinator belongs to.
            FromCoordinator::Alive { .. } if !self.agent.is_synced() => {
                self.quorum.on_answering(cx.now);
                return self.tasks.push_back(Task::FromCoordinator(message));
            }
            message => {
                self.quorum.on_found(cx);
                return self.tasks.push_back(Task::FromCoordinator(message));
            }
        };
        self.agent.on_disconnected();
        self.with_quorum(cx, |quorum, cx, out| quorum.on_elsewhere(cx, address, out));
    }

    /// Says to a node whose connection has come up where this one listens, and who the voters are: its disk may be an
    /// empty one that knows nothing of the cluster.
    pub(super) fn introduce(&mut self, cx: &mut Context<'_>, peer: Peer) {
        if self.uses_metadata_quorum() {
            self.links.send_to(cx, peer, &self.introduction(), Bytes::new());
        }
    }

    /// While nobody coordinates, tells a node that has dialled this one where voters have moved. If all voters have
    /// moved, this may be the only node that they can find.
    pub(super) fn relay_addresses(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        dialler: NodeId,
    ) {
        if self.agent.is_synced() {
            return;
        }
        for (node, address) in self.quorum.moved_members().filter(|(node, _)| *node != dialler) {
            self.links.send(
                cx,
                conn,
                &Message::Council { node, address: address.clone(), seats: None },
            );
        }
    }

    /// A node of another cluster has dialled this one: both are to know whom they met.
    pub(super) fn answer_other_cluster(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        address: &Address,
        voters: &Voters,
    ) {
        let introduction = self.introduction();
        self.links.send(cx, conn, &introduction);
        self.with_quorum(cx, |quorum, _, out| {
            quorum.on_stranger((address, voters), false, out);
        });
    }

    /// Whom this node has dialled belongs to another cluster: nothing more is asked there.
    pub(super) fn on_strange_answer(
        &mut self,
        cx: &mut Context<'_>,
        peer: Peer,
        address: &Address,
        voters: &Voters,
    ) {
        let asked = self.quorum.asked().filter(|_| peer == Peer::Coordinator);
        let is_wanted =
            matches!(peer, Peer::Seed(_)) || asked.is_some_and(|one| self.quorum.is_seed(one));
        self.with_quorum(cx, |quorum, _, out| {
            match is_wanted {
                true => quorum.on_stranger((address, voters), true, out),
                // The two nodes may have swapped addresses, so these voters can list this address without meaning this node.
                false => quorum.ignore_other_cluster(address, voters, out),
            }
        });
        if peer == Peer::DuplicateId {
            self.on_duplicate_gone();
        }
        if peer == Peer::Coordinator && !self.quorum.is_hosting() && !self.stopped {
            self.agent.on_disconnected();
            self.with_quorum(cx, |quorum, cx, out| quorum.on_elsewhere(cx, None, out));
        }
    }

    /// Where this node listens, and who the voters are, if it knows.
    pub(super) fn introduction(&self) -> Message {
        let node = self.config.node;
        let address = self.config.address.clone();
        Message::Council { node, address, seats: self.quorum.seats().cloned() }
    }

    /// Handles an operator's statement that nodes are permanently lost. If they include a majority of the voters, so
    /// that there is no coordinator, recovers the metadata from the survivors.
    pub(super) fn recover_record(
        &mut self,
        cx: &mut Context<'_>,
        request: &OperatorRequest,
    ) -> Result<(), OperatorRefusal> {
        // Shards fail together, and only the first shard is a voter.
        let first_shard = |node| self.agent.directory().processes().of(node);
        let (survivors, lost) = match request {
            OperatorRequest::RecoverCluster { survivors } => (survivors, None),
            OperatorRequest::Recover { partition, survivors, .. } => {
                let Some(meta) = self.agent.directory().partition(*partition) else {
                    return Ok(());
                };
                (survivors, Some(meta.replicas.nodes().map(first_shard).collect()))
            }
            _ => return Ok(()),
        };
        let is_led = match self.quorum.is_hosting() {
            true => self.quorum.has_quorum(),
            false => self.agent.is_synced(),
        };
        if !self.uses_metadata_quorum() || is_led {
            let refusal = if self.uses_metadata_quorum() { needless() } else { kept_outside() };
            return if lost.is_some() { Ok(()) } else { Err(refusal) };
        }
        let survivors: Vec<_> = survivors.iter().copied().map(first_shard).collect();
        let mut result = Ok(());
        self.with_quorum(cx, |quorum, cx, out| {
            result = quorum.recover(cx, &survivors, lost.as_ref(), out);
        });
        result
    }

    /// Another node says where it listens, and who the voters are.
    pub(super) fn on_introduced(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        address: Address,
        voters: Option<&Voters>,
    ) {
        if self.uses_metadata_quorum() {
            self.suggest(cx, node, &address);
            self.with_quorum(cx, |quorum, cx, out| {
                quorum.on_address(node, address, out);
                if let Some(voters) = voters {
                    quorum.on_told_seats(cx, voters, out);
                }
            });
        }
    }

    fn reach_member(&mut self, cx: &mut Context<'_>, node: NodeId) {
        if self.is_reachable(node) {
            self.with_quorum(cx, |quorum, cx, out| quorum.on_reachable(cx, node, true, out));
            return;
        }
        let address = self.agent.directory().address(node).or(self.quorum.address(node));
        if let Some(address) = address.cloned() {
            self.want_node(cx, node, &address);
        }
    }
}
