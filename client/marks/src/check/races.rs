//! The Locks check: if a decision would commit after another transaction, that transaction must not change its outcome.
//!
//! The check walks through the log once. Near the position at which a decision ran, it executes the decision before
//! and after each transaction. At that position, it also races the decision against the next ones and against itself.

use std::collections::{BTreeMap, BTreeSet};

use super::choice::Change;
use super::diagnosis::Race;
use super::lock_texts::LockTexts;
use super::outcome::{Field, Outcome};
use super::record::{Group, Record};
use super::sandbox::{Sandbox, Stop};
use super::setup::{CheckedTest, SubmittedDecision};
use crate::observer::Observer;
use crate::rows::Table;

/// How many earlier transactions a decision is raced against.
const EARLIER: usize = 8;
/// How many later transactions, and later decisions.
const LATER: usize = 3;
/// How many equal calls race each other.
const EQUAL_CALLS: usize = 16;
/// How many decisions of one test are checked that have the same name and event, or that append nothing.
const PER_KIND: usize = 16;
/// How often a difference has to recur on each state, so that chance does not explain it.
const CONFIRMATIONS: usize = 16;
/// After so many of these executions, the noise is known well enough to recognize a further choice.
const RUNS_BEFORE_CHOICE: usize = 4;

/// A decision, and what the check has learnt about it.
struct Subject<'a> {
    decision: &'a SubmittedDecision,
    /// How many groups of the log precede its execution.
    origin: usize,
    /// What it has committed in the test.
    committed: Option<&'a Group>,
    /// The positions of the groups that its partition committed while it ran. It may have seen some of them, or none.
    concurrent: Vec<usize>,
    /// Its outcomes after so many groups of the log.
    outcomes: BTreeMap<usize, Outcome>,
    /// The fields that vary between executions on one state, such as new ids, times and ciphertexts.
    noise: BTreeSet<Field>,
    /// `None` until it is executed.
    reads: Option<bool>,
    race: Option<Race>,
    deviation: Option<Deviation>,
}

/// How a decision behaves differently from the test on the same state.
struct Deviation {
    /// It completes "it ...".
    text: String,
    /// Whether it now decides about something else, so that its races say nothing.
    has_other_locks: bool,
}

impl Subject<'_> {
    fn is_open(&self) -> bool {
        self.reads != Some(false) && self.race.is_none()
    }

    /// Whether it is raced against the group at this position of the log.
    fn is_near(&self, position: usize) -> bool {
        (self.origin.saturating_sub(EARLIER)..=self.origin + LATER).contains(&position)
            || self.concurrent.contains(&position)
    }
}

pub(super) struct Races<'a, 'b, E> {
    sandbox: &'a mut Sandbox<'b, E>,
    test: &'a CheckedTest,
    log: &'a [Group],
    observer: &'a Observer,
    tables: &'a [Table],
    subjects: Vec<Subject<'a>>,
}

impl<'a, 'b, E> Races<'a, 'b, E> {
    pub(super) fn new(
        sandbox: &'a mut Sandbox<'b, E>,
        test: &'a CheckedTest,
        log: &'a [Group],
        observer: &'a Observer,
        tables: &'a [Table],
    ) -> Self {
        Self { sandbox, test, log, observer, tables, subjects: subjects(test, log) }
    }

    /// Returns how many decisions have read the database, or the message about a mistake.
    pub(super) async fn check(mut self) -> Result<Result<usize, String>, Stop<E>> {
        self.sandbox.rewind().await?;
        for position in 0..=self.log.len() {
            let exposed = self.exposed_to_next(position).await?;
            for index in 0..self.subjects.len() {
                if self.subjects[index].origin == position {
                    self.race_at_origin(index).await?;
                }
            }
            for (index, before) in exposed {
                let after = self.outcome_at(index, position + 1).await?;
                let state = &self.log[..=position];
                let other = self.log[position].main();
                let source = format!(
                    "transaction {} of partition {}",
                    other.view().id(),
                    other.partition().0
                );
                self.compare(index, state, before, after, source).await?;
            }
            // A race counts once its decision is known to be the same as in the test.
            for subject in self.subjects.iter().filter(|it| it.origin <= position) {
                if let Some(race) = &subject.race
                    && !subject.deviation.as_ref().is_some_and(|it| it.has_other_locks)
                {
                    let name = &subject.decision.name;
                    return Ok(Err(race.describe(name, self.texts(), self.test.trial_lock)));
                }
            }
        }
        for Subject { decision, committed, deviation, .. } in &self.subjects {
            if let Some((group, Deviation { text: deviation, .. })) =
                committed.zip(deviation.as_ref())
            {
                let name = &decision.name;
                let record = group.main();
                return Err(Stop::Unable(format!(
                    "the decision {name} has appended {record}, but on the same rows it now {deviation}. The \
                     Locks check executes decisions again after the test, so their variables and mocks must not \
                     have changed. To leave this decision out, add ({:?}, \"*\") to `allow`",
                    record.event()
                )));
            }
        }
        Ok(Ok(self.subjects.iter().filter(|it| it.reads == Some(true)).count()))
    }

