//! Resolves attempts in doubt, which were given up after they were sent. A request waits until its attempt is decided.
//! A bounded number of recent outcomes is cached for later requests.

use std::collections::{BTreeMap, VecDeque};

use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::time::Time;

use crate::base::Base;
use crate::call::{Answer, CallId, InDoubt, Resolution, Unanswered};
use crate::planted::ClientMachineBug;

/// The maximum number of outcomes that are cached per partition.
const REMEMBERED: usize = 16_384;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Doubts {
    /// The sequences and outcomes of abandoned attempts, most recently decided last.
    decided: VecDeque<(u64, Resolution)>,
    /// Pending `Resolve` calls, keyed by the attempt's sequence and the id of the `Resolve` call.
    asked: BTreeMap<(u64, CallId), Asked>,
    /// When the feed last made progress while its mount was catching up.
    nearer: Time,
}

/// A `Resolve` call that waits for its attempt to be decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Asked {
    mark: Mark,
    since: Time,
}

impl Asked {
    /// When the call times out. The timeout restarts whenever the feed makes progress in catching up, so a long log
    /// does not cause a failure.
    fn deadline(&self, base: &Base, nearer: Time) -> Time {
        self.since.max(nearer) + base.config.request_timeout
    }
}

impl Doubts {
    pub(super) fn remembered(&self, sequence: u64) -> Option<Resolution> {
        let decided = self.decided.iter().rev().find(|(decided, _)| *decided == sequence);
        decided.map(|(_, resolution)| *resolution)
    }

    pub(super) fn ask(&mut self, base: &mut Base, call: CallId, in_doubt: &InDoubt) {
        if base.config.planted.has(ClientMachineBug::ResolveUndecided) {
            return base.answer(call, Ok(Answer::Resolved(Resolution::NotCommitted)));
        }
        let asked = Asked { mark: in_doubt.mark, since: base.now };
        base.wake_by(asked.deadline(base, self.nearer));
        self.asked.insert((in_doubt.req_id.sequence, call), asked);
    }

    /// Caches the outcome of an abandoned attempt, and answers the calls that wait for it.
    pub(super) fn decide(&mut self, base: &mut Base, sequence: u64, resolution: Resolution) {
        self.decided.push_back((sequence, resolution));
        if self.decided.len() > REMEMBERED {
            self.decided.pop_front();
        }
        self.answer_askers(base, sequence, resolution);
    }

    fn answer_askers(&mut self, base: &mut Base, sequence: u64, resolution: Resolution) {
        if self.asked.is_empty() {
            return;
        }
        let askers = (sequence, CallId(0))..=(sequence, CallId(u64::MAX));
        for (_, call) in self.asked.extract_if(askers, |_, _| true).map(|(key, _)| key) {
            base.answer(call, Ok(Answer::Resolved(resolution)));
        }
    }

    /// Answers the calls that wait for a ReqId of this client's id that appeared in the feed. This proves nothing about
    /// other attempts that are being resolved but are not outstanding, because they may belong to another mount, which
    /// has sent later records since.
    pub(super) fn passed(&mut self, base: &mut Base, sequence: u64, id: TransactionId) {
        self.answer_askers(base, sequence, Resolution::Committed(id));
    }

    /// Restarts the timeouts, because the feed made progress while its mount is catching up.
    pub(super) fn came_nearer(&mut self, base: &Base) {
        self.nearer = base.now;
    }

    /// Handles a new mount becoming ready: attempts that have not appeared in the feed are not committed.
    pub(super) fn settled(&mut self, base: &mut Base) {
        for ((_, call), _) in std::mem::take(&mut self.asked) {
            base.answer(call, Ok(Answer::Resolved(Resolution::NotCommitted)));
        }
    }

    /// Handles a feed that continues after `mark`. Fails the calls whose attempt may be in the part that was skipped.
    pub(super) fn start(&mut self, base: &mut Base, mark: Mark) {
        let missed = self.asked.extract_if(.., |_, asked| asked.mark < mark);
        for (_, call) in missed.map(|(key, _)| key) {
            base.answer(call, Err(Unanswered::Forgotten));
        }
    }

    /// Fails all pending calls, because the feed has ended.
    pub(super) fn end(&mut self, base: &mut Base, why: &Unanswered) {
        for ((_, call), _) in std::mem::take(&mut self.asked) {
            base.answer(call, Err(why.clone()));
        }
    }

    pub(super) fn on_timer(&mut self, base: &mut Base, why: &str) {
        let now = base.now;
        let nearer = self.nearer;
        let due = self.asked.extract_if(.., |_, asked| asked.deadline(base, nearer) <= now);
        let due: Vec<_> = due.collect();
        for ((_, call), _) in due {
            base.answer(call, Err(Unanswered::TimedOut(why.to_owned())));
        }
        if let Some(deadline) = self.asked.values().map(|one| one.deadline(base, nearer)).min() {
            base.wake_by(deadline);
        }
    }
}
