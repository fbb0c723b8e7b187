//! An entry of the in-memory test journal, with support for corrupting it.

use bytes::{Bytes, BytesMut};
use waltz_io::journal::{Entry, EntryHead, Place};
use waltz_protocol::id::{SessionId, TransactionId};
use waltz_protocol::record::said_extent;

/// A journal entry, with the location and the current, possibly corrupt, bytes of its body.
#[derive(Debug, Clone, Hash)]
pub struct Written {
    pub head: EntryHead,
    pub place: Option<Place>,
    pub body: Bytes,
    /// The body as it was written.
    intact: Bytes,
}

impl Written {
    pub(super) fn new(entry: Entry, place: Option<Place>) -> Self {
        let Entry { head, body } = entry;
        Self { head, place, intact: body.clone(), body }
    }

    /// The records in its body.
    pub fn run(&self) -> Option<(SessionId, TransactionId, u32)> {
        match self.head {
            EntryHead::Records { session, first, count, .. }
            | EntryHead::Repair { session, first, count, .. } => Some((session, first, count)),
            _ => None,
        }
    }

    /// Whether the body is not what was written.
    pub fn is_corrupted(&self) -> bool {
        self.body != self.intact
    }

    /// The body as it was written.
    pub fn intact(&self) -> &Bytes {
        &self.intact
    }

    /// Corrupts the whole body.
    pub fn spoil(&mut self) {
        self.body = Bytes::from_static(b"rotten");
    }

    /// Flips one bit of a record in its body, or of the bundle that it is in.
    pub(super) fn flip(&mut self, id: u64, bit: usize) {
        let (_, TransactionId(mut first), _) = self.run().expect("a run of records");
        let mut offset = 0;
        let length = loop {
            let (length, count) = said_extent(&self.intact[offset..]).expect("it is valid");
            if first + u64::from(count) > id {
                break length;
            }
            offset += length;
            first += u64::from(count);
        };
        let mut body = BytesMut::from(&self.body[..]);
        body[offset + bit / 8 % length] ^= 1 << (bit % 8);
        self.body = body.freeze();
    }

    /// Whether the body contains the record `id`.
    pub(super) fn holds(&self, id: u64) -> bool {
        let ids = |(_, first, count): (_, TransactionId, u32)| first.0..first.0 + u64::from(count);
        self.run().is_some_and(|run| ids(run).contains(&id))
    }
}
