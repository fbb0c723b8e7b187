//! Tests runs of bundled records: encoding and slicing lose nothing, and corrupt bundles are refused.

use bytes::Bytes;

use super::{
    Encoding, HEADER_BYTES, Labels, NewRecord, RecordError, RecordHead, RecordView, Records, Run,
    RunWriter, bundle, parse, unbundled,
};
use crate::id::{
    ClientId, Epoch, Generation, Mark, NodeId, PartitionId, ReqId, SessionId, TransactionId,
};
use crate::limits::Limits;
use crate::locks::{LockId, LockKind};
use crate::time::WallTime;

const SESSION: SessionId = SessionId { epoch: Epoch(1), server: NodeId(1), nonce: 1 };
const FIRST: TransactionId = TransactionId(10);

/// Heads that each differ from the one before in another way, and a body for each.
fn records() -> Vec<(RecordHead, Vec<u8>)> {
    let req_id = ReqId {
        client: ClientId(u64::MAX),
        generation: Generation(3),
        partition: PartitionId(4),
        sequence: 1 << 40,
    };
    let mut head = RecordHead { req_id, computed_at: Mark::before(FIRST), ..RecordHead::NONE };
    let mut records = vec![(head, b"first".to_vec())];
    let mut push = |head: &mut RecordHead, body: &[u8], change: fn(&mut RecordHead)| {
        head.req_id.sequence = head.req_id.sequence.wrapping_add(1);
        change(head);
        records.push((*head, body.to_vec()));
    };
    push(&mut head, b"follows", |_| {});
    push(&mut head, b"", |head| head.header = u32::MAX);
    push(&mut head, b"timed", |head| head.time = Some(WallTime(1 << 50)));
    push(&mut head, b"later", |head| head.time = Some(WallTime(u64::MAX)));
    push(&mut head, b"ahead", |head| head.computed_at = Mark::before(TransactionId(u64::MAX)));
    push(&mut head, b"back", |head| head.computed_at = Mark::NONE);
    push(&mut head, b"wrapped", |head| head.req_id.sequence = u64::MAX);
    push(&mut head, b"after it", |_| {});
    push(&mut head, b"another", |head| head.req_id.client = ClientId(0));
    push(&mut head, &[7; 32], |head| head.locks = [1, 0, 3]);
    push(&mut head, b"\x0b\0\0\0\0\0\0\0\x03\0\0\0EURten", |head| {
        head.locks = [0; 3];
        head.labels_bytes = 15;
    });
    push(&mut head, &[8; 5000], |head| head.labels_bytes = 0);
    push(&mut head, b"untimed", |head| head.time = None);
    push(&mut head, &[9; 4096], |head| head.time = Some(WallTime(5)));
    records.extend((0..20).map(|n| (head, vec![n; 1000])));
    records
}

fn run(encoding: Encoding) -> Run {
    let mut writer = RunWriter::new(encoding);
    for (id, (head, body)) in (FIRST.0..).map(TransactionId).zip(&records()) {
        writer.push(&RecordView::new(*head, body), id, head.time);
    }
    writer.finish(SESSION).expect("there are records")
}

/// The first records, numbered from 0: they are in one bundle.
fn first_bundle() -> Run {
    let mut writer = RunWriter::new(Encoding::Bundled);
    for (id, (head, body)) in (0..).map(TransactionId).zip(&records()[..12]) {
        writer.push(&RecordView::new(*head, body), id, head.time);
    }
    writer.finish(SESSION).expect("there are records")
}

fn verified(run: &Run) -> Result<Run, RecordError> {
    Run::verify(run.session, run.first, run.count, run.bytes.clone())
}

#[test]
fn records_come_out_of_bundles_as_they_went_in() {
    let run = run(Encoding::Bundled);
    assert_eq!(verified(&run), Ok(run.clone()));
    let records = records();
    assert_eq!(run.count as usize, records.len());
    for (n, (record, (head, body))) in run.records().zip(&records).enumerate() {
        let id = TransactionId(FIRST.0 + n as u64);
        assert_eq!(record, RecordView::new(RecordHead { id, ..*head }, body), "record {n}");
    }
}

#[test]
fn both_encodings_say_and_count_the_same() {
    let plain = run(Encoding::Plain);
    let bundled = run(Encoding::Bundled);
    assert!(plain.records().eq(bundled.records()));
    assert_eq!(plain.bytes.len(), plain.plain_bytes());
    assert_eq!(plain.plain_bytes(), bundled.plain_bytes());
    assert_eq!(unbundled(&bundled.bytes), plain.bytes);
}

