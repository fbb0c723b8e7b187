use bytes::{Bytes, BytesMut};

use super::{Labels, NewRecord, RecordError, RecordView, Run, append_with_id};
use crate::id::{
    ClientId, Epoch, Generation, Mark, NodeId, PartitionId, ReqId, SessionId, TransactionId,
};
use crate::limits::Limits;
use crate::locks::{LockId, LockKind};
use crate::time::WallTime;

const LOCKS: [(LockKind, LockId); 2] = [(LockKind::Read, LockId(7)), (LockKind::Write, LockId(8))];

fn labels() -> Labels {
    let mut labels = Labels::default();
    labels.set_event("deposited");
    labels.set("currency", "EUR").unwrap();
    labels
}

fn encoded(labels: &Labels) -> BytesMut {
    let client = ClientId(1);
    let generation = Generation(2);
    let partition = PartitionId(3);
    let req_id = ReqId { client, generation, partition, sequence: 4 };
    let header = 5;
    let computed_at = Mark::NONE;
    let new = NewRecord { req_id, header, computed_at, locks: &LOCKS, labels, data: b"ten" };
    let mut record = BytesMut::new();
    new.encode(&Limits::default(), &mut record).expect("it is small");
    assert_eq!(record.len(), new.encoded_bytes());
    record
}

/// Two records as a server has them: one with labels, and one without.
fn run(time: Option<WallTime>) -> Run {
    let mut bytes = BytesMut::new();
    for (id, labels) in [(10, &labels()), (11, Labels::NONE)] {
        let record = encoded(labels);
        let (view, _) = RecordView::parse(&record).expect("it is sound");
        append_with_id(&view, TransactionId(id), time, &mut bytes);
    }
    verified(bytes.freeze())
}

fn verified(bytes: Bytes) -> Run {
    Run::verify(
        SessionId { epoch: Epoch(1), server: NodeId(1), nonce: 1 },
        TransactionId(10),
        2,
        bytes,
    )
    .expect("they are sound")
}

/// What a record holds beside its names: time, labels, locks and data.
fn contents(run: &Run) -> Vec<(Option<WallTime>, Labels, usize, &[u8])> {
    let of = |record: RecordView<'_>| {
        assert!(record.locks().eq([LOCKS[1], LOCKS[0]]), "writes come first");
        (record.time(), Labels::from(record.labels()), record.lock_count())
    };
    let data = run.records().map(|record| record.data());
    run.records()
        .map(of)
        .zip(data)
        .map(|((time, labels, locks), data)| (time, labels, locks, data))
        .collect()
}

#[test]
fn a_server_keeps_labels_and_adds_times() {
    for time in [None, Some(WallTime(9))] {
        let expected = [(time, labels(), 2, &b"ten"[..]), (time, Labels::default(), 2, b"ten")];
        assert_eq!(contents(&run(time)), expected);
    }
}

#[test]
fn labels_travel_with_headers() {
    let headers = run(Some(WallTime(9))).without_data();
    let headers = verified(headers.bytes);
    let expected = [
        (Some(WallTime(9)), labels(), 2, &b""[..]),
        (Some(WallTime(9)), Labels::default(), 2, b""),
    ];
    assert_eq!(contents(&headers), expected);
}

#[test]
fn labels_that_cannot_be_read_are_refused() {
    let mut record = encoded(&labels());
    let length = record.len();
    // The length of the first label's name, after the locks and the length of all labels.
    record[super::HEADER_BYTES + 2 * 8 + 4] = 0xff;
    super::plain::finish(&mut record);
    assert_eq!(RecordView::parse(&record), Err(RecordError::Labels { length }));
}
