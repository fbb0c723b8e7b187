//! Shorthand constructors for the replicas, sessions, records and requests of the test partition.

use bytes::{Bytes, BytesMut};
use waltz_io::Caller;
use waltz_protocol::id::{
    ClientId, CreationId, Epoch, Generation, Mark, Member, NodeId, PartitionId, Position,
    ReplicaSet, ReqId, SessionId, SetVersion, StorageId, TransactionId,
};
use waltz_protocol::limits::Limits;
use waltz_protocol::log::{LogSummary, SetChange};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::{Labels, NewRecord, RecordView, append_with_id};
use waltz_protocol::wire::ReplicaRequest;

pub const PARTITION: PartitionId = PartitionId(7);
pub const CREATION: CreationId = CreationId(42);

/// A node with its first disk.
pub fn member(n: u32) -> Member {
    Member { node: NodeId(n), storage: StorageId(u64::from(n) + 10) }
}

/// The request that opens a session in the partition's first replica set.
pub fn open() -> ReplicaRequest {
    let version = SetVersion::FIRST;
    ReplicaRequest::Open { version, replicas: replicas(), learner: None }
}

/// The log that a replica is created with.
pub fn empty_log() -> LogSummary {
    LogSummary::new(SetChange::initial(SetVersion::FIRST, replicas()))
}

/// A request to append `count` records.
pub fn append(first: u64, count: u64, committed: Mark) -> ReplicaRequest {
    ReplicaRequest::Append { first: TransactionId(first), count: count as u32, committed }
}

/// The position at `last` in the first replica set.
pub fn position(last: Mark) -> Position {
    Position { last, version: SetVersion::FIRST }
}

pub fn session(epoch: u64) -> SessionId {
    SessionId { epoch: Epoch(epoch), server: NodeId(1), nonce: 5 }
}

pub fn replicas() -> ReplicaSet {
    ReplicaSet((1..=3).map(member).collect())
}

pub fn caller(n: u64) -> Caller {
    Caller::Peer(ConnectionId::accepted(n))
}

/// Encodes `count` records from `first` on. Their client id is `epoch`, so different sessions write different bytes.
pub fn run(epoch: u64, first: u64, count: u64) -> Bytes {
    let mut bytes = BytesMut::new();
    for id in first..first + count {
        let req_id = ReqId {
            client: ClientId(epoch),
            generation: Generation(1),
            partition: PARTITION,
            sequence: id,
        };
        let new = NewRecord {
            req_id,
            header: 0,
            computed_at: Mark::NONE,
            locks: &[],
            labels: Labels::NONE,
            data: &vec![b'x'; (id % 7) as usize * 8],
        };
        let limits = Limits::default();
        let mut encoded = BytesMut::new();
        new.encode(&limits, &mut encoded).unwrap();
        let (record, _) = RecordView::parse(&encoded).unwrap();
        append_with_id(&record, TransactionId(id), None, &mut bytes);
    }
    bytes.freeze()
}
