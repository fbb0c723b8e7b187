//! Checks that every answer is one that the call could have got alone, at some moment between its start and its end.
//!
//! The reference is [`alone`], which runs a decision on a plain fold of the log. The log only grows, so each commit and
//! each answer is checked at once. The order of calls is checked at the end of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_entities::{Answer, Claim, GIVE_UP_AFTER, LONGEST_LEASE, RESULT_DELAY};
use waltz_protocol::id::{ClientId, Mark, TransactionId};
use waltz_protocol::time::Time;

use crate::bank::{Decision, Error, Key, Run};
use crate::callers::CallRecord;
use crate::log::Log;
use crate::world::{InstanceId, World};

/// An instance gets its turn if this many of its attempts fit in the longest lease.
const ATTEMPTS_PER_LEASE: u32 = 4;

/// What a decision does on the states at a mark. `Err` has any answer other than [`Answer::Final`].
fn alone(decision: &Decision, log: &Log, at: Mark) -> Result<Run, Answer<Error>> {
    let accounts = log.accounts(at);
    let fail = |error| Err(Answer::Failed(error));
    if let Some(key) = decision.keys.iter().find(|key| accounts[key.0].damage.is_some()) {
        return fail(Error::Blocked(*key));
    }
    let run = decision.run(accounts);
    let earlier = run.request.and_then(|name| log.find(name.lock()));
    if let Some(earlier) = earlier.filter(|earlier| at.includes(earlier.id)) {
        return Err(match (decision.fingerprint, &earlier.fingerprint) {
            (Some(own), Some(stored)) if own.to_string() != *stored => Answer::Reused(earlier.id),
            _ => Answer::Repeated(earlier.clone()),
        });
    }
    let flaw = decision.flaw.filter(|_| !run.changes.is_empty());
    if flaw == Some(Error::Unwritable) {
        return fail(Error::Unwritable);
    }
    if log.breaks(decision.unless, at) {
        return fail(Error::ConditionFailed);
    }
    let mut changed = *accounts;
    for (key, amount) in &run.changes {
        changed[key.0] = changed[key.0].add(*amount).map_err(Answer::Failed)?;
    }
    for account in changed {
        account.copy().map_err(Answer::Failed)?;
    }
    let is_too_long = !run.changes.is_empty() && decision.bytes() > log.limit;
    match flaw {
        Some(Error::Unregistered) => fail(Error::Unregistered),
        _ if is_too_long => fail(Error::TooLong),
        Some(error) => fail(error),
        None => Ok(run),
    }
}

/// Whether an answer leaves open if the call is committed.
fn is_in_doubt(answer: &Answer<Error>) -> bool {
    matches!(
        answer,
        Answer::InDoubt | Answer::Cancelled | Answer::Failed(Error::InDoubt(_) | Error::Expired(_))
    )
}

impl World {
    /// Checks a decision's record just before it is committed.
    pub(crate) fn check_commit(&mut self, number: usize, run: &Run) {
        let at = self.log.end();
        let call = &mut self.calls[number];
        let expected = alone(&call.decision, &self.log, at);
        assert!(
            expected.as_ref() == Ok(run),
            "call {number} commits {run:?}, but alone it gives {expected:?}"
        );
        assert!(call.committed.replace(at.next()).is_none(), "call {number} is committed twice");
        if let Some(answer) = &call.answer {
            let is_staged = call.job.is_some() && *answer == Answer::Final;
            assert!(
                is_in_doubt(answer) || is_staged,
                "call {number} is committed after {answer:?}"
            );
        }
    }

    /// Checks an answer, and returns the marks at which the call may have taken effect, if it rests on a state.
    pub(crate) fn check_answer(&self, number: usize, answer: &Answer<Error>) -> Vec<Mark> {
        let call = &self.calls[number];
        assert_eq!(call.answer, None, "call {number} gets a second answer, {answer:?}");
        if let Some(deadline) = call.deadline {
            assert!(self.now <= deadline + RESULT_DELAY, "call {number} outlasts its timeout");
        }
        if let Some(id) = call.committed {
            assert!(
                *answer == Answer::Final || is_in_doubt(answer),
                "call {number} gets {answer:?}, although it is committed"
            );
            return Vec::from_iter((*answer == Answer::Final).then_some(Mark::before(id)));
        }
        if let Some(has_cause) = self.has_cause(call, answer) {
            assert!(has_cause, "call {number} gets {answer:?} without a cause");
            return Vec::new();
        }
        let result = match answer {
            Answer::Final => Ok(call.run.clone().expect("a result comes from a run")),
            other => Err(other.clone()),
        };
        let has_changes = result.as_ref().is_ok_and(|run| !run.changes.is_empty());
        assert!(!has_changes || call.job.is_some(), "call {number} succeeds without its commit");
        let marks =
            self.marks_since(call).filter(|at| alone(&call.decision, &self.log, *at) == result);
        let marks = Vec::from_iter(marks);
        assert!(
            !marks.is_empty(),
            "call {number} gets {result:?}, which it could not get alone; now it gives {:?}",
            alone(&call.decision, &self.log, self.log.end())
        );
        marks
    }

