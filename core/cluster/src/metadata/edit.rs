//! Edits of the cluster metadata. An edit is a read-modify-write of one key, applied to the key's value at the time of
//! the write.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_protocol::cluster::kafka::{FencingToken, GroupChange, GroupKey};
use waltz_protocol::cluster::{
    Cluster, HoldsChange, Log, LogChange, Logs, Operations, OperatorRefusal, PartitionMeta, Rename,
    RetentionHolds, Target,
};
use waltz_protocol::id::{
    ArchiveId, CreationId, LogId, Mark, NodeId, PartitionId, ReplicaSet, SetVersion,
};
use waltz_protocol::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};
use waltz_protocol::log::lineage::{Descent, ForkPoint, Lineage};
use waltz_protocol::version::Version;

use crate::metadata::schema::MetadataEntries;
use crate::metadata::{MetadataEntry, Name};

/// A change of one key that the coordinator keeps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// A newer replica set is committed: whom to ask first from now on. An older one, or one of
    /// another creation, changes nothing.
    Committed {
        partition: PartitionId,
        creation: CreationId,
        version: SetVersion,
        replicas: ReplicaSet,
    },
    /// An operator wants other replicas.
    Target {
        partition: PartitionId,
        /// What is wanted.
        target: Target,
    },
    /// A consumer has applied the log up to here.
    AdvanceConsumer {
        partition: PartitionId,
        consumer: String,
        /// The mark up to which the consumer has applied the log.
        mark: Mark,
    },
    /// A consumer is gone.
    RemoveConsumer { partition: PartitionId, consumer: String },
    /// A cluster is made, or given back to a coordinator that lost it.
    CreateCluster(Cluster),
    /// The cluster is to have more partitions.
    AddPartitions {
        /// How many in all.
        partitions: u32,
    },
    /// An operator wants something of a node.
    Operate {
        node: NodeId,
        /// What.
        operation: Operation,
    },
    /// Where an operator wants a partition served.
    Region {
        partition: PartitionId,
        /// The region; `None`: any.
        region: Option<String>,
    },
    /// How busy partitions are, instead of what was known; nothing: nobody knows.
    Loads(BTreeMap<PartitionId, u32>),
    /// Deletes a permanent metadata entry.
    Delete(Name),
    /// Restores a lost metadata entry, unless the current value is newer.
    Restore(MetadataEntry),
    /// A consumer has applied the log up to here, and is set back if it is there.
    SetConsumer {
        partition: PartitionId,
        consumer: String,
        /// The mark up to which the consumer has applied the log.
        mark: Mark,
        /// Where it is to be set back from, if it is.
        back_from: Option<Mark>,
    },
    /// A log is made.
    CreateLog(Log),
    /// A log is changed.
    AlterLog {
        name: String,
        /// The change.
        change: LogChange,
    },
    /// A log is deleted.
    DeleteLog {
        name: String,
        /// Its number.
        id: LogId,
    },
    /// A coordinator that lost everything gets the logs back.
    RestoreLogs(Logs),
    /// The metadata lacks logs that disks remember.
    RecallLogs(Logs),
    /// Changes the retention holds.
    Terms(HoldsChange),
    /// Which log a consumer follows.
    ConsumerLog {
        partition: PartitionId,
        consumer: String,
        /// The log; `None`: the consumer is gone.
        log: Option<CreationId>,
    },
    /// A partition's log has forked.
    Fork {
        partition: PartitionId,
        /// Where.
        point: ForkPoint,
    },
    /// The cluster is copied from an archive.
    Source(ArchiveId),
    /// A log is made under the number of its original.
    CopyLog { id: LogId, log: Log },
    /// A partition is copied from this log. Once it is to begin after some mark, that stays.
    Descend { partition: PartitionId, original: Lineage, start: Mark },
    /// The copy of a partition ends here.
    Copied { partition: PartitionId, end: Mark },
    /// An edit of a restore. Each attempt to write it is refused once the copy has begun to end.
    WhileCopying(Box<Edit>),
    /// Writes a key again with the value that it has, so that every compare-and-set still in flight fails.
    Fence(Name),
    /// The mark of the archive's hold moves from its legacy name to the system name.
    MoveHold { partition: PartitionId },
    /// The log that this mark refers to moves in the same way.
    MoveHoldLog { partition: PartitionId },
    /// The claims of the archive move in the same way.
    MoveHoldClaims,
    /// A staging log is created.
    StageLog(Log),
    /// Renames that an unsafe recovery has lost are made again.
    RepeatRenames(Vec<Rename>),
    /// Appends are stopped, or admitted again.
    Seal(bool),
    /// A group coordinator writes a group's offsets in the topic that is this log.
    Group { log: LogId, change: GroupChange },
    /// Deletes a group's entry, unless it was written after `token`.
    EvictGroup { key: GroupKey, token: FencingToken },
    /// An admin changes a group's offsets, whatever the last token is. This fences the group's coordinator.
    ResetGroup { log: LogId, change: GroupChange },
    /// Moves a consumer in either direction, if it is still registered.
    MoveConsumer { partition: PartitionId, consumer: String, mark: Mark },
    /// Moves a consumer, if it is still registered and at `from`.
    SwapConsumerMark { partition: PartitionId, consumer: String, from: Mark, to: Mark },
    /// Raises the oldest protocol version that nodes accept. It never decreases.
    RaiseProtocol(Version),
}