    fn texts(&self) -> LockTexts {
        LockTexts::new(self.observer.lock().lock_texts.clone(), self.tables)
    }

    /// Whether the outcome would be committed after `other`, and the application has not allowed that.
    fn is_exposed(&self, outcome: &Outcome, other: &Group) -> bool {
        let allows = |(own, theirs): &(String, String)| {
            outcome.appended.as_ref().is_ok_and(|group| group.has_event(own))
                && (theirs == "*" || other.has_event(theirs))
        };
        outcome.commits_after(other) && !self.test.options.allow.iter().any(allows)
    }

    /// The decisions, with their outcomes, that would commit after the log's group at this position.
    async fn exposed_to_next(&mut self, position: usize) -> Result<Vec<(usize, Outcome)>, Stop<E>> {
        let mut exposed = Vec::new();
        let trial_lock = self.test.trial_lock;
        // An erasure has no lock that a decision could check.
        let Some(other) = self.log.get(position).filter(|it| !it.is_erasure()) else {
            return Ok(exposed);
        };
        for index in 0..self.subjects.len() {
            let subject = &self.subjects[index];
            if subject.is_open()
                && subject.is_near(position)
                && !subject
                    .committed
                    .is_some_and(|it| it == other || it.conflicts_with(other, trial_lock))
            {
                let outcome = self.outcome_at(index, position).await?;
                if self.is_exposed(&outcome, other) {
                    exposed.push((index, outcome));
                }
            }
        }
        Ok(exposed)
    }

    async fn race_at_origin(&mut self, index: usize) -> Result<(), Stop<E>> {
        let log = self.log;
        let origin = self.subjects[index].origin;
        let committed = self.subjects[index].committed;
        if let Some(committed) = committed {
            self.compare_with_test(index, committed).await?;
        }
        let before = self.outcome_at(index, origin).await?;
        let Ok(own) = &before.appended else { return Ok(()) };
        let twin = self.execute(index, &log[..origin]).await?;
        if twin.appended.is_ok() && committed.is_some() {
            self.subjects[index].noise.extend(before.differences(&twin));
        }
        for rival in (index + 1..self.subjects.len()).take(LATER) {
            let conflicts =
                self.subjects[rival].committed.is_some_and(|it| own.conflicts_with(it, None));
            if self.subjects[index].is_open()
                && !conflicts
                && let Ok(other) = self.outcome_at(rival, origin).await?.appended
            {
                let source = format!("a concurrent call of {}", self.subjects[rival].decision.name);
                self.race(index, &[&log[..origin], &[other]].concat(), &before, source).await?;
            }
        }
        let mut state = log[..origin].to_vec();
        let mut latest = Some(twin);
        for count in 1..EQUAL_CALLS {
            let Some(Outcome { appended: Ok(other), .. }) = latest else { break };
            state.push(other);
            let source = format!("an equal call (with {} calls at once)", count + 1);
            latest = self.race(index, &state, &before, source).await?;
        }
        Ok(())
    }

    /// Notes a deviation unless the decision repeats its transaction on one of the states that it may have seen.
    async fn compare_with_test(&mut self, index: usize, committed: &Group) -> Result<(), Stop<E>> {
        let origin = self.subjects[index].origin;
        let Some(deviation) = self.deviation_at(index, origin, committed).await? else {
            return Ok(());
        };
        for position in self.subjects[index].concurrent.clone() {
            if self.deviation_at(index, position, committed).await?.is_none() {
                return Ok(());
            }
        }
        // The vault refuses to encrypt for a person whom the test has erased since.
        if deviation.has_other_locks || !self.log[origin..].iter().any(Group::is_erasure) {
            self.subjects[index].deviation = Some(deviation);
        }
        Ok(())
    }

    async fn deviation_at(
        &mut self,
        index: usize,
        position: usize,
        committed: &Group,
    ) -> Result<Option<Deviation>, Stop<E>> {
        let outcome = self.outcome_at(index, position).await?;
        let Ok(own) = &outcome.appended else {
            return Ok(Some(Deviation { text: outcome.describe(), has_other_locks: false }));
        };
        let original = committed.locks();
        let mut other_locks = own.locks();
        other_locks.retain(|lock| !original.contains(lock));
        // A lock on a new id, or on a random choice, does not recur in each execution.
        for _ in 0..CONFIRMATIONS {
            if other_locks.is_empty() {
                break;
            }
            let again = self.execute(index, &self.log[..position]).await?.appended;
            let recurring = again.map(|group| group.locks()).unwrap_or_default();
            other_locks.retain(|lock| recurring.contains(lock));
        }
        let text = format!("{}, with other locks", outcome.describe());
        Ok((!other_locks.is_empty()).then_some(Deviation { text, has_other_locks: true }))
    }

