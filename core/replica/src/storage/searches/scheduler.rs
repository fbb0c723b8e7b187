//! Decides which search runs next, so that the searches of one log do not slow down other logs.
//!
//! The unit of work is one page. A state machine can't time its own work, so the *cost* of a page is an estimate of
//! its processor time from the bytes, records and index lookups that it involves (`cost.rs`). Three rules apply:
//!
//! - **Fair queueing.** Each log has a queue. The next page comes from the log that has used the least.
//! - **A window.** Only a few milliseconds of work are in flight, so neither the journal's read queue nor a turn of
//!   the node's loop gets long.
//! - **Pacing.** A leaky bucket for each log tells whether its searches take more than their *share* of the time.
//!   The appends and small searches of a log within its share are *foreground* work. While another log has recent
//!   foreground work, a log over its share pauses between pages. Otherwise nothing pauses.
//!
//! A pause is at most a fixed multiple of the work before it, so no search starves.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::Caller;
use waltz_protocol::id::LogId;
use waltz_protocol::time::Time;

use super::Asked;

/// The paced searches of all logs together get `1 / PACING` of the time.
const PACING: u32 = 4;
/// A log that has been idle for this long may use its share of that time at once.
const BURST: Duration = Duration::from_millis(16);
/// A log starts no further page while its pages in flight have this total cost. For a log over its share, the pages of
/// all logs count.
const WINDOW: Duration = Duration::from_millis(2);
/// How many pages are in flight at most.
const MAX_IN_FLIGHT: usize = 64;
/// A page below this cost is small: it delays an append by less than the append itself takes.
const SMALL: Duration = Duration::from_micros(250);
/// Large pages are paced for this long after foreground work, which also protects a log that is used rarely.
const PACE_LARGE_FOR: Duration = Duration::from_secs(1);
/// Small pages are paced for this long after foreground work.
const PACE_SMALL_FOR: Duration = Duration::from_millis(20);
/// A log still counts as over its share for this long after its bucket has drained.
const OVER_SHARE_FOR: Duration = Duration::from_millis(100);
/// A large page whose read was slow, on a cold disk or a busy machine, is charged up to so many times its cost.
const MAX_SLOWDOWN: u32 = 4;
/// Accounts that no longer matter are removed this often.
const PRUNE_EVERY: Duration = Duration::from_secs(1);

/// What the searches of one log have used lately.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
struct Account {
    /// The log's virtual time in the fair queue: the sum of its costs.
    used: Duration,
    /// The cost of its pages in flight.
    in_flight: Duration,
    /// The leaky bucket: from this time on the log is within its share.
    drained_at: Time,
    /// Until this time, the log's own work does not count as foreground work.
    over_share_until: Time,
    /// Until this time, the log is paced as a log with large pages.
    large_until: Time,
    /// When its last page started.
    started_at: Option<Time>,
}

/// A page that has started. [`Scheduler::finish`] takes it back.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Started {
    log: LogId,
    at: Time,
    cost: Duration,
    /// The page is small and is its log's only search, so its caller waits for nothing else. Such a page is not
    /// charged.
    is_free: bool,
}

/// The queues and accounts of all logs on a node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Scheduler {
    /// No queue is empty.
    queues: BTreeMap<LogId, VecDeque<Asked>>,
    /// The length of all queues together.
    queued: usize,
    accounts: BTreeMap<LogId, Account>,
    pruned_at: Time,
    /// The virtual time of the fair queue. A log that was idle starts here, so it can't save up a claim.
    virtual_time: Duration,
    pages_in_flight: usize,
    cost_in_flight: Duration,
    /// The log that has last had foreground work, and when.
    latest_foreground: Option<(LogId, Time)>,
    /// The same for the log before it. A log's own work must not hide that another log is busy too.
    previous_foreground: Option<(LogId, Time)>,
    /// When the next pause ends.
    deadline: Option<Time>,
}

impl Scheduler {
    /// How many searches wait in all logs.
    pub(super) fn queued(&self) -> usize {
        self.queued
    }

    /// How many searches wait in one log.
    pub(super) fn queued_in(&self, log: LogId) -> usize {
        self.queues.get(&log).map_or(0, VecDeque::len)
    }

    /// When [`Self::next`] has to be called even if no page finishes.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Queues a search behind the other searches of its log.
    pub(super) fn push(&mut self, asked: Asked) {
        let log = asked.asker.partition.log();
        let account = self.accounts.entry(log).or_default();
        account.used = account.used.max(self.virtual_time);
        self.queues.entry(log).or_default().push_back(asked);
        self.queued += 1;
    }

    /// Drops the waiting searches of a caller that is gone.
    pub(super) fn forget(&mut self, caller: Caller) {
        self.queues.retain(|_, queue| {
            queue.retain(|asked| asked.asker.to != caller);
            !queue.is_empty()
        });
        self.queued = self.queues.values().map(VecDeque::len).sum();
    }

