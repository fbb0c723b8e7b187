//! Checks that every answer, also a refusal, is one that the call could have got alone, at some moment between its start
//! and its end. `fold.rs` has the states at each moment, and `failures.rs` judges the errors that depend on no state.
//!
//! A call's moments begin after all that any client had been fed, or any answer had shown, when the call began. They end
//! with the longest log on any disk when it was answered. A call that is in the log has only the moment of its commit.

use std::collections::BTreeMap;

use waltz_client::{Mark, PartitionId};

use super::failures;
use super::fold::{Commit, Effect, Fold};
use super::model::{Change, Ledger};
use super::observations::{Call, End, Observed};
use super::request::{
    Answer, Attachment, Decision, NameStyle, OnShortage, Request, SHORTAGE, replacements,
};
use crate::plan::Plan;

/// An answer that a call can get alone, and what it appends then.
type Outcome = (Answer, Vec<Effect>);

struct Oracle<'a> {
    plan: &'a Plan,
    observed: &'a Observed,
    folds: &'a BTreeMap<PartitionId, Fold>,
    commits: BTreeMap<usize, &'a Commit>,
    /// The first commit with each request name.
    names: BTreeMap<(PartitionId, u64), &'a Commit>,
    violations: Vec<String>,
}

/// Returns the violations.
pub(super) fn judge(
    plan: &Plan,
    observed: &Observed,
    folds: &BTreeMap<PartitionId, Fold>,
) -> Vec<String> {
    let (commits, names, violations) = Default::default();
    let mut oracle = Oracle { plan, observed, folds, commits, names, violations };
    for (partition, fold) in folds {
        oracle.violations.extend(fold.violations.iter().map(|it| format!("{partition}: {it}")));
        oracle.check_commits(*partition, fold);
        oracle.check_call_order(fold);
        oracle.check_jobs(*partition, fold);
    }
    oracle.check_answers();
    oracle.violations
}

impl<'a> Oracle<'a> {
    fn accuse(&mut self, number: usize, problem: &str) {
        let Call { request, partition, began, .. } = &self.observed.calls[number];
        let began = began.0 / 1_000_000;
        let call = format!("call {number} in {partition}, from {began} ms");
        self.violations.push(format!("{call}, {problem}: {request:?}"));
    }

    /// Checks that each call is in the log at most once, with exactly what it would append alone at that place.
    fn check_commits(&mut self, partition: PartitionId, fold: &'a Fold) {
        for commit in &fold.commits {
            let call = &self.observed.calls[commit.call];
            if self.commits.insert(commit.call, commit).is_some() || call.partition != partition {
                self.accuse(commit.call, "is committed twice, or in another partition");
                continue;
            }
            let outcomes = self.alone(commit.call, commit.moment);
            if !outcomes.iter().any(|(_, effects)| *effects == commit.effects) {
                self.accuse(commit.call, &format!("has {commit:?} instead of {outcomes:?}"));
            }
            if let Some(name) = call.request.decision().and_then(|decision| decision.name) {
                self.names.entry((partition, name.number)).or_insert(commit);
            }
        }
    }

    /// Checks that the decisions of one client on one entity have succeeded in call order.
    fn check_call_order(&mut self, fold: &Fold) {
        let mut latest = BTreeMap::new();
        for &Commit { call: number, .. } in &fold.commits {
            let call = &self.observed.calls[number];
            if !matches!(call.end, Some(End { answer: Answer::Decided(_), .. })) {
                continue;
            }
            for entity in call.request.entities() {
                let earlier = latest.insert((call.caller.client, entity), number);
                if let Some(earlier) = earlier.filter(|earlier| *earlier > number) {
                    self.accuse(number, &format!("was overtaken by call {earlier}"));
                }
            }
        }
    }

    fn check_jobs(&mut self, partition: PartitionId, fold: &Fold) {
        let job_of = |commit: &Commit| self.observed.calls[commit.call].request.decision()?.job;
        let credited: Vec<_> = fold.commits.iter().filter_map(job_of).collect();
        for job in &fold.jobs {
            let count = credited.iter().filter(|credited| *credited == job).count();
            if count != 1 {
                self.violations.push(format!("{partition}: job {job} has {count} credits"));
            }
        }
    }

    fn check_answers(&mut self) {
        // Entry `n` has, for each partition, the mark that the first `n` answers have shown to be committed.
        let mut shown = vec![BTreeMap::<PartitionId, Mark>::new()];
        for &number in &self.observed.answered {
            let call = &self.observed.calls[number];
            let end = call.end.as_ref().expect("it was answered");
            let known = shown[call.answered].get(&call.partition).copied().unwrap_or_default();
            let mut marks = shown[shown.len() - 1].clone();
            let judged = self.check_answer(number, end, known.max(call.fed));
            match judged
                .and_then(|mark| failures::check_duration(self.observed, call, end).map(|()| mark))
            {
                Ok(mark) => {
                    let newest = marks.entry(call.partition).or_default();
                    *newest = mark.max(*newest);
                }
                Err(problem) => self.accuse(number, &format!("got {:?}, {problem}", end.answer)),
            }
            shown.push(marks);
        }
    }