    /// Races a decision against the last group of `state`, which is not in the log. Returns the outcome after that
    /// group, unless the two conflict or the database refuses the group.
    async fn race(
        &mut self,
        index: usize,
        state: &[Group],
        before: &Outcome,
        source: String,
    ) -> Result<Option<Outcome>, Stop<E>> {
        if !self.subjects[index].is_open()
            || !state.last().is_some_and(|other| self.is_exposed(before, other))
            || self.sandbox.move_to(state).await?.is_err()
        {
            return Ok(None);
        }
        let after = self.execute(index, state).await?;
        self.compare(index, state, before.clone(), after.clone(), source).await?;
        Ok(Some(after))
    }

    /// Notes a race if the outcomes before and after the last group of `state` differ in more than noise.
    async fn compare(
        &mut self,
        index: usize,
        state: &[Group],
        before: Outcome,
        after: Outcome,
        source: String,
    ) -> Result<(), Stop<E>> {
        let (other, earlier) = state.split_last().expect("the state has the other transaction");
        let mut fields = &before.differences(&after) - &self.subjects[index].noise;
        let mut new_locks = &after.checked_locks() - &before.checked_locks();
        for run in 0..2 * CONFIRMATIONS {
            if fields.is_empty() || !self.subjects[index].is_open() {
                return Ok(());
            }
            let change =
                Change { before: &before, after: &after, fields: &fields, new_locks: &new_locks };
            if run == RUNS_BEFORE_CHOICE && change.is_further_choice(self.sandbox, state).await? {
                return Ok(());
            }
            // The states alternate without a period, which a counter or a clock could share.
            let is_after = run.count_ones().is_multiple_of(2);
            let (state, first) = if is_after { (state, &after) } else { (earlier, &before) };
            let again = self.execute(index, state).await?;
            if is_after {
                new_locks = &new_locks & &again.checked_locks();
            }
            let noise = first.differences(&again);
            if noise.contains(&Field::Verdict) {
                return Ok(());
            }
            fields = &fields - &noise;
            self.subjects[index].noise.extend(noise);
        }
        self.subjects[index].race = fields.pop_first().map(|field| Race {
            before,
            after,
            field,
            other: other.clone(),
            source,
        });
        Ok(())
    }

    async fn outcome_at(&mut self, index: usize, position: usize) -> Result<Outcome, Stop<E>> {
        if let Some(outcome) = self.subjects[index].outcomes.get(&position) {
            return Ok(outcome.clone());
        }
        let outcome = self.execute(index, &self.log[..position]).await?;
        self.subjects[index].outcomes.insert(position, outcome.clone());
        Ok(outcome)
    }

    async fn execute(&mut self, index: usize, state: &[Group]) -> Result<Outcome, Stop<E>> {
        self.sandbox.move_to(state).await?.map_err(|refused| {
            let record = state[refused.position].main();
            Stop::Unable(format!("`apply` fails when it gets {record} again: {}", refused.error))
        })?;
        let subject = &mut self.subjects[index];
        let (outcome, has_read) = self.sandbox.decide(subject.decision, self.test.now).await?;
        *subject.reads.get_or_insert_default() |= has_read;
        Ok(outcome)
    }
}

/// Finds the position of each decision in the log, and chooses those that are checked.
fn subjects<'a>(test: &'a CheckedTest, log: &'a [Group]) -> Vec<Subject<'a>> {
    let mut subjects = Vec::new();
    let mut counts = BTreeMap::new();
    let mut previous = 0;
    for decision in &test.decisions {
        let is_own = |group: &Group| group.partition() == decision.partition;
        let is_seen = |group: &Group| group.last().view().id().0 < decision.mark.count();
        let is_committed = |record: &Record| Some(record.view().id()) == decision.committed;
        let found = log.iter().position(|it| is_own(it) && it.records().iter().any(is_committed));
        let seen = log.iter().rposition(|it| is_own(it) && is_seen(it)).map_or(0, |last| last + 1);
        let origin = found.unwrap_or(seen.max(previous));
        let committed = found.map(|it| &log[it]);
        previous = origin + usize::from(found.is_some());
        let count =
            counts.entry((&decision.name, committed.map(|it| it.main().event()))).or_insert(0);
        *count += 1;
        let excludes = |(event, other): &(String, String)| {
            other == "*" && committed.is_some_and(|group| group.has_event(event))
        };
        if *count <= PER_KIND && !test.options.allow.iter().any(excludes) {
            subjects.push(Subject {
                decision,
                origin,
                committed,
                concurrent: (seen..origin).filter(|it| is_own(&log[*it])).collect(),
                outcomes: BTreeMap::new(),
                noise: BTreeSet::new(),
                reads: None,
                race: None,
                deviation: None,
            });
        }
    }
    subjects
}
