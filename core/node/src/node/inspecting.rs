//! Builds the replies to inspection requests from admin tools: this node's view of the cluster metadata, its replicas,
//! its release, the voters and the nodes' health.

use waltz_cluster::placement::target_voters;
use waltz_protocol::access::Role;
use waltz_protocol::cluster::{Scope, Voters};
use waltz_protocol::id::{Member, NodeId, PartitionId, ReplicaSet};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{NodeInfo, NodeInspection, NodeRegistration, ReplicaInspection};
use waltz_replica::storage::Replica;

use super::Body;
use crate::measure::HealthMeasurements;

impl Body {
    /// The cluster metadata as this node knows it, and the replicas that it keeps.
    pub(super) fn inspection(&self) -> NodeInspection {
        let directory = self.agent.directory();
        let disk = self.storage.identity().filter(|_| self.config.roles.storage);
        let nodes = directory.known_nodes();
        NodeInspection {
            node: self.config.node,
            storage: disk.map(|disk| disk.storage),
            suspect: self.storage.is_suspect(),
            coordinator: self.agent.is_synced(),
            cluster: directory.cluster(),
            controller: self.controller(),
            nodes: nodes.into_iter().map(|node| self.registration(node)).collect(),
            regions: directory
                .regions()
                .map(|(partition, region)| (partition, region.to_owned()))
                .collect(),
            generations: directory.generations().collect(),
            replicas: self.partition_replicas().map(replica).collect(),
        }
    }

    /// Returns this node's release, and the current and next voters.
    pub(super) fn node_info(&self, now: Time, conn: ConnectionId) -> NodeInfo {
        let directory = self.agent.directory();
        let current = directory.council().map(Voters::replicas);
        let next = current.as_ref().filter(|_| self.may_move_record());
        let next =
            next.and_then(|current| target_voters(directory, current, &self.removed_keepers()));
        // A node that has started without a metadata quorum knows the voters only from its disk. If that disk is a new
        // one, the voter with the node's old disk is left out.
        let on_disk = self.quorum.seats().map(|voters| {
            let is_former =
                |one: &Member| self.is_here(one.node) && self.storage.identity() != Some(*one);
            ReplicaSet(voters.replicas().0.into_iter().filter(|one| !is_former(one)).collect())
        });
        let scope = self.links.scope(conn);
        let is_admin = self.links.rights(conn).may(Role::Admin);
        NodeInfo {
            health: self.health_in_scope(now, scope),
            stalled_clients: self.stalls_in_scope(now, scope, is_admin),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            keepers: current.or(on_disk).iter().flat_map(ReplicaSet::nodes).collect(),
            next_keepers: next.map(|next| next.nodes().collect()),
        }
    }

    /// [`Self::measure_health`] for a client, with only the lagging replicas of the partitions that it sees.
    fn health_in_scope(&self, now: Time, scope: Scope) -> HealthMeasurements {
        let mut health = self.measure_health(now);
        health.replica_lags.retain(|(partition, _, lag)| scope.has(*partition) && !lag.is_zero());
        for (partition, ..) in &mut health.replica_lags {
            *partition = scope.name(*partition);
        }
        health
    }

    fn partition_replicas(&self) -> impl Iterator<Item = (PartitionId, &Replica)> {
        self.storage.replicas().filter(|(partition, _)| *partition != PartitionId::RECORD)
    }

    /// Where the nodes coordinate themselves, only the one that does knows that it controls.
    fn controller(&self) -> Option<NodeId> {
        let elected = self.agent.directory().controller();
        elected.or_else(|| self.quorum.is_hosting().then_some(self.config.node))
    }

    fn registration(&self, node: NodeId) -> NodeRegistration {
        let directory = self.agent.directory();
        let live = directory.node(node).filter(|_| directory.is_up(node));
        let storage = directory.storage(node);
        NodeRegistration {
            node,
            address: directory.address(node).cloned(),
            live: live.is_some(),
            server: live.is_some_and(|record| record.server),
            storage: storage.map(|record| record.storage),
            used: storage.is_some_and(|record| record.used),
            locality: directory.locality(node).cloned().unwrap_or_default(),
            operations: directory.operations(node).cloned().unwrap_or_default(),
            preferred: live.map(|record| record.preferred.clone()).unwrap_or_default(),
        }
    }
}

fn replica((partition, replica): (PartitionId, &Replica)) -> ReplicaInspection {
    let summary = replica.summary();
    let set = replica.summary().set();
    ReplicaInspection {
        partition,
        creation: replica.creation(),
        promise: replica.promise(),
        normal: replica.normal().filter(|normal| normal.emptied_at().is_none()),
        start: summary.start,
        last: replica.last(),
        low_water: replica.low_water(),
        version: set.version,
        members: set.replicas.clone(),
        damaged: replica.damaged_records(),
    }
}
