//! Encodes transactions as Kafka's record batches (magic 2), without compression.

use bytes::{BufMut, Bytes};
use waltz_client::trial::{PART_LABEL, own_group};
use waltz_core::codec::crc::crc32c;
use waltz_core::record::RecordView;

use super::writer::put_varint;

/// The size of a batch without records.
pub(crate) const BATCH_HEADER_BYTES: usize = 61;
/// The batch's length counts from here.
const LENGTH_END: usize = 12;
const CHECKSUM: std::ops::Range<usize> = 17..21;
/// The attributes of a batch with a transaction marker: transactional, and control.
const MARKER_ATTRIBUTES: i16 = 0x30;
/// A commit marker: its length; attributes, timestamp delta and offset delta; a key with version 0 and type 1; a value
/// with version 0 and coordinator epoch 0; no headers. Lengths are zigzag varints.
const COMMIT_MARKER: [u8; 17] = [32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 0, 0];

/// A transaction's commit time in milliseconds, or Kafka's -1 if 0.1.0 (01b2313) stored it without one.
pub(crate) fn timestamp(record: &RecordView<'_>) -> i64 {
    record.time().map_or(-1, |time| (time.0 / 1000) as i64)
}

/// The records from `first_offset` to before `next_offset` in Kafka's encoding. Any but the last may be left out.
#[derive(Debug)]
pub(crate) struct RecordBatch {
    pub(crate) bytes: Bytes,
    pub(crate) first_offset: u64,
    pub(crate) next_offset: u64,
}

/// The fields of a batch's header that depend on its records.
#[derive(Debug, Clone, Copy)]
struct Contents {
    base_offset: u64,
    last_offset: u64,
    count: i32,
    first_time: i64,
    max_time: i64,
}

impl Contents {
    fn of(record: &RecordView<'_>) -> Self {
        let offset = record.id().0;
        let time = timestamp(record);
        Self {
            base_offset: offset,
            last_offset: offset,
            count: 1,
            first_time: time,
            max_time: time,
        }
    }

    fn followed_by(self, next: Self) -> Self {
        let count = self.count + next.count;
        let max_time = self.max_time.max(next.max_time);
        Self { last_offset: next.last_offset, count, max_time, ..self }
    }
}

/// Builds one batch from consecutive transactions, each of which is either pushed or skipped.
pub(crate) struct BatchBuilder<'a> {
    key_label: &'a str,
    out: Vec<u8>,
    first_offset: u64,
    next_offset: u64,
    /// The records in `out`.
    pushed: Option<Contents>,
    /// The last transaction, if it was skipped.
    marker: Option<Contents>,
    /// The fields of the current record before and after its value. They are encoded first, to learn its length.
    before: Vec<u8>,
    headers: Vec<u8>,
}

impl<'a> BatchBuilder<'a> {
    pub(crate) fn new(first: &RecordView<'_>, key_label: &'a str, capacity: usize) -> Self {
        let mut out = Vec::with_capacity(capacity);
        out.resize(BATCH_HEADER_BYTES, 0);
        Self {
            key_label,
            out,
            first_offset: first.id().0,
            next_offset: first.id().0,
            pushed: None,
            marker: None,
            before: Vec::new(),
            headers: Vec::new(),
        }
    }

    /// Adds the next record, unless the batch has records and would then exceed `limit` bytes.
    pub(crate) fn push(&mut self, record: &RecordView<'_>, limit: usize) -> bool {
        assert_eq!(record.id().0, self.next_offset, "a feed has no gaps");
        let own = Contents::of(record);
        let data = record.data();
        let all = self.pushed.map_or(own, |pushed| pushed.followed_by(own));
        self.before.clear();
        self.before.put_u8(0); // attributes
        put_signed(&mut self.before, own.first_time - all.first_time);
        put_signed(&mut self.before, (own.base_offset - all.base_offset) as i64);
        match record.labels().get(self.key_label) {
            Some(key) => put_text(&mut self.before, key),
            None => put_signed(&mut self.before, -1),
        }
        put_signed(&mut self.before, data.len() as i64);
        let headers = self.encode_headers(record);
        let length = self.before.len() + data.len() + signed_bytes(headers) + self.headers.len();
        if self.pushed.is_some() && self.out.len() + signed_bytes(length) + length > limit {
            return false;
        }
        put_signed(&mut self.out, length as i64);
        self.out.extend_from_slice(&self.before);
        self.out.extend_from_slice(data);
        put_signed(&mut self.out, headers as i64);
        self.out.extend_from_slice(&self.headers);
        self.pushed = Some(all);
        self.marker = None;
        self.next_offset += 1;
        true
    }

