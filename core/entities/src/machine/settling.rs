//! Decides when the results of a run are final: once its append is committed, or, if it has none, once its states are
//! known to include the log's end.

use waltz_protocol::id::Mark;

use super::turns::locks_of;
use super::{Basis, EntityMachine};
use crate::claims::{BACKOFF, job_lease};
use crate::io::{Answer, Append, CallId, Failure, Outcome, Task};
use crate::planted::EntityBug;
use crate::round::{Next, Round, Step, Verdict};

impl<E: Failure> EntityMachine<E> {
    /// Chooses the next task of a round whose decisions have all run.
    pub(super) fn settle(&mut self, round: &mut Round<E>) -> Next<E> {
        let Some(first) = round.calls.iter().copied().find(|id| self.calls.contains_key(id)) else {
            round.restart();
            return Next::Again;
        };
        if round.has_writers() && !round.run.is_prepared {
            let tries_copies =
                !round.is_careful && !self.has_bug(EntityBug::EntityCommitsUncopyable);
            return Next::Perform(Step::Preparing, Task::Prepare { tries_copies });
        }
        if let Some(search) = self.search_names(round) {
            return search;
        }
        if round.has_writers() && round.job.is_none() {
            return self.append(round);
        }
        let at = round.view().at;
        let end = if self.has_bug(EntityBug::EntityReadsStale) { Some(at) } else { round.end };
        let Some(end) = end else { return Next::Perform(Step::FindingEnd, Task::FindEnd) };
        if at < end {
            round.reload(end);
            return Next::Again;
        }
        let pending = self.calls.get_mut(&first).expect("it is unanswered");
        if round.job.is_some() && !matches!(pending.verdict, Some(Verdict::Refused(_))) {
            pending.is_sent = true;
            return Next::Perform(Step::Staging, Task::Stage(first));
        }
        self.conclude_all(round, Basis::Read { at, end });
        Next::Again
    }

    /// Answers a call with the result of its latest run.
    pub(super) fn conclude(&mut self, id: CallId, basis: Basis) {
        let answer = match self.calls.get(&id).map(|pending| &pending.verdict) {
            Some(Some(Verdict::Refused(answer))) => answer.clone(),
            _ => Answer::Final,
        };
        self.answer(id, answer, basis);
    }

    fn conclude_all(&mut self, round: &mut Round<E>, basis: Basis) {
        std::mem::take(&mut round.calls).into_iter().for_each(|id| self.conclude(id, basis));
        round.restart();
    }

    pub(super) fn on_prepared(&mut self, round: &mut Round<E>, outcome: Outcome<E>) {
        match outcome {
            Outcome::Done => round.run.is_prepared = true,
            Outcome::Rejected(_) | Outcome::Refused(_) if round.run.is_spoiled => {}
            // A careful run finds the decision that is the cause.
            Outcome::Rejected(_) => {
                assert!(
                    !std::mem::replace(&mut round.is_careful, true),
                    "a careful run has tried its copies"
                );
                round.restart();
            }
            Outcome::Failed(error) if error.is_outage() => {
                for id in &round.calls {
                    if self.calls.get(id).is_some_and(|pending| pending.is_writer()) {
                        self.fail_read(*id, &error);
                    }
                }
                round.reload(Mark::NONE);
            }
            failure => self.on_not_appended(round, failure),
        }
    }

    fn append(&mut self, round: &Round<E>) -> Next<E> {
        let mut entities = self.entities_of(round);
        let mut writers = Vec::new();
        let mut unused_names = Vec::new();
        let mut deadlines = Vec::new();
        for id in &round.calls {
            let Some(pending) = self.calls.get_mut(id) else { continue };
            assert!(pending.verdict.is_some(), "a round runs all of its calls before it appends");
            if pending.is_writer() {
                pending.is_sent = true;
                writers.push(*id);
                deadlines.push(pending.call.deadline);
            } else if !self.config.planted.has(EntityBug::EntityNamesUnlocked) {
                unused_names.extend(pending.names.iter().map(|name| name.lock));
            }
        }
        if self.has_bug(EntityBug::EntityReadsUnlocked) {
            entities.retain(|entity| {
                writers.iter().any(|id| self.calls[id].call.entities.contains(entity))
            });
        }
        assert!(
            writers.len() <= 1 || round.run.bytes <= round.max_bytes,
            "a shared append fits the limit"
        );
        // One caller's short timeout must not leave the others in doubt.
        let deadline = match self.has_bug(EntityBug::EntitySharesDeadline) {
            false => deadlines.into_iter().reduce(|one, other| Some(one?.max(other?))).flatten(),
            true => deadlines.into_iter().flatten().min(),
        };
        Next::Perform(
            Step::Appending,
            Task::Append(Append { writers, entities, unused_names, deadline }),
        )
    }

