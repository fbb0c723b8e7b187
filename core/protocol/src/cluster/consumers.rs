//! The names of registered consumers, and their limits. System consumers belong to the nodes, and only an admin can
//! change them.

use crate::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};

/// The most consumers that applications can register in a partition. System consumers are counted separately.
pub const MAX_CONSUMERS: usize = 64;

/// The longest name of a consumer, in bytes.
pub const MAX_CONSUMER_NAME: usize = 64;

/// The prefix of the names of system consumers.
pub const SYSTEM_PREFIX: &str = "__waltz.";

/// The name of the system consumer that keeps the histories of entities from being trimmed.
pub const ENTITY_HOLD: &str = "__waltz.entities";

/// Whether a consumer with this name belongs to the nodes.
pub fn is_system_consumer(name: &str) -> bool {
    name.starts_with(SYSTEM_PREFIX)
}

/// Finds the archive's hold among the consumers that an archiving node lists for one partition.
pub fn listed_archive_hold<T>(consumers: &[(String, T)]) -> Option<&(String, T)> {
    let named = |wanted: &str| consumers.iter().find(|(name, _)| name == wanted);
    named(ARCHIVE_HOLD).or_else(|| named(ARCHIVE_CONSUMER))
}

/// Whether the namespace of a new name, that of applications or that of the system, has no place left.
pub fn is_full<'a>(known: impl Iterator<Item = &'a String>, new: &str) -> bool {
    known.filter(|name| is_system_consumer(name) == is_system_consumer(new)).count()
        >= MAX_CONSUMERS
}
