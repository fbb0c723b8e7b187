//! Failover without waiting for the coordinator. When a server fails, the agent immediately claims the partitions for
//! which its node is the failover candidate, and writes the claims to the cluster metadata as soon as it can.
//!
//! A claim applies until the metadata has an assignment that is at least as new. Its generation is the recorded one
//! plus 1, and clients are told of it. So a server that was fenced while the metadata still names it reassigns the
//! partition to itself with the recorded generation plus 2.

use std::collections::BTreeSet;

use waltz_protocol::id::{Generation, NodeId, PartitionId, SessionId};
use waltz_protocol::time::Time;

use super::epochs::GivingWay;
use super::{AT_ONCE, Agent};
use crate::metadata::directory::{Claim, Lost};
use crate::metadata::edit_queue::Write;
use crate::metadata::{Assignment, Directory, MetadataEntry, Name};
use crate::placement::failover::failover_candidates;
use crate::planted::ClusterBug;

impl Agent {
    /// Notes a node's failure. Unless it was already known, returns whether the node's partitions need a failover.
    pub fn on_lost(&mut self, node: NodeId) -> Option<bool> {
        let directory = &self.mirror.directory;
        let is_served = |one| directory.assignment(one).is_some_and(|(server, _)| server == node);
        let serves = directory.partitions().any(|(one, _)| is_served(one));
        let is_known = directory.lost.contains_key(&node);
        if is_known || !serves && !directory.is_live(node) {
            return None;
        }
        let lease = self.mirror.holder(node);
        self.mirror.directory.lost.insert(node, Lost { lease });
        self.is_plan_stale = true;
        self.is_stirred = true;
        Some(serves)
    }

    /// A node answers. Whether it was taken for lost.
    pub fn on_found(&mut self, node: NodeId) -> bool {
        let was_lost = self.mirror.directory.lost.remove(&node).is_some();
        self.is_plan_stale |= was_lost;
        self.is_stirred |= was_lost;
        was_lost
    }

    /// Claims the partitions for which this node is the failover candidate. Returns them with their failed servers.
    pub fn inherit(&mut self) -> Vec<(PartitionId, NodeId)> {
        let directory = &self.mirror.directory;
        if directory.lost.is_empty() || self.namesake().is_some() {
            return Vec::new();
        }
        let server = self.config.node;
        let ours = failover_candidates(directory).into_iter().filter(|(partition, candidate)| {
            *candidate == server
                && !self.yielded.contains(partition)
                && self.mirror.is_readable(Name::Assignment(*partition))
        });
        let taken = ours.filter_map(|(partition, _)| {
            let (former, generation) = directory.assignment(partition)?;
            let generation = Generation(generation.0.checked_add(1)?);
            Some((partition, former, Assignment { server, generation }))
        });
        let taken: Vec<_> = taken.collect();
        let Directory { claims, lost, .. } = &mut self.mirror.directory;
        for &(partition, node, assignment) in &taken {
            let former = lost.get(&node).and_then(|lost| Some((node, lost.lease?)));
            claims.insert(partition, Claim { assignment, is_open: false, former });
        }
        self.is_stirred |= !taken.is_empty();
        taken.into_iter().map(|(partition, former, _)| (partition, former)).collect()
    }

    /// A partition that this node serves has a session. Whether others should hear of that.
    pub fn on_serving(&mut self, partition: PartitionId) -> bool {
        let claim = self.mirror.directory.claims.get_mut(&partition);
        claim.is_some_and(|claim| !std::mem::replace(&mut claim.is_open, true))
    }

    /// A session of this node was ended by another server's. Whether the partition is given up.
    pub fn on_overtaken(&mut self, now: Time, partition: PartitionId, by: SessionId) -> bool {
        self.meet(partition, Some(by.epoch));
        let directory = &mut self.mirror.directory;
        if !directory.lost.contains_key(&by.server) && directory.claims.remove(&partition).is_some()
        {
            self.yielded.insert(partition);
            self.is_plan_stale = true;
            // An epoch that is recorded says that its takeover is, too.
            self.untold.remove(&partition);
            return true;
        }
        self.gives_way(now, partition, Some(by));
        false
    }

