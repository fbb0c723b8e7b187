//! Runs: batches of records with consecutive ids in one buffer. A run is the unit that is journalled, replicated and
//! sent to clients.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::bundle::{self, Bundled};
use super::writer::{Encoding, RunWriter};
use super::{HEADER_BYTES, LabelsView, RecordError, RecordView, plain, u32_at};
use crate::id::{Mark, SessionId, TransactionId};

/// Records of consecutive ids that one session sequenced, end to end in one buffer.
///
/// Sharing a run shares its buffer: journal, peers and feeds hold the same bytes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Run {
    /// The session that sequenced them.
    pub session: SessionId,
    /// The first record's id.
    pub first: TransactionId,
    /// How many records; at least one.
    pub count: u32,
    /// The records, end to end.
    pub bytes: Bytes,
    /// How long its records are when plain.
    pub(super) plain_bytes: usize,
    /// If the run ends inside a group: how many members of that group precede its end.
    pub(super) unfinished: u32,
}

impl Run {
    /// Verifies that `bytes` are exactly `count` valid records from `first` on.
    ///
    /// # Errors
    /// What is wrong with the first bad record, or that there are more or fewer than said.
    pub fn verify(
        session: SessionId,
        first: TransactionId,
        count: u32,
        bytes: Bytes,
    ) -> Result<Self, RecordError> {
        let mut held = 0;
        let mut plain_bytes = 0;
        let mut labels = LabelsView::default();
        for record in parse(&bytes) {
            let record = record?;
            let expected = TransactionId(first.0.wrapping_add(u64::from(held)));
            if record.id() != expected {
                return Err(RecordError::Order { found: record.id(), expected });
            }
            held += 1;
            labels = record.labels();
            plain_bytes += record.plain_bytes();
        }
        if held != count || count == 0 {
            return Err(RecordError::Count { said: count, held });
        }
        let unfinished = labels.position().unfinished();
        Ok(Self { session, first, count, bytes, plain_bytes, unfinished })
    }

    /// Records from `first` on that were verified before.
    pub fn of_verified(session: SessionId, first: TransactionId, bytes: Bytes) -> Self {
        let (count, plain_bytes, unfinished) = measure(Records::of_verified(&bytes));
        Self { session, first, count, bytes, plain_bytes, unfinished }
    }

    /// The mark that the run reaches.
    pub fn last(&self) -> Mark {
        Mark::before(TransactionId(self.first.0 + u64::from(self.count)))
    }

    /// How long its records are when plain, in bytes: what limits, windows and credit count.
    pub fn plain_bytes(&self) -> usize {
        self.plain_bytes
    }

    /// The last mark up to the run's end that is not inside a group. It may be before the run.
    pub fn last_boundary(&self) -> Mark {
        Mark::before(TransactionId(self.last().count().saturating_sub(self.unfinished.into())))
    }

    /// Whether the record after the run belongs to the same group as the run's last record.
    pub fn ends_inside_group(&self) -> bool {
        self.unfinished > 0
    }

    /// The run without the incomplete groups at its start and end.
    pub fn whole_groups(&self) -> Option<Self> {
        let first = self.records().find(|record| record.position().index == 0)?;
        self.slice(first.id(), self.last_boundary())
    }

    /// Its records, in order. The bytes were verified when the run was made.
    pub fn records(&self) -> Records<'_> {
        Records::of_verified(&self.bytes)
    }

    /// The part of the run from `from` on and up to `to`; `None` when nothing of it is.
    pub fn slice(&self, from: TransactionId, to: Mark) -> Option<Self> {
        self.part(from, to, usize::MAX)
    }

    /// Like [`Self::slice`], but only as many records as fit in `max_bytes` when plain. It takes at least one record,
    /// and exceeds `max_bytes` to complete a group.
    pub fn part(&self, from: TransactionId, to: Mark, max_bytes: usize) -> Option<Self> {
        let first = self.first.max(from);
        let last = self.last().min(to);
        if last.next() <= first {
            return None;
        }
        if first == self.first && last == self.last() && self.plain_bytes <= max_bytes {
            return Some(self.clone());
        }
        let mut start = 0;
        let mut rest = self.first;
        // What comes before is passed over, a bundle at once.
        loop {
            let (length, count) = extent(&self.bytes[start..]);
            let next = TransactionId(rest.0 + u64::from(count));
            if next > first {
                break;
            }
            start += length;
            rest = next;
        }
        let records = || {
            let mut bytes = 0;
            let mut is_first = true;
            let records = Records::of_verified(&self.bytes[start..]);
            let records = records.skip((first.0 - rest.0) as usize);
            records.take((last.next().0 - first.0) as usize).take_while(move |record| {
                bytes += record.plain_bytes();
                std::mem::take(&mut is_first) || bytes <= max_bytes || record.position().index > 0
            })
        };
        let (count, plain_bytes, unfinished) = measure(records());
        let mut end = start;
        let mut left = count;
        while first == rest && left > 0 {
            let (length, count) = extent(&self.bytes[end..]);
            if count > left {
                break;
            }
            end += length;
            left -= count;
        }
        if first == rest && left == 0 {
            let bytes = self.bytes.slice(start..end);
            return Some(Self {
                session: self.session,
                first,
                count,
                bytes,
                plain_bytes,
                unfinished,
            });
        }
        // It begins or ends within a bundle.
        let mut writer = RunWriter::new(Encoding::Bundled);
        for record in records() {
            writer.push(&record, record.id(), record.time());
        }
        writer.finish(self.session)
    }

    /// As many of its first records as fit in `max_bytes` when plain, but at least one.
    pub fn prefix(&self, max_bytes: usize) -> Self {
        self.part(self.first, self.last(), max_bytes).expect("a run has a record")
    }

    /// The same records with empty data: valid in themselves, with their own lengths and checksums.
    pub fn without_data(&self) -> Self {
        if self.records().all(|record| record.data().is_empty()) {
            return self.clone();
        }
        let encoding = match self.records().are_plain() {
            true => Encoding::Plain,
            false => Encoding::Bundled,
        };
        let mut writer = RunWriter::new(encoding);
        for record in self.records() {
            writer.push(&record.without_data(), record.id(), record.time());
        }
        writer.finish(self.session).expect("a run has a record")
    }
}