/// An operator's setting of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Whether it is drained as a server.
    DrainServer(bool),
    /// Whether it is drained as a storage.
    DrainStorage(bool),
    /// Partitions it is to be preferred for.
    Prefer(Vec<PartitionId>),
    /// Partitions it is no longer to be preferred for.
    Unprefer(Vec<PartitionId>),
}

impl Edit {
    /// Returns the name of what it changes.
    pub(crate) fn name(&self) -> Name {
        match self {
            Self::Committed { partition, .. } => Name::Partition(*partition),
            Self::Target { partition, .. } => Name::Target(*partition),
            Self::AdvanceConsumer { partition, .. }
            | Self::RemoveConsumer { partition, .. }
            | Self::MoveHold { partition }
            | Self::MoveConsumer { partition, .. }
            | Self::SwapConsumerMark { partition, .. }
            | Self::SetConsumer { partition, .. } => Name::Consumers(*partition),
            Self::ConsumerLog { partition, .. } | Self::MoveHoldLog { partition } => {
                Name::ConsumerLogs(*partition)
            }
            Self::CreateCluster(_) | Self::AddPartitions { .. } => Name::Cluster,
            Self::Operate { node, .. } => Name::Operations(*node),
            Self::Region { partition, .. } => Name::Region(*partition),
            Self::Loads(_) => Name::Loads,
            Self::Source(_) => Name::Source,
            Self::Seal(_) => Name::Sealed,
            Self::RaiseProtocol(_) => Name::Protocol,
            Self::Group { change, .. } | Self::ResetGroup { change, .. } => {
                Name::Group(change.key())
            }
            Self::EvictGroup { key, .. } => Name::Group(*key),
            Self::Descend { partition, .. } | Self::Copied { partition, .. } => {
                Name::Descent(*partition)
            }
            Self::CreateLog(_)
            | Self::CopyLog { .. }
            | Self::StageLog(_)
            | Self::RepeatRenames(_)
            | Self::AlterLog { .. }
            | Self::DeleteLog { .. }
            | Self::RestoreLogs(_)
            | Self::RecallLogs(_) => Name::Logs,
            Self::Terms(_) | Self::Fork { .. } | Self::MoveHoldClaims => Name::Terms,
            Self::Delete(name) | Self::Fence(name) => *name,
            Self::WhileCopying(edit) => edit.name(),
            Self::Restore(entry) => entry.name(),
        }
    }

    /// Whether it only reports the progress of a registered consumer. Such an edit needs no room, and changes nothing
    /// if it is refused.
    pub(crate) fn is_progress(&self, entries: &MetadataEntries) -> bool {
        match self {
            Self::AdvanceConsumer { partition, consumer, .. }
            | Self::SetConsumer { partition, consumer, .. } => {
                entries.consumers.get(partition).is_some_and(|all| all.applied(consumer).is_some())
            }
            Self::ConsumerLog { .. } => true,
            _ => false,
        }
    }