    /// The log's ends since a call began.
    fn marks_since(&self, call: &CallRecord) -> impl Iterator<Item = Mark> + use<> {
        let counts = call.first_mark.count()..=self.log.end().count();
        counts.map(|count| Mark::before(TransactionId(count)))
    }

    /// Whether an answer has its cause. Returns `None` for the result of a decision.
    fn has_cause(&self, call: &CallRecord, answer: &Answer<Error>) -> Option<bool> {
        let instance = &self.instances[call.instance];
        let has_passed = |time: Time| call.deadline.is_some_and(|deadline| deadline <= time);
        Some(match *answer {
            Answer::Failed(Error::Unavailable(time)) => time >= call.started,
            Answer::Failed(Error::InDoubt(time)) => call.is_sent && time >= call.started,
            Answer::Failed(Error::Expired(deadline)) => call.is_sent && has_passed(deadline),
            Answer::Failed(Error::Blocked(key)) => {
                let is_blocked = |at| self.log.accounts(at)[key.0].damage.is_some();
                call.decision.keys.contains(&key) && self.marks_since(call).any(is_blocked)
            }
            Answer::InDoubt => call.is_sent && has_passed(self.now),
            Answer::TimedOut => has_passed(self.now),
            Answer::Cancelled => call.is_cancelled,
            Answer::Closed => instance.is_closed,
            Answer::Overloaded(count) => {
                call.started == self.now
                    && count >= instance.options.max_calls
                    && count == instance.unanswered - 1
            }
            Answer::Contended { attempt, .. } => {
                let is_hopeless = attempt * ATTEMPTS_PER_LEASE > LONGEST_LEASE;
                assert!(
                    is_hopeless || self.disturbed_at >= call.started,
                    "a call whose attempts take {attempt:?} never gets its turn"
                );
                self.now.since(call.started) >= GIVE_UP_AFTER
            }
            Answer::Final | Answer::Failed(_) | Answer::Repeated(_) | Answer::Reused(_) => {
                return None;
            }
        })
    }

    /// Checks that one choice of moments explains all answers, and keeps each instance's call order on each entity. A job
    /// may continue before other calls, and a call in doubt may be committed after them.
    pub(crate) fn check_order(&self) {
        let mut floors = BTreeMap::<(InstanceId, _), Mark>::new();
        let calls = self.calls.iter().enumerate();
        for (number, call) in calls.filter(|(_, it)| it.job.is_none() && !it.marks.is_empty()) {
            let lines = || call.decision.keys.iter().map(|key| (call.instance, *key));
            let floor = lines().filter_map(|line| floors.get(&line)).max().copied();
            let Some(at) = call.marks.iter().find(|at| Some(**at) >= floor) else {
                panic!("call {number} takes effect before an earlier call on its entity");
            };
            let at = call.committed.map_or(*at, TransactionId::mark);
            floors.extend(lines().map(|line| (line, at)));
        }
    }

    /// Checks that a round which ends has no open claim of an entity. After a fault, or if the entity was blocked, the
    /// round may not see its claim, and the lease has to end it.
    pub(crate) fn check_unclaimed(&self, instance: InstanceId, key: Key) {
        let claims = self.log.claims(key, self.log.end());
        let mut others = claims.clone();
        let client = ClientId(instance as u64);
        others.on_claim(Claim { id: self.log.end().next(), client, lease: Duration::ZERO });
        let is_excused = self.disturbed_at > Time::ZERO
            || self.instances[instance].is_closed
            || self.log.accounts(self.log.end())[key.0].damage.is_some();
        assert!(claims == others || is_excused, "a round leaves its claim of {key} behind");
    }

    /// Checks that no call has waited for longer than this.
    pub(crate) fn check_latency(&self, longest: Duration) {
        for (number, call) in self.calls.iter().enumerate() {
            let time = call.ended.since(call.started);
            assert!(time <= longest, "call {number} is held up for {time:?}");
        }
    }

    /// Checks that the decisions have run at most this often for each call, on average.
    pub(crate) fn check_cost(&self, runs_per_call: usize) {
        let (runs, calls) = (self.calls.iter().map(|it| it.runs).sum::<usize>(), self.calls.len());
        assert!(runs <= runs_per_call * calls, "{calls} calls cost too many runs: {runs}");
    }
}
