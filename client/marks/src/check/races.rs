//! The Locks check: if a decision would commit after another transaction, that transaction must not change its outcome.
//!
//! The check walks through the log once. Near the position at which a decision ran, it executes the decision before
//! and after each transaction. At that position, it also races the decision against the next ones and against itself.

use std::collections::{BTreeMap, BTreeSet};

use super::diagnosis::{Race, find_mixed_types};
use super::lock_texts::LockTexts;
use super::outcome::{Field, Outcome};
use super::record::Group;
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

/// A decision, and what the check has learnt about it.
struct Subject<'a> {
    decision: &'a SubmittedDecision,
    /// How many groups of the log precede its execution.
    origin: usize,
    /// What it has committed in the test.
    committed: Option<&'a Group>,
    /// Its outcomes after so many groups of the log.
    outcomes: BTreeMap<usize, Outcome>,
    /// The fields that vary between executions on one state, such as new ids, times and ciphertexts.
    noise: BTreeSet<Field>,
    /// `None` until it is executed.
    reads: Option<bool>,
    race: Option<Race>,
    /// How it behaves differently from the test on the same state. It completes "it ...".
    deviation: Option<String>,
    /// Whether it now decides about something else, so that its races say nothing.
    has_other_locks: bool,
}

impl Subject<'_> {
    fn is_open(&self) -> bool {
        self.reads != Some(false) && self.race.is_none()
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
                if let Some(race) = subject.race.as_ref().filter(|_| !subject.has_other_locks) {
                    let name = &subject.decision.name;
                    return Ok(Err(race.describe(name, self.texts(), self.test.trial_lock)));
                }
            }
        }
        if let Some(message) = find_mixed_types(self.log, self.texts()) {
            return Ok(Err(message));
        }
        for Subject { decision, committed, deviation, .. } in &self.subjects {
            if let Some((group, deviation)) = committed.zip(deviation.as_ref()) {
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
                && (subject.origin.saturating_sub(EARLIER)..=subject.origin + LATER)
                    .contains(&position)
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
        let before = self.outcome_at(index, origin).await?;
        let Ok(own) = &before.appended else {
            // The vault refuses to encrypt for a person whom the test has erased since.
            let is_excused = log[origin..].iter().any(Group::is_erasure);
            self.subjects[index].deviation = (!is_excused).then(|| before.describe());
            return Ok(());
        };
        // A second call has its own new ids, and so may have other locks.
        let twin = self.execute(index, &log[..origin]).await?;
        let subject = &mut self.subjects[index];
        if let (Ok(twin_group), Some(committed)) = (&twin.appended, subject.committed) {
            subject.noise.extend(before.differences(&twin));
            let stable = twin_group.locks();
            let original = committed.locks();
            subject.has_other_locks =
                own.locks().iter().any(|lock| stable.contains(lock) && !original.contains(lock));
            subject.deviation =
                subject.has_other_locks.then(|| format!("{}, with other locks", before.describe()));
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
        for run in 0..2 * CONFIRMATIONS {
            if fields.is_empty() || !self.subjects[index].is_open() {
                return Ok(());
            }
            // The states alternate without a period, which a counter or a clock could share.
            let is_after = run.count_ones().is_multiple_of(2);
            let (state, first) = if is_after { (state, &after) } else { (earlier, &before) };
            let noise = first.differences(&self.execute(index, state).await?);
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
        let found = log.iter().position(|group| {
            is_own(group)
                && !is_seen(group)
                && Some(group.last().data()) == decision.data.as_deref()
        });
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
                outcomes: BTreeMap::new(),
                noise: BTreeSet::new(),
                reads: None,
                race: None,
                deviation: None,
                has_other_locks: false,
            });
        }
    }
    subjects
}
