//! The cluster metadata in Kafka's terms: brokers, topics and committed offsets.

use serde::{Deserialize, Serialize};

use super::offsets::name_hash;
use super::{CommittedOffset, GroupKey, GroupOffsets};
use crate::cluster::LogSettings;
use crate::id::{LogId, NodeId};
use crate::log::lineage::Lineage;
use crate::net::Address;

/// Selects topics or groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// Selects nothing.
    Nothing,
    /// Selects everything.
    All,
    /// Selects the names with this hash. The caller must compare the names in the answer.
    Hash(u32),
}

impl Selection {
    /// Selects this name, and rarely another one with it.
    pub fn named(name: &str) -> Self {
        Self::Hash(name_hash(name))
    }

    pub fn has(self, name: &str) -> bool {
        self == Self::All || self != Self::Nothing && self == Self::named(name)
    }
}

/// Says what a [`KafkaView`] is to contain besides the brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaQuestion {
    /// The topics.
    pub topics: Selection,
    /// The groups, with their offsets in those topics.
    pub groups: Selection,
}

impl KafkaQuestion {
    /// Returns the key of the offsets, if the question is about one group in one topic. A node answers such a question
    /// only after the coordinator has confirmed its copy of that key, so the read is linearizable.
    pub fn group_key(self) -> Option<GroupKey> {
        match (self.topics, self.groups) {
            (Selection::Hash(topic), Selection::Hash(group)) => {
                Some(GroupKey::of_hashes(topic, group))
            }
            _ => None,
        }
    }
}

/// A node's answer to a [`KafkaQuestion`], from its cached metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KafkaView {
    /// Whether the node is in contact with the coordinator of the metadata, and the coordinator has confirmed the
    /// [key](KafkaQuestion::group_key) that was asked for.
    pub is_current: bool,
    /// The live nodes with a Kafka listener, and their advertised addresses, ascending.
    pub brokers: Vec<(NodeId, Address)>,
    /// The selected topics that the client may read.
    pub topics: Vec<Topic>,
    /// The names of the selected topics that it may not read.
    pub denied: Vec<String>,
    /// The selected offsets that it may read, including those in topics that no longer exist.
    pub groups: Vec<GroupOffsets>,
}

/// A log as a Kafka topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// The log's name.
    pub name: String,
    /// The log's id.
    pub log: LogId,
    /// The log's own settings.
    pub settings: LogSettings,
    /// The partitions by number. Empty while the log is being created.
    pub partitions: Vec<TopicPartition>,
}

/// One partition of a [`Topic`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicPartition {
    /// The node that should serve it.
    pub server: Option<NodeId>,
    /// Its current and earlier identities.
    pub lineage: Lineage,
    /// The retention holds of the selected groups, by group name.
    pub holds: Vec<(String, CommittedOffset)>,
}
