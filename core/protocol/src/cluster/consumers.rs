//! The names of registered consumers, and their limits. System consumers belong to the nodes, and only an admin can
//! change them.

use std::time::Duration;

use super::kafka::GROUP_PREFIX;
use crate::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};
use crate::text::duration::{format_duration, parse_duration};

/// The most consumers that applications can register in a partition. System consumers are counted separately.
///
/// A partition's consumers are one metadata value, which must fit 128 KiB with the longest names.
pub const MAX_CONSUMERS: usize = 1024;

/// The most system consumers of a partition, and the most archives of a log.
pub const MAX_HOLDS: usize = 64;

/// The longest name of a consumer, in bytes.
pub const MAX_CONSUMER_NAME: usize = 64;

/// The prefix of the names of system consumers.
pub const SYSTEM_PREFIX: &str = "__waltz.";

/// The name of the system consumer that keeps the histories of entities from being trimmed.
pub const ENTITY_HOLD: &str = "__waltz.entities";

/// The prefix of the system consumer that keeps request names for a window of time. The window follows it.
const NAME_HOLD_PREFIX: &str = "__waltz.names.";

/// The consumer that keeps erasures from being trimmed.
pub const ERASURE_CONSUMER: &str = "erasures";

/// The prefix of the consumers of rebuilds.
pub const REBUILD_CONSUMER_PREFIX: &str = "rebuild.";

/// The consumer that keeps partitions from being trimmed while a backup reads them. It is never restored.
pub const BACKUP_CONSUMER: &str = "backup-create";

/// Returns the name of the system consumer that keeps request names for `window`, such as `__waltz.names.1d`.
pub fn name_hold(window: Duration) -> String {
    format!("{NAME_HOLD_PREFIX}{}", format_duration(window))
}

/// Returns the window for request names, if this consumer is a [`name_hold`]. A window lasts from a second to a century.
pub fn name_window(consumer: &str) -> Option<Duration> {
    let window = parse_duration(consumer.strip_prefix(NAME_HOLD_PREFIX)?).ok()?;
    (1..=36_525 * 86_400).contains(&window.as_secs()).then_some(window)
}

/// Whether a consumer is a hold that is meant to stay behind the log's end, so that its lag is no problem.
pub fn lags_by_design(consumer: &str) -> bool {
    consumer == ENTITY_HOLD || name_window(consumer).is_some()
}

/// Whether a consumer belongs to a vault, a rebuild or a backup. These have room beyond [`MAX_CONSUMERS`].
pub fn has_reserved_room(consumer: &str) -> bool {
    [ERASURE_CONSUMER, BACKUP_CONSUMER].contains(&consumer)
        || consumer.starts_with(REBUILD_CONSUMER_PREFIX)
}

/// Whether a consumer with this name belongs to the nodes.
pub fn is_system_consumer(name: &str) -> bool {
    name.starts_with(SYSTEM_PREFIX)
}

/// Whether a consumer keeps data for others than its caller, who may not know what a change of it gives up.
pub fn is_system_hold(name: &str) -> bool {
    is_system_consumer(name) && !name.starts_with(GROUP_PREFIX)
}

/// Finds the archive's hold among the consumers that an archiving node lists for one partition.
pub fn listed_archive_hold<T>(consumers: &[(String, T)]) -> Option<&(String, T)> {
    let named = |wanted: &str| consumers.iter().find(|(name, _)| name == wanted);
    named(ARCHIVE_HOLD).or_else(|| named(ARCHIVE_CONSUMER))
}

/// Whether the namespace of a new name, that of applications or that of the system, has no place left.
pub fn is_full<'a>(known: impl Iterator<Item = &'a String>, new: &str) -> bool {
    in_namespace(known, new) >= consumer_limit(new)
}

/// Returns how many consumers its namespace may have, for a new name to be one of them.
pub fn consumer_limit(new: &str) -> usize {
    const RESERVED: usize = 32;
    if is_system_consumer(new) {
        MAX_HOLDS
    } else if has_reserved_room(new) {
        MAX_CONSUMERS + RESERVED
    } else {
        MAX_CONSUMERS
    }
}

/// Counts the known names in the namespace of a new name.
pub(super) fn in_namespace<'a>(known: impl Iterator<Item = &'a String>, new: &str) -> usize {
    known.filter(|name| is_system_consumer(name) == is_system_consumer(new)).count()
}
