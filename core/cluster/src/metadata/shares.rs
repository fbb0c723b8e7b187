//! Divides what applications can use of the cluster metadata among logs.
//!
//! The metadata and the queue of edits are bounded, and writers can add to both by registering consumers. These
//! limits keep one log from using up what other logs or the nodes need. System consumers don't count against them.

use waltz_protocol::cluster::{
    HoldsChange, OperatorRefusal, RetentionHolds, has_reserved_room, is_system_consumer,
};
use waltz_protocol::id::{LogId, PartitionId};

use super::schema::MetadataEntries;
use crate::metadata::Edit;

/// The bytes of metadata for the consumers of applications, divided equally among all partitions.
const CONSUMER_BYTES: usize = 3 << 20;
/// The bytes of metadata for the archives that commands register for single logs, divided equally among all logs.
const ARCHIVE_BYTES: usize = 32 << 10;
/// The most bytes that are stored with a name: its length, and a mark or an id.
const ENTRY_BYTES: usize = 12;
/// The most entries of removed consumers that a partition keeps. With more, its value could outgrow the coordinator's limit.
const MOST_ORPHANS: usize = 256;

impl Edit {
    /// Returns the log on whose behalf this edit waits, if a writer of that log could have asked for it.
    pub(crate) fn tenant(&self) -> Option<LogId> {
        let (log, consumer) = match self {
            Self::AdvanceConsumer { partition, consumer, .. }
            | Self::SetConsumer { partition, consumer, .. }
            | Self::RemoveConsumer { partition, consumer }
            | Self::MoveConsumer { partition, consumer, .. }
            | Self::ConsumerLog { partition, consumer, .. } => (partition.log(), consumer),
            Self::Terms(
                HoldsChange::Archive { log, consumer, .. }
                | HoldsChange::RemoveArchive { log, consumer, .. },
            ) => (*log, consumer),
            Self::Group { log, .. } => return Some(*log),
            _ => return None,
        };
        (!is_system_consumer(consumer)).then_some(log)
    }

    /// Checks that a name which this edit registers fits its share. `key` holds the edited key before the edit, and
    /// `all` is the whole metadata.
    pub(crate) fn check_share(
        &self,
        key: &MetadataEntries,
        all: &MetadataEntries,
    ) -> Result<(), OperatorRefusal> {
        match self {
            _ if self.tenant().is_none() => Ok(()),
            Self::Group { log, change } => {
                all.check_group_share(&change.apply(*log, key.groups.get(&change.key()).cloned())?)
            }
            Self::AdvanceConsumer { partition, consumer, .. }
            | Self::SetConsumer { partition, consumer, .. } => {
                let known = key.consumers.get(partition).into_iter().flat_map(|all| all.iter());
                let share = CONSUMER_BYTES / all.partitions.len().max(1);
                let share = if has_reserved_room(consumer) { share + share / 8 } else { share };
                // Each name is stored twice: with its mark, and with the log that the mark refers to.
                check(
                    consumer,
                    known.map(|(name, _)| name),
                    share / 2,
                    "consumers of this partition",
                )
            }
            Self::Terms(HoldsChange::Archive { log, consumer, .. }) => {
                let none = RetentionHolds::default();
                let holds = key.terms.get(&()).unwrap_or(&none);
                let is_of_admin = |name: &str| holds.new_logs().contains_key(name);
                if is_of_admin(consumer) {
                    return Ok(());
                }
                let known = holds.of(*log).into_iter().flat_map(|holds| holds.archives.keys());
                let known = known.map(String::as_str).filter(|name| !is_of_admin(name));
                let logs = 1 + all.logs.get(&()).map_or(0, |logs| logs.iter().count());
                check(consumer, known, ARCHIVE_BYTES / logs, "archives of this log")
            }
            _ => Ok(()),
        }
    }
}

fn check<'a>(
    new: &str,
    known: impl Iterator<Item = &'a str>,
    share: usize,
    subject: &str,
) -> Result<(), OperatorRefusal> {
    let mut bytes = new.len() + ENTRY_BYTES;
    for name in known.filter(|name| !is_system_consumer(name)) {
        if name == new {
            return Ok(());
        }
        bytes += name.len() + ENTRY_BYTES;
    }
    if bytes <= share {
        return Ok(());
    }
    let reason = format!(
        "the {subject} would take {bytes} bytes of the cluster metadata, and their share is {share}: \
         remove one, or use shorter names"
    );
    Err(OperatorRefusal::Refused { reason })
}

impl MetadataEntries {
    /// Drops the logs of consumers that are no longer registered in `all`, once there are many of them.
    /// A client that disconnects in the middle of a removal leaves such an entry behind.
    pub(crate) fn drop_orphaned_logs(&mut self, partition: PartitionId, all: &MetadataEntries) {
        let (Some(logs), Some(consumers)) =
            (self.consumer_logs.get_mut(&partition), all.consumers.get(&partition))
        else {
            return;
        };
        let registered = consumers.iter().count();
        if logs.len() > registered + registered.min(MOST_ORPHANS) + 1 {
            logs.retain(|name, _| consumers.applied(name).is_some());
        }
    }
}
