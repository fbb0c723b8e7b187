//! Fills the response to a fetch from the connection's cursors, and decides how long the fetch waits.
//!
//! Kafka reads stored records before it considers `min_bytes` and `max_wait`. Here they have to arrive from a feed
//! first, so those two limits apply only to records that are not committed yet.

use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use waltz_client::{Mark, TransactionId};
use waltz_core::time::Time;
use waltz_runtime::Clock;

use super::Gaps;
use super::cursor::Stop;
use super::fetcher::{Fetcher, Position};
use super::gaps::Gap;
use crate::error::ErrorCode;
use crate::wire::ByTopic;
use crate::wire::request::FetchPartition;

/// How long the records of other partitions wait for the first answer of a new cursor.
const OPENING_TIMEOUT: Duration = Duration::from_millis(500);
/// How long an empty response waits for records that may be stored.
const STORED_TIMEOUT: Duration = Duration::from_secs(5);

/// The response for one partition.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(super) wanted: FetchPartition,
    bytes: usize,
    /// Its cursor has ended at a gap, after which the next cursor begins.
    pub(super) has_passed_gap: bool,
    pub(crate) error: Option<ErrorCode>,
    pub(crate) end: Option<u64>,
    pub(crate) batches: Vec<Bytes>,
}

/// A response that is being filled.
#[derive(Debug)]
pub(super) struct Response {
    topics: ByTopic<Fetched>,
    /// When the fetch arrived.
    began: Time,
    bytes: usize,
    max_bytes: usize,
}

/// What a response has so far.
#[derive(Debug, Default)]
struct Progress {
    bytes: usize,
    /// Some partition has an error, or can't add more records.
    is_due: bool,
    /// Some partition has no records yet, and is not known to be at its end.
    is_behind: bool,
    /// The same, for a cursor that this fetch has opened.
    is_opening: bool,
}

impl Response {
    pub(super) fn new(topics: ByTopic<Fetched>, began: Time, max_bytes: usize) -> Self {
        Self { topics, began, bytes: 0, max_bytes }
    }

    /// Waits for records, and returns the response for each partition.
    pub(super) async fn complete(
        mut self,
        fetcher: &mut Fetcher,
        clock: &Clock,
        min_bytes: usize,
        max_wait: Duration,
    ) -> ByTopic<Fetched> {
        clock.timeout(OPENING_TIMEOUT, self.until(fetcher, |now| !now.is_opening)).await;
        let left = max_wait.saturating_sub(clock.now().since(self.began));
        clock.timeout(left, self.until(fetcher, |now| now.is_due || now.bytes >= min_bytes)).await;
        if self.bytes == 0 {
            let is_answered = |now: &Progress| now.is_due || now.bytes > 0 || !now.is_behind;
            clock.timeout(STORED_TIMEOUT, self.until(fetcher, is_answered)).await;
        }
        // Without an error, a client would take the missing high-water mark for the end of the partition.
        let entries = self.topics.iter_mut().flat_map(|(_, entries)| entries);
        for (_, entry) in entries.filter(|(_, entry)| entry.end.is_none()) {
            entry.error.get_or_insert(ErrorCode::NotLeaderOrFollower);
        }
        self.topics
    }

    async fn until(&mut self, fetcher: &mut Fetcher, is_done: impl Fn(&Progress) -> bool) {
        poll_fn(
            |cx| if is_done(&self.fill(cx, fetcher)) { Poll::Ready(()) } else { Poll::Pending },
        )
        .await;
    }

    fn fill(&mut self, cx: &mut Context<'_>, fetcher: &mut Fetcher) -> Progress {
        let mut progress = Progress::default();
        let Fetcher { positions, gaps } = fetcher;
        for (topic, entries) in &mut self.topics {
            let mut positions = positions.get_mut(topic);
            for (number, entry) in entries {
                let position = positions.as_mut().and_then(|all| all.get_mut(number));
                let Some(position) = position.filter(|_| entry.error.is_none()) else {
                    progress.is_due = true;
                    continue;
                };
                if entry.fill(cx, (topic, *number), position, gaps, &mut self.bytes, self.max_bytes)
                {
                    progress.is_due = true;
                } else if entry.batches.is_empty() && entry.end != Some(position.read.count()) {
                    progress.is_behind = true;
                    progress.is_opening |= position.opened >= self.began;
                }
            }
        }
        Progress { bytes: self.bytes, ..progress }
    }
}

impl Fetched {
    pub(super) fn new(wanted: FetchPartition) -> Self {
        Self {
            wanted,
            bytes: 0,
            has_passed_gap: false,
            error: None,
            end: None,
            batches: Vec::new(),
        }
    }

    /// Takes the batches that are ready and fit. `total` counts the bytes of the whole response. Returns whether there
    /// is no use in waiting for more.
    fn fill(
        &mut self,
        cx: &mut Context<'_>,
        (topic, partition): (&str, u32),
        position: &mut Position,
        gaps: &Gaps,
        total: &mut usize,
        max_total: usize,
    ) -> bool {
        while let Some(cursor) = &mut position.cursor {
            // The first batch of a response may exceed the limits, so that a long record never blocks a consumer.
            let room = self
                .wanted
                .max_bytes
                .saturating_sub(self.bytes)
                .min(max_total.saturating_sub(*total));
            let polled = cursor.poll(cx, if *total == 0 { usize::MAX } else { room });
            self.end = cursor.end();
            match polled {
                Poll::Pending => return !self.batches.is_empty() && cursor.is_full(),
                Poll::Ready(Ok(Some(batch))) => {
                    assert_eq!(batch.first_offset, position.read.count(), "a cursor has no gaps");
                    position.mark = Mark::before(TransactionId(batch.next_offset));
                    position.read = position.mark;
                    self.bytes += batch.bytes.len();
                    *total += batch.bytes.len();
                    self.batches.push(batch.bytes);
                }
                // After records, the error waits for the next fetch.
                Poll::Ready(Err(stop)) if self.batches.is_empty() => {
                    position.cursor = None;
                    position.read = position.mark;
                    let code = match stop {
                        Stop::Failed(code) => code,
                        Stop::Trimmed(end) => {
                            let gap = Gap { log: position.log, after: position.mark, end };
                            if end > gap.after && gaps.meet(position.used, gap) {
                                position.read = end;
                                self.has_passed_gap = true;
                                break;
                            }
                            tracing::warn!(
                                "a Kafka client gets OFFSET_OUT_OF_RANGE: neither the log nor its archive has offset {} of \
                                 {topic}/{partition}, and the next record has offset {}; if that is unexpected, run \
                                 `waltz archive verify`",
                                gap.after.count(),
                                end.count()
                            );
                            ErrorCode::OffsetOutOfRange
                        }
                    };
                    self.error = Some(code);
                    self.end = None;
                }
                Poll::Ready(_) => break,
            }
        }
        true
    }
}
