//! Keeps the member in step with the application, which applies the same log at its own pace. Jobs and the callers of
//! committed attempts wait for it, and a process whose application lags leaves its jobs to other processes.

use std::collections::VecDeque;
use std::time::Duration;

use waltz_protocol::id::Mark;
use waltz_protocol::time::Time;

use super::Member;
use super::attempts::{Attempt, Phase};
use super::database::Database;
use crate::config::Config;
use crate::io::{DatabaseCheck, Effect, FeedPosition, Io, Ticket};
use crate::planted::WorkerBug;

#[derive(Debug)]
pub(super) struct Application {
    pub(super) database: Database,
    /// The committed attempts, each with the mark that the application has to apply before its caller is answered.
    unanswered: VecDeque<(Mark, Ticket)>,
    /// The mark at which a result of this member was last committed. A closing member waits until that is applied.
    last_result: Mark,
    /// Whether a close has timed out, so that the member no longer waits for that.
    has_stopped_waiting: bool,
    /// Since when ready jobs have waited only for the application.
    starved_since: Option<Time>,
    /// The mark that the application has to reach before this process wants jobs.
    resumes_at: Option<Mark>,
    /// Whether the member has to append a record, so that the log reaches `resumes_at`.
    owes_heartbeat: bool,
    /// The mark of the last [`Effect::Hurry`].
    hurried: Mark,
}

impl Application {
    pub(super) fn new(config: &Config, mark: Mark) -> Self {
        let is_checkable = config.has_database && !config.planted.has(WorkerBug::TrustDatabase);
        Self {
            database: Database::new(is_checkable),
            unanswered: VecDeque::new(),
            last_result: Mark::NONE,
            has_stopped_waiting: false,
            starved_since: None,
            // A process whose database is being rebuilt could not run its share of the jobs.
            resumes_at: Some(mark),
            owes_heartbeat: false,
            hurried: Mark::NONE,
        }
    }

    pub(super) fn on_job_begun(&mut self) {
        self.starved_since = None;
    }

    pub(super) fn on_committed(&mut self, ticket: Ticket, is_result: bool, mark: Mark) {
        self.unanswered.push_back((mark, ticket));
        if is_result {
            self.last_result = mark;
        }
    }

    pub(super) fn has_unanswered(&self) -> bool {
        !self.unanswered.is_empty()
    }

    pub(super) fn stop_waiting(&mut self) {
        self.has_stopped_waiting = true;
    }

    pub(super) fn take_owed_heartbeat(&mut self) -> bool {
        std::mem::take(&mut self.owes_heartbeat)
    }
}

impl Member {
    /// The mark that the application has applied, unless its database is unusable.
    pub(super) fn applied(&self) -> Option<Mark> {
        match self.has_bug(WorkerBug::StartBeforeApply) {
            true => Some(self.queue.mark),
            false => self.application.database.applied(),
        }
    }

    /// Whether the application has applied this member's results, or there is no point in waiting for that.
    pub(super) fn are_results_applied(&self) -> bool {
        let Application { database, last_result, has_stopped_waiting, .. } = &self.application;
        *has_stopped_waiting || database.applied().is_none_or(|applied| applied >= *last_result)
    }

    /// Answers the callers whose outcomes the application has applied, so that they can read their own results.
    pub(super) fn answer_applied(&mut self, applied: Option<Mark>, effects: &mut Vec<Effect>) {
        let is_applied = |(mark, _): &mut (Mark, Ticket)| applied >= Some(*mark);
        while let Some((_, ticket)) = self.application.unanswered.pop_front_if(is_applied) {
            effects.push(Effect::Answer(self.attempt_id(ticket), Ok(())));
        }
    }

    /// Ends the rest of the application's feed if anything here waits for that feed.
    pub(super) fn hurry_application(&mut self, effects: &mut Vec<Effect>) {
        let mark = self.queue.mark;
        let Application { resumes_at, hurried, .. } = self.application;
        let is_behind = self.applied().is_some_and(|applied| applied.max(hurried) < mark);
        if self.config.has_database
            && is_behind
            && (self.application.has_unanswered() || resumes_at.is_some() || self.has_job_at(mark))
            && !self.has_bug(WorkerBug::JobWaitsForRest)
        {
            self.application.hurried = mark;
            effects.push(Effect::Hurry(self.partition, mark));
        }
    }

    pub(super) fn answer_all(&mut self, effects: &mut Vec<Effect>) {
        self.answer_applied(Some(self.queue.mark), effects);
    }

    /// Takes the position of the application's feed. If its database has lost transactions, any attempt may have read
    /// stale state, so none of their outcomes is sent.
    pub(super) fn observe(&mut self, position: FeedPosition, now: Time, effects: &mut Vec<Effect>) {
        if self.application.database.observe(position, now) {
            let text = "the database went back during this attempt; the job will run again";
            let finished = self.attempts.finished.iter().map(|it| &it.attempt);
            for attempt in self.attempts.running.values().chain(finished) {
                self.notice(attempt.job, text, effects);
            }
            self.give_up_unsent(effects);
        }
    }

    pub(super) fn start_check(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if self.application.database.start_check(now) {
            effects.push(Effect::Io(Io::CheckDatabase));
        }
    }

    pub(super) fn on_checked(
        &mut self,
        outcome: DatabaseCheck,
        now: Time,
        effects: &mut Vec<Effect>,
    ) {
        self.application.database.checked(outcome, now);
        if outcome == DatabaseCheck::Failed {
            self.put_back_unchecked(Duration::ZERO, now, effects);
        }
    }

    /// Puts back the jobs that have waited for a check for at least `time`. Returns whether there were any.
    fn put_back_unchecked(&mut self, time: Duration, now: Time, effects: &mut Vec<Effect>) -> bool {
        let has_waited = |attempt: &&Attempt| match attempt.phase {
            Phase::Preparing { check, since } => {
                !self.application.database.has_passed(check) && now.since(since) >= time
            }
            _ => false,
        };
        let running = self.attempts.running.values();
        let tickets: Vec<_> = running.filter(has_waited).map(|it| it.ticket).collect();
        tickets.iter().for_each(|ticket| self.put_back(*ticket, effects));
        !tickets.is_empty()
    }

    /// Whether the application lags so much that other processes should get the jobs. That begins when it has kept
    /// ready jobs from starting for a lease, and ends when it has applied the log up to that moment.
    pub(super) fn is_lagging(&mut self, now: Time, effects: &mut Vec<Effect>) -> bool {
        let lease = self.config.lease;
        let mark = self.queue.mark;
        if self.put_back_unchecked(lease, now, effects) {
            // The application may have nothing to apply, so it has to show with a new record that it works.
            self.application.resumes_at = Some(mark.next().mark());
            self.application.owes_heartbeat = true;
        } else if !self.has_job() && self.has_job_at(mark) {
            if now.since(*self.application.starved_since.get_or_insert(now)) >= lease {
                self.application.starved_since = None;
                self.application.resumes_at = Some(mark);
            }
        } else if !self.application.database.is_failing() {
            self.application.starved_since = None;
        }
        let applied = self.applied();
        self.application.resumes_at.take_if(|mark| applied >= Some(*mark));
        self.application.resumes_at.is_some()
    }
}