#[test]
fn a_run_is_never_longer_than_its_records_are_when_plain() {
    for (head, body) in records() {
        let mut writer = RunWriter::new(Encoding::Bundled);
        let id = TransactionId(u64::MAX - 1);
        writer.push(&RecordView::new(head, &body), id, head.time);
        let run = writer.finish(SESSION).expect("it has a record");
        assert!(run.bytes.len() <= run.plain_bytes(), "{head:?}");
        assert_eq!(verified(&run), Ok(run.clone()));
    }
    let mut writer = RunWriter::new(Encoding::Bundled);
    for id in 0..1000 {
        let req_id = ReqId { sequence: id, ..RecordHead::NONE.req_id };
        let head = RecordHead { req_id, ..RecordHead::NONE };
        writer.push(&RecordView::new(head, &[0; 100]), TransactionId(id), None);
    }
    let run = writer.finish(SESSION).expect("it has records");
    assert!(run.bytes.len() < 103 * 1000, "{}", run.bytes.len());
}

#[test]
fn the_longest_head_has_room() {
    let largest = 1 << 63;
    let req_id = ReqId {
        client: ClientId(largest),
        generation: Generation(largest),
        partition: PartitionId(u32::MAX),
        sequence: largest,
    };
    let head = RecordHead {
        req_id,
        header: u32::MAX,
        computed_at: Mark::before(TransactionId(largest)),
        time: Some(WallTime(largest)),
        locks: [256, 128, 128],
        ..RecordHead::NONE
    };
    let mut writer = RunWriter::new(Encoding::Bundled);
    let small = RecordView::new(RecordHead::NONE, b"small");
    let large = [7; 4096];
    for (id, record) in (0..).zip([small, RecordView::new(head, &large), small]) {
        writer.push(&record, TransactionId(id), record.time());
    }
    let run = writer.finish(SESSION).expect("there are records");
    assert_eq!(verified(&run), Ok(run.clone()));
    assert_eq!(run.records().nth(1).map(|record| record.parts().1.len()), Some(large.len()));
}

#[test]
fn any_part_of_a_run_is_a_run() {
    let whole = run(Encoding::Bundled);
    let plain = run(Encoding::Plain);
    for from in FIRST.0..whole.last().count() {
        for to in from + 1..=whole.last().count() {
            let from = TransactionId(from);
            let to = Mark::before(TransactionId(to));
            let part = whole.slice(from, to).expect("there are records between them");
            assert_eq!(verified(&part), Ok(part.clone()));
            assert_eq!((part.first, part.last()), (from, to));
            let expected = plain.slice(from, to).expect("there are records between them");
            assert!(part.records().eq(expected.records()));
            for max_bytes in [1, 150, 1200, 5000] {
                let part = part.prefix(max_bytes);
                let expected = expected.prefix(max_bytes);
                assert_eq!(verified(&part), Ok(part.clone()));
                assert_eq!(
                    (part.count, part.plain_bytes()),
                    (expected.count, expected.bytes.len())
                );
            }
        }
    }
}

#[test]
fn whole_bundles_are_cut_off_without_a_copy() {
    let run = run(Encoding::Bundled);
    let mut at = 0;
    let mut first = FIRST;
    let mut bundles = 0;
    while at < run.bytes.len() {
        let part = run.slice(first, run.last()).expect("there is more");
        assert_eq!(part.bytes.as_ptr(), run.bytes[at..].as_ptr());
        let (length, count) = super::said_extent(&run.bytes[at..]).expect("it is sound");
        bundles += u32::from(bundle::begins(&run.bytes[at..]));
        at += length;
        first = TransactionId(first.0 + u64::from(count));
    }
    assert!(bundles > 2, "a full bundle is followed by another one");
}

#[test]
fn headers_stay_in_bundles() {
    let headers = run(Encoding::Bundled).without_data();
    assert_eq!(verified(&headers), Ok(headers.clone()));
    assert!(headers.records().eq(run(Encoding::Plain).without_data().records()));
    assert!(headers.bytes.len() < headers.count as usize * HEADER_BYTES / 2);
}

#[test]
fn no_changed_byte_is_taken() {
    let run = first_bundle();
    for bit in 0..run.bytes.len() * 8 {
        let mut bytes = run.bytes.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(Run::verify(SESSION, run.first, run.count, bytes.into()).is_err(), "bit {bit}");
    }
}

