//! Tests that record bundles are never sent to peers whose protocol version lacks them.

use std::time::Duration;

use bytes::Bytes;
use waltz_core::id::{Mark, MountId};
use waltz_core::limits::Limits;
use waltz_core::record::{Encoding, Labels, NewRecord, RecordView, RunWriter, parse};
use waltz_core::wire::{ServerReply, Version};

use crate::operators::{mark, run_until_settled};
use crate::rig::{Mounted, Rig};

const RECORDS: u64 = 50;

/// Whether these are plain records, and nothing else.
fn are_plain(mut bytes: &[u8]) -> bool {
    while let Ok((_, after)) = RecordView::parse(bytes) {
        bytes = after;
    }
    bytes.is_empty()
}

fn count(bytes: &[u8]) -> u64 {
    parse(bytes).map_while(Result::ok).count() as u64
}

#[test]
fn clients_are_fed_records_as_they_know_them() {
    let mut rig = Rig::new(3);
    Mounted::new(&mut rig).grow(&mut rig, 0, RECORDS);
    for (mount, version) in [(2, Version::LABELS), (3, Version::BUNDLES)] {
        rig.client_speaks(version);
        rig.heard.clear();
        Mounted::after(&mut rig, MountId(mount), Mark::NONE);
        let fed = rig.heard.iter().filter(|(reply, _)| matches!(reply, ServerReply::Feed { .. }));
        let fed: Vec<&Bytes> = fed.map(|(_, payload)| payload).collect();
        assert_eq!(fed.iter().map(|payload| count(payload)).sum::<u64>(), RECORDS);
        let is_older = version < Version::BUNDLES;
        assert!(fed.iter().all(|payload| are_plain(payload) == is_older), "version {version}");
    }
}

/// Each would be refused by itself, in a reply many times as long.
#[test]
#[should_panic(expected = "the client heard Refused(Protocol)")]
fn a_frame_of_very_many_records_ends_its_connection() {
    let mut rig = Rig::new(1);
    let client = Mounted::new(&mut rig);
    let mut run = RunWriter::new(Encoding::Bundled);
    for sequence in 0..=131_072 {
        let req_id = client.req_id(sequence);
        let computed_at = Mark::NONE;
        let header = 0;
        let locks = &[][..];
        let labels = Labels::NONE;
        let data = &[][..];
        let record = NewRecord { req_id, header, computed_at, locks, labels, data };
        run.push_new(&record, &Limits::default()).expect("it is small");
    }
    let run = run.finish(client.session).expect("it has records");
    client.send(&mut rig, run.count, run.bytes);
}

#[test]
fn a_node_that_is_held_back_is_given_and_writes_plain_records() {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, RECORDS);
    let held_back = (client.owner + 1) % 3;
    let bundles = |rig: &Rig, index| rig.bodies(index).iter().any(|body| !are_plain(body));
    assert!(bundles(&rig, held_back), "what all know is written");
    rig.kill(held_back);
    rig.run(Duration::from_secs(5));
    rig.hold_back(held_back, Version::LABELS);
    rig.boot(held_back, 77);
    run_until_settled(&mut rig, &[1, 2, 3]);
    client.grow(&mut rig, RECORDS, RECORDS);
    rig.run(Duration::from_secs(1));
    let replica = &rig.inspect(held_back).replicas[0];
    assert_eq!(replica.low_water, mark(2 * RECORDS - 1), "it has what the others wrote in bundles");
    assert!(!bundles(&rig, held_back));
}
