//! Encodes transactions as Kafka's record batches (magic 2), without compression.

use bytes::{BufMut, Bytes};
use waltz_core::codec::crc::crc32c;
use waltz_core::record::RecordView;

use super::writer::put_varint;

/// The size of a batch without records.
pub(crate) const BATCH_HEADER_BYTES: usize = 61;
/// The batch's length counts from here.
const LENGTH_END: usize = 12;
const CHECKSUM: std::ops::Range<usize> = 17..21;

/// A transaction's commit time in milliseconds, or Kafka's -1 if an older version stored it without one.
pub(crate) fn timestamp(record: &RecordView<'_>) -> i64 {
    record.time().map_or(-1, |time| (time.0 / 1000) as i64)
}

/// Consecutive records in Kafka's encoding.
#[derive(Debug)]
pub(crate) struct RecordBatch {
    pub(crate) bytes: Bytes,
    pub(crate) first_offset: u64,
    pub(crate) next_offset: u64,
}

/// Builds one batch.
pub(crate) struct BatchBuilder<'a> {
    key_label: &'a str,
    out: Vec<u8>,
    first_offset: u64,
    count: i32,
    first_time: i64,
    max_time: i64,
    /// The fields of the current record before and after its value. They are encoded first, to learn its length.
    before: Vec<u8>,
    headers: Vec<u8>,
}

impl<'a> BatchBuilder<'a> {
    pub(crate) fn new(first: &RecordView<'_>, key_label: &'a str, capacity: usize) -> Self {
        let mut out = Vec::with_capacity(capacity);
        out.resize(BATCH_HEADER_BYTES, 0);
        let (first_offset, first_time) = (first.id().0, timestamp(first));
        Self {
            key_label,
            out,
            first_offset,
            count: 0,
            first_time,
            max_time: first_time,
            before: Vec::new(),
            headers: Vec::new(),
        }
    }

    /// Adds the next record, unless the batch has records and would then exceed `limit` bytes.
    pub(crate) fn push(&mut self, record: &RecordView<'_>, limit: usize) -> bool {
        assert_eq!(record.id().0, self.first_offset + self.count as u64, "a feed has no gaps");
        let (time, data) = (timestamp(record), record.data());
        self.before.clear();
        self.before.put_u8(0); // attributes
        put_signed(&mut self.before, time - self.first_time);
        put_signed(&mut self.before, self.count.into());
        match record.labels().get(self.key_label) {
            Some(key) => put_text(&mut self.before, key),
            None => put_signed(&mut self.before, -1),
        }
        put_signed(&mut self.before, data.len() as i64);
        let headers = self.encode_headers(record);
        let length = self.before.len() + data.len() + signed_bytes(headers) + self.headers.len();
        if self.count > 0 && self.out.len() + signed_bytes(length) + length > limit {
            return false;
        }
        put_signed(&mut self.out, length as i64);
        self.out.extend_from_slice(&self.before);
        self.out.extend_from_slice(data);
        put_signed(&mut self.out, headers as i64);
        self.out.extend_from_slice(&self.headers);
        (self.count, self.max_time) = (self.count + 1, self.max_time.max(time));
        true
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
            for (name, value) in labels.iter() {
                // A label must not pass for one of the listener's own headers.
                match name.starts_with("waltz.") {
                    true => header(&format!("waltz.label.{name}"), value),
                    false => header(name, value),
                }
            }
            labels.tags().for_each(|tag| header("waltz.tag", tag));
            if let Some(group) = record.group() {
                header("waltz.group", &format!("{}-{}", group.first, group.last));
            }
        }
        if record.header() != 0 {
            header("waltz.header", &record.header().to_string());
        }
        count
    }

    pub(crate) fn finish(mut self, leader_epoch: i32) -> RecordBatch {
        let length = self.out.len() - LENGTH_END;
        let mut header = &mut self.out[..BATCH_HEADER_BYTES];
        header.put_u64(self.first_offset);
        header.put_i32(length as i32);
        header.put_i32(leader_epoch);
        header.put_i8(2); // magic
        header.put_u32(0); // the checksum follows below
        // The attributes say CreateTime. With LogAppendTime, all records of the batch would get one timestamp.
        header.put_i16(0);
        header.put_i32(self.count - 1);
        header.put_i64(self.first_time);
        header.put_i64(self.max_time);
        header.put_bytes(0xff, 14); // no producer id, producer epoch or sequence
        header.put_i32(self.count);
        let checksum = crc32c(&self.out[CHECKSUM.end..]);
        self.out[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
        // Buffered batches are accounted by their length.
        if self.out.len() < self.out.capacity() / 2 {
            self.out.shrink_to_fit();
        }
        let next_offset = self.first_offset + self.count as u64;
        RecordBatch { bytes: self.out.into(), first_offset: self.first_offset, next_offset }
    }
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