    /// Handles a change of a partition's assignment in the metadata.
    pub(super) fn on_recorded(&mut self, partition: PartitionId) {
        self.yielded.remove(&partition);
        if let Some(GivingWay { to, .. }) = self.renewals.remove(&partition) {
            self.passed.insert(partition, to);
        }
        let directory = &mut self.mirror.directory;
        let recorded =
            directory.entries.assignments.get(&partition).map(|recorded| recorded.generation);
        let is_newer = |claim: &Claim| recorded < Some(claim.assignment.generation);
        if !directory.claims.get(&partition).is_some_and(is_newer)
            && !self.planted.has(ClusterBug::KeepTakeover)
        {
            directory.claims.remove(&partition);
        }
    }

    /// Handles a full snapshot of the metadata, in which anything may have changed.
    pub(super) fn on_all_recorded(&mut self, former: &Directory) {
        let Directory { claims, lost, .. } = &self.mirror.directory;
        let replaced = claims.values().filter_map(|claim| Some(claim.former?.0));
        let failed: BTreeSet<_> = lost.keys().copied().chain(replaced).collect();
        failed.into_iter().for_each(|node| self.on_node_recorded(node));
        let partitions: Vec<_> = self.mirror.directory.entries.partitions.keys().copied().collect();
        for partition in partitions {
            let recorded = self.mirror.directory.entries.assignments.get(&partition);
            if recorded != former.entries.assignments.get(&partition) {
                self.on_recorded(partition);
            }
        }
    }

    /// Handles a change of a node's registration in the metadata.
    pub(super) fn on_node_recorded(&mut self, node: NodeId) {
        let holder = self.mirror.holder(node);
        for claim in self.mirror.directory.claims.values_mut() {
            claim.former.take_if(|(former, lease)| *former == node && holder != Some(*lease));
        }
        let Some(lost) = self.mirror.directory.lost.get_mut(&node) else { return };
        match holder {
            None => lost.lease = None,
            holder if holder == lost.lease => {}
            // It has registered since then.
            Some(_) => {
                self.mirror.directory.lost.remove(&node);
            }
        }
    }

    /// Returns the metadata writes for claims, session epochs and failed nodes.
    pub(super) fn wanted_takeovers(&self) -> Vec<Write> {
        let directory = &self.mirror.directory;
        let claimed =
            directory.claims.iter().map(|(partition, claim)| (*partition, claim.assignment));
        // A node that others have declared failed is named only by stale metadata, so it reclaims nothing.
        let is_live = self.mirror.holder(self.config.node) == Some(self.lease)
            || self.planted.has(ClusterBug::ReclaimWhileFailed);
        let renews = is_live && !self.planted.has(ClusterBug::GiveWayForEver);
        let renewed = self.renewals.iter().filter(|(_, one)| one.until.is_none() && renews);
        let renewed = renewed.filter_map(|(partition, _)| {
            let Assignment { server, generation } =
                *directory.entries.assignments.get(partition)?;
            let generation = Generation(generation.0.checked_add(2)?);
            (server == self.config.node).then_some((*partition, Assignment { server, generation }))
        });
        let assignments = claimed.chain(renewed);
        let assignments =
            assignments.map(|(partition, one)| MetadataEntry::Assignment(partition, one));
        let epochs =
            self.untold.iter().map(|(partition, epoch)| MetadataEntry::Epoch(*partition, *epoch));
        let entries = assignments.chain(epochs).map(Write::Set);
        let lost = directory.lost.iter().filter_map(|(node, lost)| Some((*node, lost.lease?)));
        // A replaced server loses its registration even if it answers again, because that begins its probation.
        let replaced = directory.claims.values().filter_map(|claim| claim.former);
        let replaced = replaced.filter(|_| !self.planted.has(ClusterBug::ReturnWithoutProbation));
        let gone: BTreeSet<_> = lost.chain(replaced).collect();
        let gone = gone.into_iter().flat_map(|(node, lease)| {
            let controls = self.mirror.controller() == Some(lease);
            [Some(Name::Node(node)), controls.then_some(Name::Controller)]
        });
        let gone = gone.flatten().map(Write::Delete);
        let room = AT_ONCE.saturating_sub(self.in_flight.count());
        // A controller that saw a claim while the failed node is still registered would give the partition back.
        gone.chain(entries).filter(|write| !self.in_flight.has(write.name())).take(room).collect()
    }
}
