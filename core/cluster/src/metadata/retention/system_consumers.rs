//! Retention holds that belong to the nodes: system consumers, which only an admin can change.
//!
//! A system consumer is stored beside the consumers of applications, under a name that begins with
//! `SYSTEM_PREFIX`. They hold entities (`entities.rs`), request names (`names.rs`) and the archive. Release 0.1.1
//! registered [`ARCHIVE_HOLD`] as the ordinary consumer [`ARCHIVE_CONSUMER`], which leaves two rules:
//!
//! - A cluster that has claimed its archive under that legacy name keeps the hold there until its nodes claim the archive
//!   again. Requests always name [`ARCHIVE_HOLD`], and [`Edit::with_stored_name`] translates them.
//! - Listings show the hold as `archive`, as the manual calls it, unless an application uses that name.

use std::borrow::Cow;

use waltz_protocol::cluster::kafka::GROUP_PREFIX;
use waltz_protocol::cluster::{HoldsChange, NodeHoldName, OperatorRefusal};
use waltz_protocol::id::{ArchiveId, CreationId, LogId, Mark, PartitionId};
use waltz_protocol::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};

use crate::metadata::schema::MetadataEntries;
use crate::metadata::{Consumers, Directory, Edit};

/// A consumer of a partition, as clients and metrics see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedConsumer<'a> {
    pub name: Cow<'a, str>,
    /// The registered mark.
    pub applied: Mark,
    /// The log that `applied` refers to, if that is not the partition's current log.
    pub other_log: Option<CreationId>,
    /// How much of the current log the mark covers.
    pub consumed: Mark,
}

impl Directory {
    /// Lists a partition's consumers and Kafka groups by name. `archives` says whether this node writes the archive.
    pub fn listed_consumers(
        &self,
        partition: PartitionId,
        archives: bool,
    ) -> Vec<ListedConsumer<'_>> {
        let mut listed = self.registered_consumers(partition, archives);
        listed.extend(self.group_offsets(partition).filter_map(|(entry, offset)| {
            let lineage = self.lineage(partition)?;
            Some(ListedConsumer {
                name: format!("{GROUP_PREFIX}{}", entry.group).into(),
                applied: offset.mark,
                other_log: Some(offset.log).filter(|log| *log != lineage.log()),
                consumed: lineage.translated(offset.log, offset.mark),
            })
        }));
        listed.sort_by(|one, other| one.name.cmp(&other.name));
        listed
    }

    fn registered_consumers(
        &self,
        partition: PartitionId,
        archives: bool,
    ) -> Vec<ListedConsumer<'_>> {
        let holds = self.terms();
        let registered = self.consumers(partition).into_iter().flat_map(Consumers::iter);
        let mut listed: Vec<_> = registered
            .zip(self.consumed(partition))
            .map(|((name, applied), (_, consumed))| {
                // After a fork, the archiver resumes where the two logs diverge.
                if archives && name == holds.archive_hold() {
                    return ListedConsumer {
                        name: name.into(),
                        applied: consumed,
                        other_log: None,
                        consumed,
                    };
                }
                let other_log = self.other_log(partition, name);
                ListedConsumer { name: name.into(), applied, other_log, consumed }
            })
            .collect();
        if holds.archive_hold() != ARCHIVE_HOLD || holds.is_exempt(partition.log()) {
            return listed;
        }
        let claims = holds.archives(partition.log());
        let is_claimed = claims.contains_key(ARCHIVE_HOLD);
        let has_ordinary = listed.iter().any(|one| one.name == ARCHIVE_CONSUMER);
        match listed.iter_mut().find(|one| one.name == ARCHIVE_HOLD) {
            Some(hold) if !has_ordinary && !claims.contains_key(ARCHIVE_CONSUMER) => {
                hold.name = ARCHIVE_CONSUMER.into();
            }
            // Without this row, the ordinary consumer would be mistaken for the hold. Nor would anything show that
            // the node is configured with an archive that it has not been able to claim.
            None if (if is_claimed { has_ordinary } else { archives }) => {
                let applied = Mark::NONE;
                let consumed = Mark::NONE;
                listed.push(ListedConsumer {
                    name: ARCHIVE_HOLD.into(),
                    applied,
                    other_log: None,
                    consumed,
                });
            }
            _ => {}
        }
        listed
    }

    /// Whether the legacy name can only mean the archive's hold in this log: the hold exists, and no
    /// application or command uses the name.
    pub fn is_legacy_name_an_alias(&self, log: LogId) -> bool {
        let claims = self.terms().archives(log);
        let all = PartitionId::of(log, 0)..;
        let is_used = |name: &str| {
            let of_log = self.entries.consumers.range(all.clone());
            let mut of_log = of_log.take_while(|(partition, _)| partition.log() == log);
            claims.contains_key(name) || of_log.any(|(_, all)| all.applied(name).is_some())
        };
        !is_used(ARCHIVE_CONSUMER) && is_used(ARCHIVE_HOLD)
    }
}

/// Returns the edits that claim an archive for all logs under [`ARCHIVE_HOLD`].
///
/// Migrating from the legacy name takes two such requests. The first one records the claim, after which no
/// advance is written under the legacy name. The second one renames the marks, and drops the legacy claim last, so
/// an interrupted migration can be repeated.
pub(crate) fn claim(
    directory: &Directory,
    archive: ArchiveId,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    let holds = directory.terms();
    if holds.node_hold_name() == NodeHoldName::Migrating {
        let consumers = directory.entries.consumers.iter();
        let legacy = consumers.filter(|(_, all)| all.applied(ARCHIVE_CONSUMER).is_some());
        let partitions = legacy.map(|(partition, _)| *partition);
        return Ok(vec![
            partitions.clone().map(|partition| Edit::MoveHoldLog { partition }).collect(),
            partitions.map(|partition| Edit::MoveHold { partition }).collect(),
            vec![Edit::MoveHoldClaims],
        ]);
    }
    let consumer = holds.archive_hold();
    if let Some(&known) = holds.new_logs().get(consumer).filter(|known| **known != archive) {
        return Err(OperatorRefusal::OtherArchive { consumer: consumer.to_owned(), known });
    }
    let change = HoldsChange::ArchiveNewLogs { consumer: ARCHIVE_HOLD.to_owned(), archive };
    Ok(vec![vec![Edit::Terms(change)]])
}

impl Edit {
    /// Returns this edit with the name that the archive's hold is stored under now.
    ///
    /// The name is resolved for each attempt to write, so an advance that races with the migration never registers
    /// the legacy name again.
    pub(crate) fn with_stored_name(&self, entries: &MetadataEntries) -> Cow<'_, Self> {
        let stored = entries.terms.get(&()).map_or(ARCHIVE_HOLD, |holds| holds.archive_hold());
        let mut edit = Cow::Borrowed(self);
        if stored != ARCHIVE_HOLD
            && let Self::AdvanceConsumer { consumer, .. }
            | Self::SetConsumer { consumer, .. }
            | Self::RemoveConsumer { consumer, .. }
            | Self::ConsumerLog { consumer, .. } = edit.to_mut()
            && consumer == ARCHIVE_HOLD
        {
            stored.clone_into(consumer);
        }
        edit
    }
}
