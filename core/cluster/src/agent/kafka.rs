//! Registers a node's Kafka listener, and reports changes of committed offsets to the partitions' servers.

use waltz_protocol::cluster::kafka::{GroupKey, GroupOffsets};
use waltz_protocol::id::{NodeId, PartitionId};
use waltz_protocol::net::Address;

use super::{Agent, AgentEvent};
use crate::metadata::{MetadataEntry, Name};

impl Agent {
    /// Returns the live listeners. An entry under another lease than its node's is left from an earlier process.
    pub fn kafka_brokers(&self) -> Vec<(NodeId, Address)> {
        let live = self.directory().entries.brokers.iter().filter(|(node, _)| {
            self.directory().is_up(**node)
                && self.mirror.lease(Name::Broker(**node)) == self.mirror.holder(**node)
        });
        live.map(|(node, address)| (*node, address.clone())).collect()
    }

    pub(super) fn wanted_broker(&self) -> Option<MetadataEntry> {
        let node = self.config.node;
        let address = self.config.kafka.as_ref()?;
        let is_missing =
            self.registered && self.mirror.lease(Name::Broker(node)) != Some(self.lease);
        is_missing.then(|| MetadataEntry::Broker(node, address.clone()))
    }

    /// Tells servers whose lag to measure, after a group's entry has changed from `before`.
    pub(super) fn on_group_recorded(
        &self,
        key: GroupKey,
        before: &GroupOffsets,
        events: &mut Vec<AgentEvent>,
    ) {
        let Some(now) = self.directory().entries.groups.get(&key) else { return };
        let moved =
            now.offsets.iter().filter(|(at, offset)| before.offsets.get(at) != Some(offset));
        let partitions = moved.map(|(number, _)| PartitionId::of(now.log, *number));
        events.extend(partitions.map(|partition| AgentEvent::OrdersChanged { partition }));
    }
}
