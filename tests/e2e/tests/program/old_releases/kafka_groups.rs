//! Tests the committed offset of a Kafka consumer group.

use bytes::{Buf, BufMut, Bytes};

use super::kafka::{GROUP, call, commit, partition_list, string};
use super::sample::{OLDEST, for_each_sample, until};

/// Sends OffsetFetch version 1. Returns the offset and its metadata, or `None` after an error.
fn committed(address: &str) -> Option<(i64, Bytes)> {
    let response = call(address, 9, 1, &[string(GROUP), partition_list()].concat()).ok()?;
    let mut rest = response.slice(partition_list().len()..);
    let (offset, length) = (rest.get_i64(), rest.get_u16());
    let metadata = rest.split_to(length.into());
    (rest.get_i16() == 0).then_some((offset, metadata))
}

/// Sends Fetch version 4, and returns the response as text. The values of its records are not compressed.
fn fetch(address: &str, offset: i64) -> String {
    let mut body = Vec::new();
    body.put_i32(-1); // No replica id.
    body.put_i32(30_000); // The longest wait, in milliseconds.
    body.put_i32(1); // The least bytes.
    body.put_i32(1 << 20); // The most bytes.
    body.put_i8(0); // The isolation level.
    body.put_slice(&partition_list());
    body.put_i64(offset);
    body.put_i32(1 << 20); // The most bytes of the partition.
    String::from_utf8_lossy(&call(address, 1, 4, &body).unwrap()).into_owned()
}

#[test]
fn a_group_resumes_at_its_offset() {
    for_each_sample(OLDEST, async |sample| {
        let node = sample.start(&["--kafka=127.0.0.1:0"]);
        let address = node.kafka.as_deref().unwrap();
        // A new listener answers with errors until it coordinates the group.
        until(async || committed(address).is_some()).await;
        let (offset, metadata) = committed(address).unwrap();
        assert_eq!((offset, metadata), (12, "read by the release".into()));
        let records = fetch(address, offset);
        assert!(records.contains("transfer 12") && !records.contains("transfer 11"), "{records:?}");

        until(async || commit(address, 20, "read today")).await;
        assert_eq!(committed(address), Some((20, "read today".into())));
    });
}