    /// Takes the search that may start now, if there is one.
    pub(super) fn next(&mut self, now: Time) -> Option<Asked> {
        self.prune(now);
        self.deadline = None;
        if self.pages_in_flight >= MAX_IN_FLIGHT {
            return None;
        }
        let least_used = self.queues.keys().map(|log| self.accounts[log].used).min()?;
        self.virtual_time = self.virtual_time.max(least_used);
        let mut first = None;
        for &log in self.queues.keys() {
            let account = &self.accounts[&log];
            let is_over_share = account.drained_at > now;
            if account.in_flight >= WINDOW || is_over_share && self.cost_in_flight >= WINDOW {
                continue;
            }
            match self.paced_until(log, now).filter(|_| is_over_share) {
                Some(until) => {
                    let resume = until.min(account.drained_at);
                    self.deadline = Some(self.deadline.map_or(resume, |other| other.min(resume)));
                }
                None if first.is_some_and(|(used, _)| used <= account.used) => {}
                None => first = Some((account.used, log)),
            }
        }
        let (_, log) = first?;
        let queue = self.queues.get_mut(&log)?;
        let asked = queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(&log);
        }
        self.queued -= 1;
        asked
    }

    /// Notes that a page starts. `cost` is that of planning, reading and comparing it.
    pub(super) fn start(&mut self, log: LogId, now: Time, cost: Duration) -> Started {
        let account = self.accounts.entry(log).or_default();
        // Pages that need no read are never in flight together, but they arrive in the same turn.
        let is_alone = account.started_at.replace(now) != Some(now)
            && account.in_flight.is_zero()
            && !self.queues.contains_key(&log);
        account.in_flight += cost;
        self.cost_in_flight += cost;
        self.pages_in_flight += 1;
        let is_free = is_alone && cost < SMALL;
        if !is_free {
            self.charge(log, now, cost, cost >= SMALL);
        }
        Started { log, at: now, cost, is_free }
    }

    /// Notes that a page has ended, with an answer of this cost.
    pub(super) fn finish(&mut self, started: Started, now: Time, answer: Duration) {
        let Started { log, at, cost, is_free } = started;
        self.accounts.entry(log).or_default().in_flight -= cost;
        self.cost_in_flight -= cost;
        self.pages_in_flight -= 1;
        if cost + answer >= SMALL {
            let took = now.since(at).clamp(cost, cost * MAX_SLOWDOWN);
            let charged = if is_free { Duration::ZERO } else { cost };
            return self.charge(log, now, took + answer - charged, true);
        }
        if !is_free {
            self.charge(log, now, answer, false);
        }
        self.note_foreground(log, now);
    }

    /// Notes an append or a small search. It is foreground work unless the log is over its share.
    pub(super) fn note_foreground(&mut self, log: LogId, now: Time) {
        if self.is_over_share(log, now) {
            return;
        }
        if self.latest_foreground.is_some_and(|(newest, _)| newest != log) {
            self.previous_foreground = self.latest_foreground;
        }
        self.latest_foreground = Some((log, now));
    }

    /// The time until which indexing work of this cost must be delayed, or `None` if it may run now.
    pub(super) fn delay_indexing(&self, log: LogId, now: Time, cost: Duration) -> Option<Time> {
        let until = self.foreground_beside(log, now)? + PACE_LARGE_FOR;
        let pause = cost * (PACING * (self.queues.len() as u32 + 1) - 1);
        (cost >= SMALL && until > now).then_some(until.min(now + pause))
    }

    /// Adds work to a log's virtual time and to its bucket.
    fn charge(&mut self, log: LogId, now: Time, cost: Duration, is_large: bool) {
        // Logs over their share divide one share among themselves.
        let sharers = match self.is_over_share(log, now) {
            true => self.queues.len() + usize::from(!self.queues.contains_key(&log)),
            false => 1,
        };
        let is_paced = self.paced_until(log, now).is_some();
        let account = self.accounts.entry(log).or_default();
        account.used += cost;
        let empty = Time(now.0.saturating_sub(BURST.as_nanos() as u64));
        // If the log is not being paced, no other log wanted the time that it used, so its debt is forgiven.
        let level = if is_paced { account.drained_at } else { account.drained_at.min(now) };
        account.drained_at = level.max(empty) + cost * PACING * sharers as u32;
        if account.drained_at > now {
            account.over_share_until = account.drained_at + OVER_SHARE_FOR;
        }
        if is_large {
            account.large_until = account.drained_at.max(now) + PACE_LARGE_FOR;
        }
    }

    fn is_over_share(&self, log: LogId, now: Time) -> bool {
        self.accounts.get(&log).is_some_and(|account| account.over_share_until > now)
    }

    /// When a log other than this one last had foreground work.
    fn foreground_beside(&self, log: LogId, now: Time) -> Option<Time> {
        let mut recent = self.latest_foreground.into_iter().chain(self.previous_foreground);
        let (_, at) =
            recent.find(|(other, _)| *other != log && !self.is_over_share(*other, now))?;
        Some(at)
    }

    /// The time until which the log is limited to its share, or `None` if it is not being paced.
    fn paced_until(&self, log: LogId, now: Time) -> Option<Time> {
        let is_large = self.accounts.get(&log).is_some_and(|account| account.large_until > now);
        let paced_for = if is_large { PACE_LARGE_FOR } else { PACE_SMALL_FOR };
        Some(self.foreground_beside(log, now)? + paced_for).filter(|until| *until > now)
    }

    /// Removes the accounts of logs that have not searched lately.
    fn prune(&mut self, now: Time) {
        if now.since(self.pruned_at) < PRUNE_EVERY {
            return;
        }
        self.pruned_at = now;
        self.accounts.retain(|log, account| {
            self.queues.contains_key(log)
                || !account.in_flight.is_zero()
                || account.over_share_until.max(account.large_until) > now
        });
    }

    /// Asserts the invariants.
    pub(super) fn assert_sound(&self, pages_in_flight: usize) {
        assert_eq!(self.pages_in_flight, pages_in_flight, "every started page is being read");
        let cost: Duration = self.accounts.values().map(|account| account.in_flight).sum();
        assert_eq!(self.cost_in_flight, cost, "the cost of all pages in flight");
        let queued: usize = self.queues.values().map(VecDeque::len).sum();
        assert_eq!(self.queued, queued, "the length of all queues");
        assert!(
            queued == 0 || pages_in_flight > 0 || self.deadline.is_some(),
            "a waiting search waits for a read or for a timer"
        );
    }
}
