//! Helpers for lock tests and simulations: records that contain only locks.

use bytes::{Bytes, BytesMut};
use waltz_protocol::id::{Mark, ReqId, TransactionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::record::{Labels, NewRecord, RecordView};

/// Locks of a record, and the mark it was computed at.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Locks {
    pub computed_at: u64,
    pub locks: Vec<(LockKind, LockId)>,
}

impl Locks {
    /// Extracts the locks and the mark from a record.
    pub fn of(record: &RecordView<'_>) -> Self {
        Self { computed_at: record.computed_at().count(), locks: record.locks().collect() }
    }

    /// Encodes a record with this ReqId and these locks.
    pub fn encode(&self, req_id: ReqId) -> Bytes {
        let record = NewRecord {
            req_id,
            header: 0,
            computed_at: Mark::before(TransactionId(self.computed_at)),
            locks: &self.locks,
            labels: Labels::NONE,
            data: &[],
        };
        let mut bytes = BytesMut::new();
        record.encode(&Limits::default(), &mut bytes).expect("within the limits");
        bytes.freeze()
    }

    /// The locks that the record changes.
    pub fn changed(&self) -> impl Iterator<Item = u64> + '_ {
        self.locks.iter().filter(|(kind, _)| kind.changes()).map(|(_, lock)| lock.0)
    }

    /// The locks that must not have changed since the record was computed.
    pub fn checked(&self) -> impl Iterator<Item = u64> + '_ {
        self.locks.iter().filter(|(kind, _)| kind.checks()).map(|(_, lock)| lock.0)
    }
}
