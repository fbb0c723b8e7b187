//! The rules for creating a worker in a partition, and for changing its definition. The driver applies them before it
//! loads the partition into the machine.

use waltz_protocol::id::PartitionId;
use waltz_protocol::planted::Planted;

use crate::planted::WorkerBug;
use crate::queue::Queue;
use crate::queue::definitions::{Definition, Definitions, Relation, is_change_event};

/// What a process has to do about the definitions that it finds in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Opening {
    /// Load the partition. A process with an earlier definition changes nothing, so that a restart is no rollback.
    Ready,
    /// Append its own definition, and read the state again.
    Define,
    /// Append the stored definition again, which upgrades the worker from format 1, and read the state again. The machine
    /// runs only workers in format 2.
    Upgrade,
    /// Fail: it removes events or changes the key without a higher version.
    Conflicting,
}

impl Opening {
    pub fn of(own: &Definition, stored: &Definitions, planted: Planted) -> Self {
        match stored.relation_of(own) {
            Relation::Outdated if planted.has(WorkerBug::RevertDefinition) => Self::Define,
            Relation::Current | Relation::Outdated if stored.is_upgraded() => Self::Ready,
            Relation::Current | Relation::Outdated => Self::Upgrade,
            Relation::Newer => Self::Define,
            Relation::Conflicting => Self::Conflicting,
        }
    }
}

/// Returns the event names that a process is about to add without a higher version. Earlier transactions with these names
/// would never become jobs, so the process may add the names only if the log has no such transaction.
pub fn unconfirmed_events(own: &Definition, stored: &Definitions) -> Vec<String> {
    let current = stored.current();
    if stored.relation_of(own) != Relation::Newer || own.version > current.version {
        return Vec::new();
    }
    let events = own.selection.events.iter();
    events.filter(|it| !current.selection.has_event(it) && !is_change_event(it)).cloned().collect()
}

/// The definitions that `partition` takes over from the worker's state in another partition, its `sibling`.
///
/// A partition that was unavailable when the worker was created begins with the first definition, and gets the later
/// changes through [`Opening::Define`], as the other partitions did. If the changes applied from its beginning, its past
/// events of an added kind would become jobs. They do apply from the beginning in a partition that was added to the log
/// later, or that is run by other processes than the sibling.
pub fn inherited_definitions(
    partition: PartitionId,
    sibling: &Queue,
    mounts_sibling: bool,
    planted: Planted,
) -> Definitions {
    let has_missed_creation = partition.0 < sibling.head.partitions && mounts_sibling;
    match has_missed_creation && !planted.has(WorkerBug::BackdateDefinition) {
        true => sibling.definitions.without_changes(),
        false => sibling.definitions.for_new_partition(),
    }
}
