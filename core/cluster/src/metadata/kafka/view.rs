//! Translates the cluster metadata into Kafka's terms: brokers, topics and committed offsets.

use waltz_protocol::cluster::kafka::{
    CommittedOffset, GROUP_HOLD_PREFIX, GroupAction, GroupChange, GroupOffsets, KafkaQuestion,
    KafkaView, Selection, Topic, TopicPartition,
};
use waltz_protocol::cluster::{DEFAULT_LOG, Scope};
use waltz_protocol::id::{LogId, Mark, PartitionId};

use crate::metadata::Directory;

impl Directory {
    pub fn topic_name(&self, log: LogId) -> Option<&str> {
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
        let topic = self.topic_name(partition.log()).filter(|_| !self.entries.groups.is_empty());
        let groups = topic.into_iter().flat_map(|topic| self.entries.groups_of(topic));
        groups.filter_map(move |entry| Some((entry, entry.offsets.get(&partition.within_log().0)?)))
    }

    /// Returns how much of a partition's current log each group has consumed.
    pub fn group_marks(&self, partition: PartitionId) -> impl Iterator<Item = Mark> {
        self.group_offsets(partition).filter_map(move |(_, offset)| {
            Some(self.lineage(partition)?.translated(offset.log, offset.mark))
        })
    }

    /// Whether a write changes the offsets of a group that has a retention hold.
    pub fn moves_group_hold(&self, change: &GroupChange) -> bool {
        let (GroupAction::Set(offsets), Some(log)) =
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
    pub fn kafka_view(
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
            let name = name.to_owned();
            let settings = settings.cloned().unwrap_or_default();
            view.topics.push(Topic { name, log, settings, partitions: partitions.collect() });
        }
        let entries = self.entries.groups.values().take_while(|_| groups != Selection::Nothing);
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
