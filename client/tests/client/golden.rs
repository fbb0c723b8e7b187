//! Pins small formats that clients and nodes of different versions share. Add values, and never change one.

use std::time::Duration;

use waltz_client::PartitionId;
use waltz_core::cluster::{name_hold, name_window};
use waltz_core::id::ClientId;
use waltz_core::wire::Version;
use waltz_core::wire::attachment::{decode, encode};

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

/// A request for consumers names the partition whose consumers the coordinator has to confirm.
#[test]
fn an_attached_partition_keeps_its_format() {
    let golden: &[u8] = &[1, 172, 2, 186, 249, 178, 188, 4];
    assert_eq!(decode(golden), Some(PartitionId(300)));
    assert_eq!(encode(&PartitionId(300), Some(Version::NEWEST)), golden);
}

/// A flag says that retention will make request names fail, or that a client is connected.
#[test]
fn an_attached_flag_keeps_its_format() {
    let flags: [(bool, &[u8]); 2] =
        [(false, &[1, 0, 209, 166, 245, 147, 5]), (true, &[1, 1, 210, 160, 219, 128, 10])];
    for (flag, golden) in flags {
        assert_eq!(decode(golden), Some(flag));
        assert_eq!(encode(&flag, Some(Version::NEWEST)), golden);
    }
}

#[test]
fn the_question_whether_a_client_is_connected_keeps_its_format() {
    let client = ClientId(0x0123_4567_89ab_cdef);
    let golden: &[u8] = &[1, 239, 155, 175, 205, 248, 172, 209, 145, 1, 238, 184, 139, 199, 7];
    assert_eq!(decode(golden), Some(client));
    assert_eq!(encode(&client, Some(Version::NEWEST)), golden);
}