/// A bundle with a right checksum around any bytes: a broken peer may send it.
fn forged(count: u16, version: u16, records: &[u8]) -> Vec<u8> {
    let mut bundle = vec![0; 20];
    bundle[16..18].copy_from_slice(&count.to_le_bytes());
    bundle[18..20].copy_from_slice(&version.to_le_bytes());
    bundle.extend_from_slice(records);
    let length = bundle.len() as u32 | 1 << 31;
    bundle[..4].copy_from_slice(&length.to_le_bytes());
    let checksum = crc32c::crc32c(&bundle[8..]);
    bundle[4..8].copy_from_slice(&checksum.to_le_bytes());
    bundle
}

#[test]
fn what_a_bundle_cannot_hold_is_refused_by_its_reason() {
    let refused = |count, version, records: &[u8]| {
        let bundle = forged(count, version, records);
        parse(&bundle).find_map(Result::err).map(|error| error.to_string())
    };
    assert_eq!(refused(1, 5, &[0, 0]), None);
    let cases: [(u16, u16, &[u8], &str); 8] = [
        (1, 6, &[0, 0], "version 6 is not known"),
        (1, 5, &[64, 0], "version 64 is not known"),
        (1, 5, &[0, 0, 0], "says 1 records and holds 2"),
        (2, 5, &[0, 0], "cut short"),
        (1, 5, &[0, 9, 0], "cut short: 1 bytes of 9"),
        (1, 5, &[16, 1, 1, 1, 8, 0, 0, 0, 0, 0, 0, 0, 0], "too short for the 3 locks"),
        (1, 5, &[32, 2, 0, 0], "labels"),
        (1, 5, &[4, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0], "cut short"),
    ];
    for (count, version, records, reason) in cases {
        let refused = refused(count, version, records).expect("it is not sound");
        assert!(refused.contains(reason), "{records:?}: {refused}");
    }
    let cut: [&[u8]; 3] = [&[0, 0, 0, 0x80], &[30, 0, 0, 0x80, 0, 0, 0, 0], &[0xff; 30]];
    for cut in cut {
        assert!(parse(cut).next().is_some_and(|record| record.is_err()), "{cut:?}");
    }
}

#[test]
fn nothing_is_read_after_invalid_bytes() {
    let valid = run(Encoding::Bundled).bytes;
    let bytes: Bytes = [&forged(1, 6, &[0, 0])[..], &valid].concat().into();
    assert_eq!(parse(&bytes).count(), 1);
}

/// Changing any of this changes the format: what was stored before can't be read any more, so the version has
/// to change too.
#[test]
fn the_format_is_what_it_was() {
    let run = first_bundle();
    let lines = run.bytes.chunks(24).map(|line| hex::encode(line) + "\n");
    assert_eq!(lines.collect::<String>(), include_str!("golden/bundles.txt"));
}

#[test]
fn a_record_that_tells_only_its_length_is_like_the_one_before_but_for_locks_and_labels() {
    let mut labelled = Labels::default();
    labelled.set_event("Paid");
    let lock = [(LockKind::Write, LockId(7))];
    let data = [9; 4096];
    let client = ClientId(1);
    let generation = Generation(1);
    let partition = PartitionId(0);
    let mut writer = RunWriter::new(Encoding::Bundled);
    let mut expected = Vec::new();
    for (id, length) in [5, 0, 127, 128, 3, 4096, 1].into_iter().enumerate() {
        let is_named = id % 4 == 0;
        let record = NewRecord {
            req_id: ReqId { client, generation, partition, sequence: id as u64 },
            header: 3,
            computed_at: Mark::NONE,
            locks: if is_named { &lock } else { &[] },
            labels: if is_named { &labelled } else { Labels::NONE },
            data: &data[..length],
        };
        writer.push_new(&record, &Limits::default()).unwrap();
        expected.push((id as u64, id as u64, 3, usize::from(is_named), is_named, length));
    }
    let said = |one: RecordView<'_>| {
        let id = one.id().0;
        let sequence = one.req_id().sequence;
        (id, sequence, one.header(), one.lock_count(), one.is_labelled(), one.data().len())
    };
    let bytes = writer.finish_bytes();
    assert_eq!(parse(&bytes).map(|one| said(one.unwrap())).collect::<Vec<_>>(), expected);
    assert_eq!(Records::of_verified(&bytes).map(said).collect::<Vec<_>>(), expected);
}