    /// Makes it.
    ///
    /// # Errors
    /// When it can't be made; what it would have changed may be left as anything.
    pub(crate) fn apply(&self, entries: &mut MetadataEntries) -> Result<(), OperatorRefusal> {
        match self {
            Self::Committed { partition, creation, version, replicas } => {
                let known = entries.partitions.get_mut(partition);
                let older = |meta: &&mut PartitionMeta| {
                    meta.creation == *creation && meta.version < *version
                };
                if let Some(meta) = known.filter(older) {
                    meta.version = *version;
                    meta.replicas = replicas.clone();
                }
            }
            Self::Target { partition, target } => {
                entries.targets.insert(*partition, target.clone());
            }
            Self::AdvanceConsumer { partition, consumer, mark } => {
                entries.consumers.entry(*partition).or_default().advance(consumer, *mark)?;
            }
            Self::SetConsumer { partition, consumer, mark, back_from } => {
                let consumers = entries.consumers.entry(*partition).or_default();
                consumers.set(consumer, *mark, *back_from)?;
            }
            Self::RemoveConsumer { partition, consumer } => {
                entries.consumers.entry(*partition).or_default().remove(consumer)?;
            }
            Self::ConsumerLog { partition, consumer, log } => {
                let logs = entries.consumer_logs.entry(*partition).or_default();
                match log {
                    Some(log) => logs.insert(consumer.clone(), *log),
                    None => logs.remove(consumer),
                };
            }
            Self::MoveHold { partition } => {
                let consumers = entries.consumers.entry(*partition);
                consumers.and_modify(|all| all.rename(ARCHIVE_CONSUMER, ARCHIVE_HOLD));
            }
            Self::MoveHoldLog { partition } => {
                let logs = entries.consumer_logs.entry(*partition).or_default();
                if let Some(log) = logs.remove(ARCHIVE_CONSUMER) {
                    logs.entry(ARCHIVE_HOLD.to_owned()).or_insert(log);
                }
            }
            Self::MoveHoldClaims => entries.terms.entry(()).or_default().finish_hold_migration(),
            Self::CreateCluster(cluster) => {
                if let Some(Cluster { partitions, .. }) = entries.cluster.insert((), *cluster) {
                    return Err(OperatorRefusal::ClusterExists { partitions });
                }
            }
            Self::AddPartitions { partitions: count } => {
                let cluster = entries.cluster.get_mut(&()).ok_or(OperatorRefusal::NoCluster)?;
                let count = *count;
                let now = cluster.partitions;
                if count <= now {
                    return Err(OperatorRefusal::NotMorePartitions { count, now });
                }
                cluster.partitions = count;
            }
            Self::Operate { node, operation } => {
                operation.apply(entries.operations.entry(*node).or_default());
            }
            Self::Region { partition, region: Some(region) } => {
                entries.regions.insert(*partition, region.clone());
            }
            Self::Region { partition, region: None } => {
                entries.regions.remove(partition);
            }
            Self::Loads(loads) => {
                entries.loads.insert((), loads.clone());
            }
            Self::CreateLog(log) => {
                entries.logs.entry(()).or_default().create(log.clone())?;
            }
            Self::AlterLog { name, change } => {
                entries.logs.entry(()).or_default().alter(name, change)?;
            }
            Self::DeleteLog { name, id } => {
                entries.logs.entry(()).or_default().delete(name, *id)?
            }
            Self::RestoreLogs(logs) => {
                entries.logs.insert((), logs.clone());
            }
            Self::RecallLogs(remembered) => entries.logs.entry(()).or_default().recall(remembered),
            Self::Terms(change) => entries.terms.entry(()).or_default().change(change)?,
            Self::Fork { partition, point } => {
                entries.terms.entry(()).or_default().fork(*partition, *point);
            }
            Self::Source(archive) => {
                if let Some(other) = entries.source.insert((), *archive).filter(|it| it != archive)
                {
                    let reason = format!("the cluster is a copy of archive {other}");
                    return Err(OperatorRefusal::Refused { reason });
                }
            }
            Self::CopyLog { id, log } => {
                entries.logs.entry(()).or_default().create_as(*id, log.clone())?;
            }
            Self::Descend { partition, original, start } => {
                let known = entries.descents.get(partition);
                let begun = known.map(|known| known.start).filter(|start| *start > Mark::NONE);
                let end = known.filter(|known| known.original == *original).and_then(|it| it.end);
                let original = original.clone();
                let start = begun.unwrap_or(*start);
                let descent = Descent { original, start, end };
                entries.descents.insert(*partition, descent);
            }
            Self::Copied { partition, end } => {
                entries.descents.entry(*partition).and_modify(|descent| descent.end = Some(*end));
            }
            Self::WhileCopying(edit) => edit.apply(entries)?,
            Self::Fence(_) => {}
            Self::RaiseProtocol(version) => {
                let recorded = entries.protocol.entry(()).or_insert(*version);
                *recorded = (*recorded).max(*version);
            }
            Self::Group { log, change } => {
                let changed = change.apply(*log, entries.groups.remove(&change.key()))?;
                entries.groups.insert(change.key(), changed);
            }
            Self::EvictGroup { key, token } => {
                entries.groups.retain(|other, entry| other != key || entry.token != *token)
            }
            Self::ResetGroup { log, change } => {
                let changed = change.force(*log, entries.groups.remove(&change.key()))?;
                entries.groups.insert(change.key(), changed);
            }
            Self::MoveConsumer { partition, consumer, mark } => {
                if let Some(consumers) = entries.consumers.get_mut(partition)
                    && let Some(applied) = consumers.applied(consumer)
                {
                    consumers.set(consumer, *mark, Some(applied))?;
                }
            }
            Self::SwapConsumerMark { partition, consumer, from, to } => {
                if let Some(consumers) = entries.consumers.get_mut(partition)
                    && consumers.applied(consumer) == Some(*from)
                {
                    consumers.set(consumer, *to, Some(*from))?;
                }
            }
            Self::StageLog(log) => {
                entries.logs.entry(()).or_default().stage(log.clone())?;
            }
            Self::RepeatRenames(renames) => entries.logs.entry(()).or_default().rename_all(renames),
            Self::Seal(is_sealed) => entries.put(MetadataEntry::Sealed(*is_sealed)),
            Self::Delete(name) => entries.remove(*name),
            Self::Restore(restored) if entries.is_newer_than(restored) => {}
            Self::Restore(restored) => entries.put(restored.clone()),
        }
        // What says nothing is not recorded.
        entries.consumer_logs.retain(|_, logs| !logs.is_empty());
        entries.operations.retain(|_, operations| *operations != Operations::default());
        entries.loads.retain(|(), loads| !loads.is_empty());
        entries.logs.retain(|(), logs| *logs != Logs::default());
        entries.terms.retain(|(), holds| *holds != RetentionHolds::default());
        Ok(())
    }
}