    pub(super) fn on_appended(&mut self, round: &mut Round<E>, outcome: Outcome<E>) -> Next<E> {
        match outcome {
            Outcome::Done => {
                if self.has_remote_callers() {
                    self.retries.on_commit(&locks_of(round));
                }
                self.conclude_all(round, Basis::Commit)
            }
            Outcome::Failed(error) => self.fail_writers(round, &error),
            // A remote caller has to back off itself.
            Outcome::Busy(error) if self.has_remote_callers() => self.fail_writers(round, &error),
            refusal => {
                self.recall(round);
                match refusal {
                    Outcome::Conflict { id, lock } => self.on_conflict(round, id, lock),
                    Outcome::Busy(_) => {
                        round.may_gather = true;
                        return Next::Perform(Step::Waiting, Task::Wait(self.now + BACKOFF));
                    }
                    refusal => self.on_not_appended(round, refusal),
                }
            }
        }
        Next::Again
    }

    /// Notes that the round's append is certainly not in the log, and ends the calls that only waited to learn that.
    fn recall(&mut self, round: &Round<E>) {
        for id in &round.calls {
            let Some(pending) = self.calls.get_mut(id) else { continue };
            pending.is_sent = false;
            if pending.call.deadline.is_some_and(|deadline| deadline <= self.now) {
                self.answer(*id, Answer::TimedOut, Basis::NoState);
            } else if self.is_closed {
                self.answer(*id, Answer::Closed, Basis::NoState);
            }
        }
    }

    fn on_not_appended(&mut self, round: &mut Round<E>, failure: Outcome<E>) {
        match failure {
            Outcome::Failed(error) => self.fail_writers(round, &error),
            Outcome::TooLong { limit, .. }
                if round.calls.len() > 1
                    && limit < round.max_bytes
                    && !self.has_bug(EntityBug::EntitySharesRefusal) =>
            {
                self.round_bytes = limit;
                round.max_bytes = limit;
                round.restart();
            }
            Outcome::TooLong { error, .. } | Outcome::Refused(error) => {
                self.on_refused(round, error)
            }
            _ => panic!("an outcome has to fit its task"),
        }
    }

    /// A refusal counts only for a decision that was alone. It is then that decision's result, and becomes final like any
    /// other, because the decision may want something else on a newer state.
    fn on_refused(&mut self, round: &mut Round<E>, error: E) {
        if let [only] = round.calls[..] {
            round.run.bytes = 0;
            if let Some(pending) = self.calls.get_mut(&only) {
                pending.verdict = Some(Verdict::Refused(Answer::Failed(error)));
            }
        } else if self.has_bug(EntityBug::EntitySharesRefusal) {
            self.fail_writers(round, &error);
        } else {
            for id in &round.calls {
                self.calls.get_mut(id).into_iter().for_each(|it| it.is_isolated |= it.is_writer());
            }
            self.defer_from(round, self.first_writer(round).max(1));
            round.restart();
        }
    }

    /// The index of the first call that has a transaction, or else the number of calls.
    pub(super) fn first_writer(&self, round: &Round<E>) -> usize {
        let is_writer = |id: &CallId| self.calls.get(id).is_some_and(|pending| pending.is_writer());
        round.calls.iter().position(is_writer).unwrap_or(round.calls.len())
    }

    /// Fails the calls that have transactions. The others need no append, and run again.
    fn fail_writers(&mut self, round: &mut Round<E>, error: &E) {
        for id in &round.calls {
            if self.calls.get(id).is_some_and(|pending| pending.is_writer())
                || self.has_bug(EntityBug::EntitySharesDoubt)
            {
                self.answer(*id, Answer::Failed(error.clone()), Basis::NoState);
            }
        }
        round.reload(Mark::NONE);
    }

    pub(super) fn on_staged(&mut self, round: &mut Round<E>, outcome: Outcome<E>) {
        let job = round.job.expect("only a job's decision is staged");
        match outcome {
            Outcome::Done => {
                // Many jobs may read one entity at the same time, so a read keeps it only after a conflict.
                let keeps = round.has_writers() || job.conflicts > 0;
                if keeps && !self.is_closed && !self.has_bug(EntityBug::EntityJobLosesPlace) {
                    let locks = round.entities.iter().map(|entity| entity.lock);
                    self.extend_hold(job.id, locks, job_lease(job.conflicts));
                }
                // The job still needs its claim, which its result or its lease will end.
                round.claimed.clear();
                let at = round.view().at;
                self.conclude_all(round, Basis::Read { at, end: round.end.unwrap_or(at) });
            }
            Outcome::Repeated(name, earlier) => {
                round.earlier.insert(name, earlier);
                self.recall(round);
                round.restart();
            }
            Outcome::Failed(error) => {
                self.answer(round.calls[0], Answer::Failed(error), Basis::NoState);
                round.restart();
            }
            _ => panic!("an outcome has to fit its task"),
        }
    }
}
