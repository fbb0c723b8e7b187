//! The tail of a partition: the archive object that is being built, and the feed that fills it.
//!
//! A busy partition keeps its tail between the archiver's turns. The node then sends records as they are committed, and
//! avoids bursts of journal reads, which would delay appends.

use std::collections::VecDeque;

use waltz_client::Feed;
use waltz_client::errors::FeedError;
use waltz_core::id::{Mark, TransactionId};
use waltz_core::record::Run;

use crate::format::object::{LogName, ObjectWriter};
use crate::format::packer::Packer;

#[derive(Debug)]
pub(super) struct Tail {
    log: LogName,
    /// The object begins after this.
    after: Mark,
    writer: ObjectWriter,
    /// It is full with so many bytes.
    most_bytes: u64,
    /// What has come, and is for later objects.
    surplus: VecDeque<Run>,
    feed: Feed,
    packer: Packer,
}

impl Tail {
    /// The feed reads this log after this mark.
    pub(super) fn new(
        log: LogName,
        after: Mark,
        feed: Feed,
        most_bytes: u64,
        packer: Packer,
    ) -> Self {
        let writer = ObjectWriter::packed_by(packer.clone(), log, after.next());
        Self { log, after, writer, most_bytes, surplus: VecDeque::new(), feed, packer }
    }

    pub(super) fn begins(&self, log: LogName, after: Mark) -> bool {
        (self.log, self.after) == (log, after)
    }

    /// The id of the record that its object gets next.
    pub(super) fn next(&self) -> TransactionId {
        self.writer.next()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.writer.unpacked_bytes()
    }

    pub(super) fn is_full(&self) -> bool {
        self.writer.unpacked_bytes() >= self.most_bytes && !self.writer.is_inside_group()
    }

    /// Takes the next records that fit, and discards those after `last`. It may be dropped while it waits for them.
    pub(super) async fn grow(&mut self, last: Option<Mark>) -> Result<(), FeedError> {
        assert!(!self.is_full(), "a full object is cut first");
        if self.surplus.is_empty() {
            self.surplus = self.feed.next_runs().await.unwrap_or(Err(FeedError::Closed))?.into();
        }
        while !self.is_full()
            && let Some(run) = self.surplus.pop_front()
        {
            let last = last.filter(|last| *last < run.last());
            let Some(run) = last.map_or(Some(run.clone()), |last| run.slice(run.first, last))
            else {
                break;
            };
            self.writer.push_run(&run, self.most_bytes);
            if let Some(rest) = run.slice(self.next(), run.last()) {
                self.surplus.push_front(rest);
            }
        }
        Ok(())
    }

    /// Takes its object, and begins the next one.
    pub(super) fn cut(&mut self) -> ObjectWriter {
        self.after = Mark::before(self.next());
        let next = ObjectWriter::packed_by(self.packer.clone(), self.log, self.next());
        std::mem::replace(&mut self.writer, next)
    }
}

/// Lets a tail grow until it is full. One whose feed fails is given up: its next turn says why.
pub(super) async fn fill(kept: &mut Option<Tail>) {
    while let Some(tail) = kept.as_mut().filter(|tail| !tail.is_full()) {
        if tail.grow(None).await.is_err() {
            *kept = None;
        }
    }
}
