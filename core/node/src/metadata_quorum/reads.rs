//! Makes reads of the embedded coordinator linearizable, like Raft's ReadIndex: a read is answered only after a quorum
//! of voters has confirmed that no other node coordinates.

use serde::{Deserialize, Serialize};
use waltz_io::{Caller, Context};
use waltz_leader::sequencer::{Driver, SequencerOutputs};
use waltz_protocol::id::{NodeId, SessionId};
use waltz_protocol::wire::{FromCoordinator, ToCoordinator};

use super::hosting::reply;
use super::{MetadataQuorum, MetadataQuorumOutput, MetadataQuorumOutputs, Role};
use crate::planted::NodeBug;

/// The most reads that wait for a round. Beyond this, a caller is told to look for the coordinator again.
const MAX_WAITING: usize = 1 << 16;

/// The reads that wait for a quorum round.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Reads {
    /// The number of the last round.
    round: u64,
    /// The reads that arrived before the round in flight began. `None` if no round is in flight.
    confirming: Option<Vec<(Caller, ToCoordinator)>>,
    waiting: Vec<(Caller, ToCoordinator)>,
}

impl Reads {
    pub(super) fn forget(&mut self, caller: Caller) {
        for reads in self.confirming.iter_mut().chain([&mut self.waiting]) {
            reads.retain(|(from, _)| *from != caller);
        }
    }

    /// Begins a round if reads wait and no round is in flight. Returns whether it did.
    fn begin_round(&mut self) -> bool {
        let begins = self.confirming.is_none() && !self.waiting.is_empty();
        if begins {
            self.confirming = Some(std::mem::take(&mut self.waiting));
            self.round += 1;
        }
        begins
    }
}

impl MetadataQuorum {
    /// Queues a read. The session of the metadata log must be open.
    pub(super) fn on_read(
        &mut self,
        cx: &mut Context<'_>,
        caller: Caller,
        request: ToCoordinator,
        out: &mut MetadataQuorumOutputs,
    ) {
        let Role::Hosting(hosting) = &mut self.role else { return };
        if hosting.reads.waiting.len() >= MAX_WAITING {
            let elsewhere = FromCoordinator::Elsewhere { address: None };
            return out.push(MetadataQuorumOutput::Reply(caller, elsewhere));
        }
        hosting.reads.waiting.push((caller, request));
        if hosting.reads.begin_round() {
            let round = hosting.reads.round;
            self.with_sequencer(cx, out, |sequencer, said| sequencer.confirm(round, said));
        }
    }

    /// Begins a round without reads if most voters have no lease here, or if the local replica has promised a newer
    /// session. The voters may have elected another coordinator, which this node would otherwise learn only at its
    /// next write.
    pub fn confirm_if_abandoned(
        &mut self,
        cx: &mut Context<'_>,
        is_live: impl Fn(NodeId) -> bool,
        local_promise: Option<SessionId>,
        out: &mut MetadataQuorumOutputs,
    ) {
        let Role::Hosting(hosting) = &mut self.role else { return };
        let Some(session) = hosting.sequencer().filter(|session| session.is_open()) else { return };
        let voters = &session.set().replicas;
        let is_abandoned = voters.nodes().filter(|node| is_live(*node)).count() < voters.quorum();
        let is_fenced = local_promise > Some(session.session())
            && !self.config.planted.has(NodeBug::CoordinateWhileFenced);
        if (is_abandoned || is_fenced) && hosting.reads.confirming.is_none() {
            hosting.reads.confirming = Some(Vec::new());
            hosting.reads.round += 1;
            let round = hosting.reads.round;
            self.with_sequencer(cx, out, |sequencer, said| sequencer.confirm(round, said));
        }
    }

    /// Asks the voters to confirm the round in flight. This is repeated when the voters change, because the earlier
    /// answers may not make a quorum of the new set.
    pub(super) fn ask_voters(&mut self, next: &mut SequencerOutputs) {
        let Role::Hosting(hosting) = &mut self.role else { return };
        let round = hosting.reads.confirming.is_some().then_some(hosting.reads.round);
        if let Some(round) = round
            && let Some(sequencer) = hosting.sequencer_mut().filter(|session| session.is_open())
        {
            sequencer.confirm(round, next);
        }
    }

    /// Answers the reads of the round that a quorum has confirmed, and begins the next round.
    pub(super) fn on_confirmed(
        &mut self,
        cx: &mut Context<'_>,
        next: &mut SequencerOutputs,
        out: &mut MetadataQuorumOutputs,
    ) {
        let Role::Hosting(hosting) = &mut self.role else { return };
        let mut replies = Vec::new();
        for (caller, request) in hosting.reads.confirming.take().unwrap_or_default() {
            hosting.coordinator.on_request(cx, caller, request, &mut replies);
        }
        reply(replies, out);
        hosting.reads.begin_round();
        self.ask_voters(next);
    }
}
