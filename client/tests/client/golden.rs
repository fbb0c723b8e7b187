//! Pins the stored names of the holds for request names. Add values, and never change one.

use std::time::Duration;

use waltz_core::cluster::{name_hold, name_window};

/// The cluster metadata and backups store these names.
#[test]
fn the_consumer_for_request_names_keeps_its_format() {
    for (consumer, milliseconds) in [
        ("__waltz.names.1s", 1000),
        ("__waltz.names.2s500ms", 2500),
        ("__waltz.names.1h30m", 5_400_000),
        ("__waltz.names.7d", 604_800_000),
        ("__waltz.names.36525d", 3_155_760_000_000),
    ] {
        let window = Duration::from_millis(milliseconds);
        assert_eq!(name_window(consumer), Some(window));
        assert_eq!(name_hold(window), consumer);
    }
}