    /// Returns the mark that the answer shows to be committed. `known` was committed before the call.
    fn check_answer(&self, number: usize, end: &End, known: Mark) -> Result<Mark, String> {
        let call = &self.observed.calls[number];
        let commit = self.commits.get(&number);
        let fold = &self.folds[&call.partition];
        match (&end.answer, commit) {
            (Answer::Staged, _) => return Ok(Mark::NONE),
            (Answer::Failed(error), Some(_)) if !error.is_in_doubt() => {
                return Err("but is in the log".to_owned());
            }
            (Answer::Failed(error), _) => {
                return failures::justify(self.plan, self.observed, call, error)
                    .map(|()| Mark::NONE);
            }
            _ => {}
        }
        let (first, last) = (fold.moment(known), fold.moment(end.stored));
        let effects = commit.map_or(&[][..], |commit| &commit.effects);
        let explains = |moment: &usize| {
            let is_same = |(answer, its): &Outcome| is_like(&end.answer, answer) && its == effects;
            self.alone(number, *moment).iter().any(is_same)
        };
        let moment = match commit {
            Some(commit) => Some(commit.moment).filter(explains).map(|before| before + 1),
            None => (first..=last).find(explains),
        };
        match moment {
            Some(moment) if moment <= last => Ok(fold.mark(moment)),
            Some(_) => Err("before any disk had its changes".to_owned()),
            None if commit.is_some() => Err(format!("but has {commit:?}")),
            None => {
                let stale = (0..first).rfind(explains).map(|moment| fold.mark(moment));
                let stale = stale.map(|mark| format!(" (it was right at {mark})"));
                let expected = self.alone(number, first);
                Err(format!(
                    "which is wrong from {known} to {}{}, instead of {expected:?}",
                    end.stored,
                    stale.unwrap_or_default()
                ))
            }
        }
    }

    /// Returns what a call can come to, if it runs alone at a moment. Where it has several reasons to fail, any will do.
    fn alone(&self, number: usize, moment: usize) -> Vec<Outcome> {
        let Call { caller, request, partition, .. } = &self.observed.calls[number];
        let entities = request.entities().into_iter();
        let fold = &self.folds[partition];
        let states: Vec<_> =
            entities.map(|it| fold.state(it, moment, caller.reads_notes)).collect();
        let blocking = states.iter().filter_map(|state| state.err());
        let mut refusals: Vec<_> = blocking.map(Answer::Unreadable).collect();
        if self.folds[&PartitionId(0)].layout != Some(caller.partitions) {
            refusals.push(Answer::WrongLayout);
        }
        match request {
            Request::Decide(Decision { legs, versions, .. })
                if legs
                    .iter()
                    .zip(versions)
                    .any(|(leg, it)| fold.is_changed(leg.0, *it, moment)) =>
            {
                return vec![(Answer::Stale, Vec::new())];
            }
            Request::Decide(decision) => {
                refusals.extend(self.repeats(*partition, decision, moment));
                if refusals.is_empty() {
                    return self.decide(number, decision, states.into_iter().flatten().collect());
                }
            }
            Request::Repair(entity, id, amounts) if states[0] == Err(*id) => {
                let repair = Effect::Repair(*entity, *id, replacements(number, amounts));
                return vec![(Answer::Repaired, vec![repair])];
            }
            Request::Repair(..) => refusals.extend(states[0].is_ok().then_some(Answer::NotBlocked)),
        }
        refusals.into_iter().map(|answer| (answer, Vec::new())).collect()
    }

    /// Returns the answers for a decision whose name is already in the log, one for each transaction of the first attempt.
    fn repeats(&self, partition: PartitionId, decision: &Decision, moment: usize) -> Vec<Answer> {
        let Some(name) = decision.name else { return Vec::new() };
        let first = self.names.get(&(partition, name.number));
        let Some(first) = first.filter(|first| first.moment < moment) else { return Vec::new() };
        let request = &self.observed.calls[first.call].request;
        let options = |decision: &Decision| match decision.name.map(|name| name.style) {
            Some(NameStyle::Call { fingerprint, stores_answer }) => (fingerprint, stores_answer),
            _ => (None, false),
        };
        let (fingerprint, wants_answer) = options(decision);
        let (first_fingerprint, has_answer) = request.decision().map(options).unwrap_or_default();
        let is_reused = fingerprint.zip(first_fingerprint).is_some_and(|(one, other)| one != other);
        let state = |entity| self.folds[&partition].state(entity, first.moment, true).ok();
        let stored: Option<Vec<_>> = request.entities().into_iter().map(state).collect();
        let answer = |id: &_| match is_reused {
            true => Answer::Reused(*id),
            false => Answer::Repeated(*id, stored.clone().filter(|_| wants_answer && has_answer)),
        };
        first.ids.iter().map(answer).collect()
    }

    fn decide(&self, number: usize, decision: &Decision, states: Vec<Ledger>) -> Vec<Outcome> {
        let refusal = |answer| (answer, Vec::new());
        let Some(postings) = decision.run(number, &states) else {
            return vec![refusal(match decision.on_shortage {
                OnShortage::Panic => Answer::Panicked(SHORTAGE.to_owned()),
                _ => Answer::Declined(states),
            })];
        };
        let mut refusals = Vec::new();
        let mut effects = Vec::new();
        for ((posting, state), (entity, _)) in postings.into_iter().zip(&states).zip(&decision.legs)
        {
            let Some(posting) = posting else { continue };
            let applied = state.after(&Change::<u64>::Post(posting.clone(), String::new()));
            refusals.extend(applied.err().map(Answer::Rejected).map(refusal));
            effects.push(Effect::Post(*entity, posting));
        }
        if !effects.is_empty() && decision.padding >= self.plan.record_bytes as usize {
            refusals.push(refusal(Answer::TooLarge));
        }
        effects
            .extend((decision.attachment == Some(Attachment::Receipt)).then_some(Effect::Receipt));
        effects.sort();
        if refusals.is_empty() { vec![(Answer::Decided(states), effects)] } else { refusals }
    }
}

/// Compares two answers. An error may have more text around the application's message.
fn is_like(answer: &Answer, expected: &Answer) -> bool {
    match (answer, expected) {
        (Answer::Rejected(text), Answer::Rejected(message))
        | (Answer::Panicked(text), Answer::Panicked(message)) => text.contains(message),
        _ => answer == expected,
    }
}
