//! Resolves attempts in doubt, which were given up after they were sent. A request waits until its attempt is decided.
//! A bounded number of recent outcomes is cached for later requests.

use std::collections::{BTreeMap, VecDeque};

use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::planted::PlantedBug;
use waltz_protocol::time::Time;

use crate::base::Base;
use crate::call::{Answer, CallId, InDoubt, Resolution, Unanswered};

/// Most decisions remembered for each partition.
const REMEMBERED: usize = 16_384;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Doubts {
    /// By sequence, the newest last.
    decided: VecDeque<(u64, Resolution)>,
    /// By the sequence asked about, and who asks.
    asked: BTreeMap<(u64, CallId), Asked>,
    /// When a feed that is not ready last came nearer to that.
    nearer: Time,
}

/// A question that waits for its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Asked {
    mark: Mark,
    since: Time,
}

impl Asked {
    /// When it is given up. A long log takes its time: only standing still counts.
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
        if base.config.planted.has(PlantedBug::ResolveUndecided) {
            return base.answer(call, Ok(Answer::Resolved(Resolution::NotCommitted)));
        }
        let asked = Asked { mark: in_doubt.mark, since: base.now };
        base.wake_by(asked.deadline(base, self.nearer));
        self.asked.insert((in_doubt.req_id.sequence, call), asked);
    }

    /// It is known what became of an attempt that was given up.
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

    /// A ReqId of the own id came by. It says nothing of others that are asked about and not
    /// outstanding: they may be of another mount, which has sent later ones since.
    pub(super) fn passed(&mut self, base: &mut Base, sequence: u64, id: TransactionId) {
        self.answer_askers(base, sequence, Resolution::Committed(id));
    }

    /// The feed brought something and its mount is not ready yet.
    pub(super) fn came_nearer(&mut self, base: &Base) {
        self.nearer = base.now;
    }

    /// A newer mount is ready: what has not come by is not in the log.
    pub(super) fn settled(&mut self, base: &mut Base) {
        for ((_, call), _) in std::mem::take(&mut self.asked) {
            base.answer(call, Ok(Answer::Resolved(Resolution::NotCommitted)));
        }
    }

    /// The feed starts after `mark`: what is asked about may be before it.
    pub(super) fn start(&mut self, base: &mut Base, mark: Mark) {
        let missed = self.asked.extract_if(.., |_, asked| asked.mark < mark);
        for (_, call) in missed.map(|(key, _)| key) {
            base.answer(call, Err(Unanswered::Forgotten));
        }
    }

    /// Nothing more will come by.
    pub(super) fn end(&mut self, base: &mut Base, why: &Unanswered) {
        for ((_, call), _) in std::mem::take(&mut self.asked) {
            base.answer(call, Err(why.clone()));
        }
    }

    pub(super) fn on_timer(&mut self, base: &mut Base, why: &str) {
        let (now, nearer) = (base.now, self.nearer);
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
