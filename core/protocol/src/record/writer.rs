//! Encodes records with consecutive ids into one buffer (a run), in the plain or bundled format.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::bundle::{LONGEST_BODY, OpenBundle};
use super::{Body, NewRecord, RecordError, RecordHead, RecordView, Run, plain};
use crate::id::{SessionId, TransactionId};
use crate::limits::Limits;
use crate::time::WallTime;

/// How the records of a run are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Encoding {
    /// Each by itself.
    Plain,
    /// Small ones in bundles.
    #[default]
    Bundled,
}

/// A run that is being written.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunWriter {
    encoding: Encoding,
    bytes: BytesMut,
    count: u32,
    plain_bytes: usize,
    next: TransactionId,
    unfinished: u32,
    bundle: Option<OpenBundle>,
    /// Locks and labels of a record while it is added.
    before_data: BytesMut,
}

impl RunWriter {
    /// A run of records that are encoded like this.
    pub fn new(encoding: Encoding) -> Self {
        let bytes = BytesMut::new();
        let before_data = BytesMut::new();
        let next = TransactionId(0);
        Self {
            encoding,
            bytes,
            count: 0,
            plain_bytes: 0,
            next,
            unfinished: 0,
            bundle: None,
            before_data,
        }
    }

    /// How many records it has.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// How long its records are when plain, in bytes.
    pub fn plain_bytes(&self) -> usize {
        self.plain_bytes
    }

    /// How long they are as they are encoded, in bytes.
    pub fn encoded_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Reserves capacity, so that a growing run is not copied.
    pub fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve(bytes);
    }

    /// Adds a record, and gives it this id and time. It keeps no time that it came with: only a server gives
    /// it one.
    ///
    /// # Panics
    /// When the id does not follow the last one.
    #[inline]
    pub fn push(&mut self, record: &RecordView<'_>, id: TransactionId, time: Option<WallTime>) {
        assert!(self.count == 0 || self.next == id, "ids of a run follow each other");
        self.write(&RecordHead { id, time, ..record.head }, record.split());
    }

    /// Adds what a client asks to append. Its id is only its place in the run: the server gives it another one.
    ///
    /// # Errors
    /// [`RecordError::TooLong`] or [`RecordError::Locks`] when it is over a limit; it is not added then.
    #[inline]
    pub fn push_new(&mut self, record: &NewRecord<'_>, limits: &Limits) -> Result<(), RecordError> {
        let head = RecordHead { id: TransactionId(self.count.into()), ..record.head(limits)? };
        if record.locks.is_empty() && record.labels.is_empty() {
            self.write(&head, Body { locks_and_labels: &[], data: record.data });
            return Ok(());
        }
        let mut before_data = std::mem::take(&mut self.before_data);
        record.encode_before_data(&mut before_data);
        self.write(&head, Body { locks_and_labels: &before_data, data: record.data });
        before_data.clear();
        self.before_data = before_data;
        Ok(())
    }

    #[inline(always)]
    fn write(&mut self, head: &RecordHead, body: Body<'_>) {
        let body_bytes = body.bytes();
        let plain_bytes = head.plain_bytes(body_bytes);
        self.next = head.id.next();
        self.count += 1;
        self.plain_bytes += plain_bytes;
        self.unfinished = RecordView::new(*head, body.locks_and_labels).position().unfinished();
        let is_bundled = self.encoding == Encoding::Bundled && body_bytes <= LONGEST_BODY;
        if is_bundled
            && let Some(bundle) = &mut self.bundle
            && bundle.add(head, body, &mut self.bytes)
        {
            return;
        }
        self.end_bundle();
        if is_bundled {
            let bundle = OpenBundle::begin(head, body, &mut self.bytes);
            // What limits and credit count is never less than what is sent.
            if self.bytes.len() - bundle.start() <= plain_bytes {
                self.bundle = Some(bundle);
                return;
            }
            self.bytes.truncate(bundle.start());
        }
        plain::write(head, body, &mut self.bytes);
    }

    fn end_bundle(&mut self) {
        if let Some(bundle) = self.bundle.take() {
            bundle.finish(&mut self.bytes);
        }
    }

    /// The run, unless it has no records. What comes next begins another one.
    pub fn finish(&mut self, session: SessionId) -> Option<Run> {
        let count = self.count;
        let plain_bytes = self.plain_bytes;
        let bytes = self.finish_bytes();
        let first = TransactionId(self.next.0 - u64::from(count));
        (count > 0).then_some(Run {
            session,
            first,
            count,
            bytes,
            plain_bytes,
            unfinished: self.unfinished,
        })
    }

    /// The same of records that belong to no session: only their bytes.
    pub fn finish_bytes(&mut self) -> Bytes {
        self.end_bundle();
        self.count = 0;
        self.plain_bytes = 0;
        self.bytes.split().freeze()
    }
}
