//! Keeps the coordinator away from a sick node, where it would delay failovers and end the leases of healthy nodes.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::id::NodeId;
use waltz_protocol::time::Time;

use super::{MetadataQuorum, MetadataQuorumOutputs};
use crate::planted::NodeBug;

/// How much longer than other voters an unfit voter waits before it opens a session.
const ELECTION_DELAY: Duration = Duration::from_secs(2);
/// An unfit node can win an election again: by chance, or because no other voter can take over. So the time between its
/// resignations begins short, and doubles up to the longest.
const SHORTEST_RETRY: Duration = ELECTION_DELAY;
const LONGEST_RETRY: Duration = Duration::from_secs(30);
/// A coordinator resigns if it has heard no quorum of voters for this long, like CheckQuorum in Raft.
const ISOLATION_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long nodes have to renew their leases once the coordinator hears a quorum again.
const RENEWAL_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Handover {
    is_unfit: bool,
    /// Whether connections with a quorum of other voters work in one direction only.
    pub(super) is_one_way: bool,
    /// The earliest time of the next resignation, and its distance from the last one. That is zero while the node is fit.
    not_before: Time,
    retry: Duration,
    isolated_since: Option<Time>,
    /// No lease expires before this time.
    pub(super) keeps_leases_until: Time,
}

impl Handover {
    pub(super) fn election_delay(&self) -> Duration {
        if self.is_unfit { ELECTION_DELAY } else { Duration::ZERO }
    }
}

impl MetadataQuorum {
    /// Checks whether the coordinator hears a quorum of voters. If not, the missing renewals of leases are probably its
    /// own fault, and it would take all partitions from the healthy nodes when its network returns.
    pub fn check_isolation(
        &mut self,
        cx: &mut Context<'_>,
        is_silent: impl Fn(NodeId) -> bool,
        out: &mut MetadataQuorumOutputs,
    ) {
        let voters = self.sequencer().filter(|_| self.is_hosting()).map(|it| &it.set().replicas);
        let is_isolated = voters.is_some_and(|voters| {
            voters.nodes().filter(|node| !is_silent(*node)).count() < voters.quorum()
        });
        if !is_isolated || self.config.planted.has(NodeBug::CoordinateWhileIsolated) {
            self.handover.isolated_since = None;
            return;
        }
        self.handover.keeps_leases_until = cx.now + RENEWAL_TIME;
        if cx.now.since(*self.handover.isolated_since.get_or_insert(cx.now)) >= ISOLATION_TIMEOUT {
            self.handover.isolated_since = None;
            self.give_up(cx, "no majority of the metadata voters answers", out);
        }
    }

    /// Checks whether connections between this node and a quorum of other voters work in one direction only. The node
    /// then opens no session, as with PreVote in Raft, because it would only depose each new coordinator. Without
    /// outbound connections it can't win, and without inbound connections no node could find it.
    pub fn check_direction(
        &mut self,
        is_only_inbound: impl Fn(NodeId) -> bool,
        is_only_outbound: impl Fn(NodeId) -> bool,
    ) {
        let voters = self.voters.as_ref().map(|voters| voters.replicas());
        let holds_for_quorum = |holds: &dyn Fn(NodeId) -> bool, bug| {
            !self.config.planted.has(bug)
                && voters.as_ref().is_some_and(|voters| {
                    voters.nodes().filter(|node| holds(*node)).count() >= voters.quorum()
                })
        };
        self.handover.is_one_way =
            holds_for_quorum(&is_only_inbound, NodeBug::ElectWithoutOutbound)
                || holds_for_quorum(&is_only_outbound, NodeBug::ElectWithoutInbound);
    }

    /// Sets whether this node should leave the coordinator to other voters, and resigns if so.
    pub fn set_unfit(
        &mut self,
        cx: &mut Context<'_>,
        is_unfit: bool,
        out: &mut MetadataQuorumOutputs,
    ) {
        self.handover.is_unfit = is_unfit;
        if !is_unfit {
            self.handover.retry = Duration::ZERO;
        } else if self.is_hosting() && self.handover.not_before <= cx.now {
            self.handover.retry = match self.config.planted.has(NodeBug::ResignRarely) {
                true => LONGEST_RETRY,
                false => (2 * self.handover.retry).clamp(SHORTEST_RETRY, LONGEST_RETRY),
            };
            self.handover.not_before = cx.now + self.handover.retry;
            self.give_up(cx, "this node is sick", out);
        }
    }
}