    /// Leaves the next record out.
    pub(crate) fn skip(&mut self, record: &RecordView<'_>) {
        assert_eq!(record.id().0, self.next_offset, "a feed has no gaps");
        self.marker = Some(Contents::of(record));
        self.next_offset += 1;
    }

    /// Encodes a record's headers, and returns their number.
    fn encode_headers(&mut self, record: &RecordView<'_>) -> usize {
        self.headers.clear();
        let mut count = 0;
        let mut header = |name: &str, value: &str| {
            put_text(&mut self.headers, name);
            put_text(&mut self.headers, value);
            count += 1;
        };
        if record.is_labelled() {
            let labels = record.labels();
            labels.event().into_iter().for_each(|event| header("waltz.event", event));
            for (name, value) in labels.iter().filter(|(name, _)| *name != PART_LABEL) {
                // A label must not pass for one of the listener's own headers.
                match name.starts_with("waltz.") {
                    true => header(&format!("waltz.label.{name}"), value),
                    false => header(name, value),
                }
            }
            labels.tags().for_each(|tag| header("waltz.tag", tag));
            if let Some(group) = own_group(record) {
                header("waltz.group", &format!("{}-{}", group.first, group.last));
            }
        }
        if record.header() != 0 {
            header("waltz.header", &record.header().to_string());
        }
        count
    }

    /// Returns the batch of the pushed records, if there are any, and then a marker if the last record was skipped.
    ///
    /// Clients advance over a marker without showing it. A higher last offset in the batch's header would not do:
    /// librdkafka commits only the offsets of records, so its group would keep a lag.
    pub(crate) fn finish(self, leader_epoch: i32) -> impl Iterator<Item = RecordBatch> + use<> {
        // The attributes say CreateTime. With LogAppendTime, all records of the batch would get one timestamp.
        let records = self.pushed.map(|pushed| (self.out, pushed, 0));
        let marker = self.marker.map(|marker| {
            ([&[0; BATCH_HEADER_BYTES][..], &COMMIT_MARKER].concat(), marker, MARKER_ATTRIBUTES)
        });
        let mut next_offset = self.first_offset;
        records.into_iter().chain(marker).map(move |(out, contents, attributes)| {
            let first_offset = std::mem::replace(&mut next_offset, contents.last_offset + 1);
            let bytes = with_header(out, contents, attributes, leader_epoch);
            RecordBatch { bytes, first_offset, next_offset }
        })
    }
}

/// Fills in the header, for which `out` has room before its records.
fn with_header(mut out: Vec<u8>, contents: Contents, attributes: i16, leader_epoch: i32) -> Bytes {
    let length = out.len() - LENGTH_END;
    let mut header = &mut out[..BATCH_HEADER_BYTES];
    header.put_u64(contents.base_offset);
    header.put_i32(length as i32);
    header.put_i32(leader_epoch);
    header.put_i8(2); // magic
    header.put_u32(0); // the checksum follows below
    header.put_i16(attributes);
    header.put_i32((contents.last_offset - contents.base_offset) as i32);
    header.put_i64(contents.first_time);
    header.put_i64(contents.max_time);
    header.put_bytes(0xff, 14); // no producer id, producer epoch or sequence
    header.put_i32(contents.count);
    let checksum = crc32c(&out[CHECKSUM.end..]);
    out[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
    // Buffered batches are accounted by their length.
    if out.len() < out.capacity() / 2 {
        out.shrink_to_fit();
    }
    out.into()
}

fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_varint(out, (value << 1 ^ value >> 63) as u64);
}

/// The size of a length as a zigzag varint.
fn signed_bytes(length: usize) -> usize {
    (length << 1 | 1).ilog2() as usize / 7 + 1
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_signed(out, text.len() as i64);
    out.extend_from_slice(text.as_bytes());
}
