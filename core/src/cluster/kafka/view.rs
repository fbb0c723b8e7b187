//! The cluster metadata in Kafka's terms: brokers, topics and committed offsets.

use serde::{Deserialize, Serialize};

use super::offsets::name_hash;
use super::{CommittedOffset, GROUP_HOLD_PREFIX, GroupChange, GroupOffsets};
use crate::cluster::{DEFAULT_LOG, Directory, LogSettings, Scope};
use crate::id::{LogId, Mark, NodeId, PartitionId};
use crate::io::Address;
use crate::log::lineage::Lineage;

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

    fn has(self, name: &str) -> bool {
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

/// A node's answer to a [`KafkaQuestion`], from its cached metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KafkaView {
    /// Whether the node is in contact with the coordinator of the metadata.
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

impl Directory {
    pub(super) fn topic_name(&self, log: LogId) -> Option<&str> {
        self.log_name(Scope::Log(log))
    }

    pub(crate) fn topic_log(&self, topic: &str) -> Option<LogId> {
        match topic {
            DEFAULT_LOG => Some(LogId::DEFAULT),
            _ => self.logs().find(topic).map(|(log, _)| log),
        }
    }

    /// Returns the groups that have an offset in a partition.
    pub(crate) fn group_offsets(
        &self,
        partition: PartitionId,
    ) -> impl Iterator<Item = (&GroupOffsets, &CommittedOffset)> {
        let topic = self.topic_name(partition.log()).filter(|_| !self.facts.groups.is_empty());
        let groups = topic.into_iter().flat_map(|topic| self.facts.groups_of(topic));
        groups.filter_map(move |entry| Some((entry, entry.offsets.get(&partition.within_log().0)?)))
    }

    /// Returns how much of a partition's current log each group has consumed.
    pub(crate) fn group_marks(&self, partition: PartitionId) -> impl Iterator<Item = Mark> {
        self.group_offsets(partition).filter_map(move |(_, offset)| {
            Some(self.lineage(partition)?.translated(offset.log, offset.mark))
        })
    }

    /// Whether a write changes the offsets of a group that has a retention hold.
    pub(crate) fn moves_group_hold(&self, change: &GroupChange) -> bool {
        let (super::GroupAction::Set(offsets), Some(log)) =
            (&change.action, self.topic_log(&change.topic))
        else {
            return false;
        };
        let hold = format!("{GROUP_HOLD_PREFIX}{}", change.group);
        let mut all =
            offsets.iter().filter_map(|(number, _)| self.consumers(PartitionId::of(log, *number)));
        all.any(|consumers| consumers.applied(&hold).is_some())
    }

    /// Returns the topics and groups that a question selects.
    pub(crate) fn kafka_view(
        &self,
        KafkaQuestion { topics, groups }: KafkaQuestion,
        may_read: impl Fn(&str) -> bool,
    ) -> KafkaView {
        let mut view = KafkaView::default();
        let named = self.logs().iter().filter(|(_, log)| !log.is_staging());
        let named = named.map(|(id, log)| (id, log.name.as_str(), Some(&log.settings)));
        let all = [(LogId::DEFAULT, DEFAULT_LOG, None)].into_iter().chain(named);
        for (log, name, settings) in all.filter(|(_, name, _)| topics.has(name)) {
            if !may_read(name) {
                view.denied.push(name.to_owned());
                continue;
            }
            let partitions =
                (0..).map_while(|at| self.topic_partition(PartitionId::of(log, at), groups));
            let (name, settings) = (name.to_owned(), settings.cloned().unwrap_or_default());
            view.topics.push(Topic { name, log, settings, partitions: partitions.collect() });
        }
        let entries = self.facts.groups.values().take_while(|_| groups != Selection::Nothing);
        let selected = entries.filter(|one| topics.has(&one.topic) && groups.has(&one.group));
        view.groups = selected.filter(|one| may_read(&one.topic)).cloned().collect();
        view
    }

    fn topic_partition(&self, partition: PartitionId, groups: Selection) -> Option<TopicPartition> {
        let lineage = self.lineage(partition)?;
        let consumers = self.consumers(partition).into_iter().flat_map(|all| all.iter());
        let holds = consumers.filter_map(|(name, mark)| {
            let group = name.strip_prefix(GROUP_HOLD_PREFIX).filter(|group| groups.has(group))?;
            let log = self.other_log(partition, name).unwrap_or(lineage.log());
            Some((group.to_owned(), CommittedOffset { mark, log, metadata: String::new() }))
        });
        let server = self.assignment(partition).map(|(server, _)| server);
        Some(TopicPartition { server, holds: holds.collect(), lineage })
    }
}