impl Operation {
    fn apply(&self, operations: &mut Operations) {
        match self {
            Self::DrainServer(drained) => operations.server_drained = *drained,
            Self::DrainStorage(drained) => operations.storage_drained = *drained,
            Self::Prefer(partitions) => operations.preferred.extend(partitions),
            Self::Unprefer(partitions) => {
                operations.preferred.retain(|partition| !partitions.contains(partition));
            }
        }
    }
}

impl MetadataEntries {
    /// Whether a copy of an archive has ended or is ending. The end of the first partition is recorded before the
    /// cluster takes appends, and stays.
    pub(crate) fn has_copy_end(&self) -> bool {
        self.descents.get(&PartitionId(0)).is_some_and(|descent| descent.end.is_some())
    }

    /// Whether a restore may change the cluster.
    pub(crate) fn is_copying(&self) -> bool {
        self.source.contains_key(&()) && !self.has_copy_end()
    }

    /// Whether what is recorded is newer than a metadata entry that is to be restored.
    fn is_newer_than(&self, entry: &MetadataEntry) -> bool {
        match entry {
            MetadataEntry::Partition(partition, then) => self
                .partitions
                .get(partition)
                .is_some_and(|now| now.creation == then.creation && now.version > then.version),
            MetadataEntry::Assignment(partition, then) => {
                let now = self.assignments.get(partition);
                now.is_some_and(|now| now.generation > then.generation)
            }
            MetadataEntry::Epoch(partition, then) => self.epochs.get(partition) > Some(then),
            MetadataEntry::Survived(then) => self.survived.get(&()) > Some(then),
            _ => false,
        }
    }
}
