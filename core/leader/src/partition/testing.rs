//! Builds runs of records for partition tests and simulations.

use std::ops::Range;

use bytes::BytesMut;
use waltz_protocol::id::{
    ClientId, Epoch, Generation, Mark, NodeId, PartitionId, ReqId, SessionId, TransactionId,
};
use waltz_protocol::limits::Limits;
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::record::{Encoding, Labels, NewRecord, RecordView, Run, RunWriter};
use waltz_protocol::time::WallTime;

pub const SESSION: SessionId = SessionId { epoch: Epoch(3), server: NodeId(1), nonce: 0x1234 };

/// A run with these ids and `data_bytes` of data per record. Records with odd ids have one lock.
#[cfg(test)]
pub fn run_of(ids: Range<u64>, data_bytes: impl Fn(TransactionId) -> usize) -> Run {
    run(ids, data_bytes, |_| None, Encoding::Plain)
}

/// Like `run_of`, in the bundled encoding.
pub fn bundled_run_of(ids: Range<u64>, data_bytes: impl Fn(TransactionId) -> usize) -> Run {
    run(ids, data_bytes, |_| None, Encoding::Bundled)
}

/// A run with these ids, whose records have the timestamps that `time` returns.
#[cfg(test)]
pub fn timed_run_of(ids: Range<u64>, time: impl Fn(TransactionId) -> Option<WallTime>) -> Run {
    run(ids, |_| 0, time, Encoding::Plain)
}

fn run(
    ids: Range<u64>,
    data_bytes: impl Fn(TransactionId) -> usize,
    time: impl Fn(TransactionId) -> Option<WallTime>,
    encoding: Encoding,
) -> Run {
    let mut run = RunWriter::new(encoding);
    for id in ids.clone().map(TransactionId) {
        let record = NewRecord {
            req_id: ReqId {
                client: ClientId(1),
                generation: Generation(1),
                partition: PartitionId(0),
                sequence: id.0,
            },
            header: id.0 as u32,
            computed_at: Mark::before(id),
            locks: &[],
            labels: Labels::NONE,
            data: &vec![id.0 as u8; data_bytes(id)],
        };
        let locks = [(LockKind::Write, LockId(id.0))];
        let record = if id.0 % 2 == 0 { record } else { NewRecord { locks: &locks, ..record } };
        let mut new = BytesMut::new();
        record.encode(&Limits::default(), &mut new).expect("within the limits");
        let (record, _) = RecordView::parse(&new).expect("just encoded");
        run.push(&record, id, time(id));
    }
    run.finish(SESSION).expect("there are some")
}