/// Returns `count`, `plain_bytes` and `unfinished` of the run of these records.
fn measure<'a>(records: impl Iterator<Item = RecordView<'a>>) -> (u32, usize, u32) {
    let mut count = 0;
    let mut plain_bytes = 0;
    let mut labels = LabelsView::default();
    for record in records {
        count += 1;
        plain_bytes += record.plain_bytes();
        labels = record.labels();
    }
    (count, plain_bytes, labels.position().unfinished())
}

/// How long the bundle or plain record is that begins here, and how many records it has. It was verified before.
fn extent(bytes: &[u8]) -> (usize, u32) {
    match bundle::begins(bytes) {
        true => bundle::extent(bytes).expect("it was verified"),
        false => (u32_at(bytes, 0) as usize, 1),
    }
}

/// What the bundle or plain record that begins here says of its length and the number of its records. Nothing is
/// verified; none if the bytes are shorter than that.
pub fn said_extent(bytes: &[u8]) -> Option<(usize, u32)> {
    if bundle::begins(bytes) {
        return bundle::extent(bytes);
    }
    let length = bytes.first_chunk().map(|length| u32::from_le_bytes(*length) as usize)?;
    (HEADER_BYTES..=bytes.len()).contains(&length).then_some((length, 1))
}

/// How many records these bytes say that they are. None of them is looked at.
pub fn said_count(mut bytes: &[u8]) -> usize {
    let mut records = 0;
    while let Some((length, count)) = said_extent(bytes) {
        bytes = &bytes[length..];
        records += count as usize;
    }
    records
}

/// Verifies records as it goes over them; nothing comes after one that is not valid.
pub fn parse(bytes: &[u8]) -> impl Iterator<Item = Result<RecordView<'_>, RecordError>> {
    Parsed { rest: bytes, bundled: Bundled::NONE }
}

struct Parsed<'a> {
    rest: &'a [u8],
    bundled: Bundled<'a>,
}

impl<'a> Parsed<'a> {
    fn next_unlike(&mut self) -> Result<Option<RecordView<'a>>, RecordError> {
        loop {
            if let Some(record) = self.bundled.next()? {
                return Ok(Some(record));
            }
            if self.rest.is_empty() {
                return Ok(None);
            }
            if !bundle::begins(self.rest) {
                let (record, after) = plain::parse(self.rest)?;
                self.rest = after;
                return Ok(Some(record));
            }
            (self.bundled, self.rest) = Bundled::parse(self.rest)?;
        }
    }
}

impl<'a> Iterator for Parsed<'a> {
    type Item = Result<RecordView<'a>, RecordError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if let Some(record) = self.bundled.next_alike() {
            return Some(Ok(record));
        }
        let record = self.next_unlike();
        if record.is_err() {
            self.rest = &[];
            self.bundled = Bundled::NONE;
        }
        record.transpose()
    }
}

/// Iterates over verified records.
#[derive(Debug, Clone)]
pub struct Records<'a> {
    rest: &'a [u8],
    bundled: Bundled<'a>,
}

impl<'a> Records<'a> {
    /// Records that were verified before, end to end.
    pub fn of_verified(rest: &'a [u8]) -> Self {
        Self { rest, bundled: Bundled::NONE }
    }

    /// Whether none of them is in a bundle.
    pub(super) fn are_plain(&self) -> bool {
        let mut rest = self.rest;
        while !rest.is_empty() {
            if bundle::begins(rest) {
                return false;
            }
            rest = &rest[extent(rest).0..];
        }
        true
    }

    fn next_unlike(&mut self) -> Option<RecordView<'a>> {
        loop {
            if let Some(record) = self.bundled.next().expect("it was verified") {
                return Some(record);
            }
            if self.rest.is_empty() {
                return None;
            }
            if !bundle::begins(self.rest) {
                let (record, rest) = plain::next(self.rest);
                self.rest = rest;
                return Some(record);
            }
            let (length, _) = extent(self.rest);
            (self.bundled, self.rest) = Bundled::of_verified(self.rest, length);
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = RecordView<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<RecordView<'a>> {
        match self.bundled.next_alike() {
            None => self.next_unlike(),
            alike => alike,
        }
    }
}
