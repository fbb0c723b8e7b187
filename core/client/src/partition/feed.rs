//! Buffers one partition's committed transactions until the application has applied them, with credit-based flow
//! control.
//!
//! ```text
//!   0 ─────── applied ─────────── received ───────────▶ log
//!       done     └─ in memory, at most the credit ─┘
//! ```
//!
//! Invariants: `applied <= received`, and `runs` contains everything between the two without a gap (plus the applied
//! part of its first run, and minus what was skipped).
//! The server's remaining credit, the bytes in `runs`, and the bytes freed but not yet granted
//! add up to the mount's initial credit. That is the configured credit, or the bytes buffered at the time of mounting
//! if a server had exceeded its credit.
//!
//! The application gets whole atomic groups. A server sends a group in parts only when it reads from the archive. If
//! the credit runs out before the last part, it is raised.

use std::collections::VecDeque;
use std::time::Duration;

use waltz_protocol::id::{Mark, MountId, PartitionId, TransactionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::Run;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;
use waltz_protocol::wire::ClientRequest;

use super::super::base::Base;
use super::super::call::{CallId, Ending};
use super::super::io::{Attachment, ClientEffect, NotApplied};
use super::rest::{Next, Rest};

/// The first pause before a transaction that failed to apply is retried. The pause doubles with each failure.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The step by which the credit is raised to complete a group, in bytes.
const GROUP_CREDIT: usize = 64 << 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Feed {
    attachment: Attachment,
    pub(super) applied: Mark,
    pub(super) received: Mark,
    /// The mark at which the feed's first mount became ready.
    pub(super) backlog_end: Option<Mark>,
    /// The application ignores the transactions up to here, so `runs` lacks them.
    skipped: Mark,
    runs: VecDeque<Run>,
    /// The server's remaining credit. It is negative while the server has exceeded it, by less than one record.
    lent: i64,
    /// Bytes in `runs`.
    held: usize,
    /// Bytes that were freed and are not yet granted to the server again.
    freed: usize,
    /// The sum of `lent`, `held` and `freed`.
    credit: i64,
    /// This client's committed calls that are not yet reported to the application, in the order of their ids in the
    /// log.
    owned: VecDeque<(TransactionId, CallId)>,
    /// Whether the application is applying.
    applying: bool,
    /// When the application was given the last batch.
    given_at: Time,
    /// When the application last applied a batch without a failure.
    applied_at: Time,
    /// The earliest time to retry a transaction that failed to apply.
    pause: Option<Time>,
    failures: u32,
    /// Since when the next transaction has been failing to apply, and why.
    failing: Option<(Time, NotApplied)>,
    pub(super) rest: Rest,
}

impl Feed {
    pub(super) fn new(attachment: Attachment, start: Mark) -> Self {
        Self {
            attachment,
            applied: start,
            received: start,
            backlog_end: None,
            skipped: start,
            runs: VecDeque::new(),
            lent: 0,
            held: 0,
            freed: 0,
            credit: 0,
            owned: VecDeque::new(),
            applying: false,
            given_at: Time::ZERO,
            applied_at: Time::ZERO,
            pause: None,
            failures: 0,
            failing: None,
            rest: Rest::default(),
        }
    }

    fn partition(&self) -> PartitionId {
        self.attachment.partition
    }

    /// Returns the credit for a new mount: the configured credit minus the bytes that are still buffered.
    pub(super) fn mounted(&mut self, base: &Base) -> u32 {
        self.freed = 0;
        let lent = base.config.credit_bytes.saturating_sub(self.held as u32);
        self.lent = lent.into();
        self.credit = i64::from(base.config.credit_bytes).max(self.held as i64);
        self.check_credit();
        lent
    }

    /// Asserts that credit is conserved. Too much credit would leave memory unbounded, and too little would stall the
    /// feed.
    fn check_credit(&self) {
        let lent = self.lent;
        let held = self.held as i64;
        let freed = self.freed as i64;
        assert_eq!(
            lent + held + freed,
            self.credit,
            "credit {lent} lent, {held} held, {freed} freed"
        );
    }

    /// Buffers and returns the part of a run that was not received before. `Err` describes a protocol violation.
    pub(super) fn receive(&mut self, base: &Base, run: &Run) -> Result<Option<Run>, String> {
        if run.first > self.received.next() {
            return Err(format!("the feed leaves out {} to {}", self.received.next(), run.first));
        }
        let new = run.slice(self.received.next(), run.last());
        let new_bytes = new.as_ref().map_or(0, Run::plain_bytes);
        let most = base.config.credit_bytes as usize + base.config.limits.frame_payload as usize;
        if self.held + new_bytes > most {
            return Err("the feed brings more than was granted".to_owned());
        }
        self.lent -= run.plain_bytes() as i64;
        self.freed += run.plain_bytes() - new_bytes;
        if let Some(new) = &new {
            self.received = new.last();
            self.held += new_bytes;
            self.runs.push_back(new.clone());
        }
        self.check_credit();
        Ok(new)
    }

    /// Advances the feed over records that the server skipped, up to `upto`. Buffered records are dropped as well,
    /// because the application ignores them too.
    pub(super) fn skip(&mut self, upto: Mark) {
        self.runs.clear();
        self.freed += std::mem::take(&mut self.held);
        self.received = upto;
        self.skipped = upto;
    }

    /// Begins a batch that ends at `last`, and returns this client's calls that were committed in it.
    fn begin_batch(&mut self, base: &Base, last: Mark) -> Vec<(TransactionId, CallId)> {
        self.applying = true;
        self.given_at = base.now;
        self.rest.begin_batch(base.now, base.batch_interval);
        self.owned.drain(..self.owned.partition_point(|(id, _)| last.includes(*id))).collect()
    }

    /// Notes that a transaction that was just received commits one of this client's calls.
    pub(super) fn own(&mut self, id: TransactionId, call: CallId) {
        self.owned.push_back((id, call));
        self.rest.want(id.mark());
    }

    pub(super) fn buffered_after(&self, mark: Mark) -> Vec<Run> {
        let later = self.runs.range(self.runs.partition_point(|run| run.last() <= mark)..);
        later.filter_map(|run| run.slice(mark.next().max(run.first), run.last())).collect()
    }

    /// Returns the id of a call's transaction, if it is committed and not yet passed to the application.
    pub(super) fn queued_commit(&self, call: CallId) -> Option<TransactionId> {
        self.owned.iter().find_map(|(id, owner)| (*owner == call).then_some(*id))
    }

    /// The mark up to which whole groups were received.
    fn complete(&self) -> Mark {
        self.runs.back().map_or(self.received, Run::last_boundary)
    }

    /// Passes the next batch to the application, unless the application is busy, a retry is not due yet, or the feed
    /// rests.
    pub(super) fn pump(&mut self, base: &mut Base, may_rest: bool) {
        if !base.batch_interval.is_zero()
            && let Some(mark) = self.rest.take_newly_wanted(self.applied)
        {
            base.push(ClientEffect::Hurry { partition: self.partition(), mark });
        }
        let mut complete = self.complete();
        if self.applying || complete <= self.applied {
            return;
        }
        if let Some(pause) = self.pause {
            if pause > base.now {
                base.wake_by(pause);
                return;
            }
            self.pause = None;
        }
        if may_rest
            && self.held < base.config.batch_bytes.min(base.config.credit_bytes) as usize / 2
        {
            match self.rest.next(base.now, self.applied, complete) {
                Next::RestUntil(end) => return base.wake_by(end),
                Next::ApplyUpto(mark) => complete = mark,
            }
        }
        if self.applied < self.skipped {
            let owned = self.begin_batch(base, self.skipped);
            return base.push(ClientEffect::Skip {
                attachment: self.attachment,
                upto: self.skipped,
                owned,
            });
        }
        let mut batch = Vec::new();
        let mut bytes = 0;
        for run in &self.runs {
            bytes += run.plain_bytes();
            let is_last = bytes >= base.config.batch_bytes as usize
                && run.last_boundary().includes(run.first.max(self.applied.next()));
            let end = if is_last { run.last_boundary().min(complete) } else { complete };
            batch.extend(run.slice(self.applied.next(), end));
            if is_last {
                break;
            }
        }
        let last = batch.last().map_or(self.applied, Run::last);
        let owned = self.begin_batch(base, last);
        base.push(ClientEffect::Apply { attachment: self.attachment, runs: batch, owned });
    }

    /// Whether a rest has left the applied mark so old that a decision should wait for the next batch. A batch that keeps
    /// failing does not count, because plain appends would wait behind the decision.
    pub(super) fn is_outdated(&self, now: Time) -> bool {
        self.failing.is_none() && self.rest.has_old_backlog(now, self.applied)
    }

    /// When the application last applied a batch, or `now` if it is applying one.
    pub(super) fn got_on_at(&self, now: Time) -> Time {
        if self.applying { now } else { self.applied_at }
    }

    /// The next transaction, if it fails to apply.
    pub(super) fn failing_transaction(&self) -> Option<TransactionId> {
        self.failing.as_ref().map(|_| self.applied.next())
    }

    /// If the next transaction fails to apply, returns since when, and a description.
    pub(super) fn failing(&self) -> Option<(Time, String)> {
        let (since, why) = self.failing.as_ref()?;
        Some((*since, why.said_of(self.applied.next())))
    }

    /// Why the application makes no progress: the next transaction fails, or a batch takes longer than the
    /// mount timeout.
    pub(super) fn stall(&self, base: &Base) -> Option<String> {
        let next = self.applied.next();
        let timeout = base.config.mount_timeout;
        let hangs = self.applying && base.now > self.given_at + timeout;
        let slow =
            || format!("applying the batch from transaction {next} on takes over {timeout:?}");
        self.failing().map(|(_, why)| why).or_else(|| hangs.then(slow))
    }

    /// Like [`Self::stall`], once the stall has lasted too long for a decision to wait behind it.
    pub(super) fn long_stall(&self, base: &Base) -> Option<String> {
        let limit = base.config.request_timeout.min(base.config.mount_timeout);
        let is_recent = self.failing.as_ref().is_some_and(|(since, _)| *since + limit > base.now);
        self.stall(base).filter(|_| !is_recent)
    }

    /// Whether the next transaction is left to a newer version of the application.
    pub(super) fn is_left_to_newer(&self) -> bool {
        matches!(self.failing, Some((_, NotApplied::LeftToNewer(_))))
    }

    /// Handles the result of a batch: the application has applied up to `mark`, and `failure` says why it stopped
    /// there.
    pub(super) fn on_applied(&mut self, base: &mut Base, mark: Mark, failure: Option<NotApplied>) {
        assert!(self.applying, "what is applied was given to be applied");
        if failure.is_none() {
            self.applied_at = base.now;
        }
        assert!(
            self.applied <= mark && mark <= self.received,
            "the application applied {mark}, of {} to {}",
            self.applied,
            self.received
        );
        self.applying = false;
        let was_left = self.is_left_to_newer();
        if mark > self.applied {
            self.failures = 0;
            self.failing = None;
        }
        self.applied = mark;
        while let Some(run) = self.runs.pop_front_if(|run| run.last() <= mark) {
            self.held -= run.plain_bytes();
            self.freed += run.plain_bytes();
        }
        self.check_credit();
        if let Some(why) = failure {
            let since = self.failing.take().map_or(base.now, |(since, _)| since);
            self.failing = Some((since, why));
            let until = base.now + base.pause_after(self.failures, FIRST_PAUSE, LONGEST_PAUSE);
            self.failures += 1;
            self.pause = Some(until);
            base.wake_by(until);
        }
        self.report_newer(base, was_left);
    }

    /// Logs when the application stops at a transaction that needs a newer version of it, and when it continues.
    fn report_newer(&self, base: &mut Base, was_left: bool) {
        let is_left = self.is_left_to_newer();
        match self.failing() {
            Some((_, why)) if is_left && !was_left => {
                let text = format!("{why}; appends wait until a newer instance has applied it");
                base.report(Level::Warning, Some(self.partition()), text);
            }
            _ if was_left && !is_left => {
                let text = "a newer version of the application has applied what was left to it";
                base.report(Level::Info, Some(self.partition()), text.to_owned());
            }
            _ => {}
        }
    }

    /// Grants freed bytes to the server again once they reach a quarter of the credit, or earlier to complete a group.
    /// Withholding less can't stall the feed: the server still has the remaining credit, or has used it for records
    /// that are yet to be freed.
    pub(super) fn grant(&mut self, base: &mut Base, conn: ConnectionId, mount: MountId) {
        let is_starved =
            self.lent <= 0 && self.applied < self.received && self.complete() <= self.applied;
        if is_starved {
            let missing =
                (GROUP_CREDIT + self.lent.unsigned_abs() as usize).saturating_sub(self.freed);
            self.freed += missing;
            self.credit += missing as i64;
        } else if self.freed == 0 || self.freed < base.config.credit_bytes as usize / 4 {
            return;
        }
        let bytes = u32::try_from(self.freed).unwrap_or(u32::MAX);
        self.freed -= bytes as usize;
        self.lent += i64::from(bytes);
        self.check_credit();
        base.ask(conn, ClientRequest::Credit { partition: self.partition(), mount, bytes });
    }

    /// Asserts the invariants that must hold after every step. Scans all buffered runs.
    pub(super) fn assert_sound(&self) {
        assert_eq!(self.held, self.runs.iter().map(Run::plain_bytes).sum::<usize>(), "held");
        assert!(self.applied <= self.received, "what is applied was received");
        let mut next = self.applied.max(self.skipped).next();
        for run in &self.runs {
            let follows = run.first <= next && run.last().includes(next);
            assert!(follows, "{} to {} does not follow {}", run.first, run.last(), next);
            next = run.last().next();
        }
        assert_eq!(next, self.received.next(), "all that was received and not applied is there");
    }

    /// Ends the feed. Committed calls that were not yet passed to the application end as committed.
    pub(super) fn end(&mut self, base: &mut Base) {
        for (id, call) in self.owned.drain(..) {
            base.end(call, Ending::Committed(id));
        }
    }
}
