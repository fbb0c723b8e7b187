//! A model of the client's driver. It performs the machine's tasks as `io.rs` describes them, and decides nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use waltz_entities::{
    Append, CallId, Entity, Input, Loaded, Name, Outcome, Proposal, RoundId, Searched, Task,
};
use waltz_protocol::id::Mark;
use waltz_protocol::locks::PartitionLocalLock;

use crate::bank::{Account, Change, Error, KEYS, Key, lock_bytes};
use crate::callers::{CallRecord, key_of};
use crate::log::{Content, Group};
use crate::world::{Event, Instance, InstanceId, World};

/// An append in doubt reaches the log within this time, or never.
const STRAGGLING: Duration = Duration::from_millis(60);

#[derive(Debug, Default)]
pub(crate) struct Round {
    /// The serial number of the task in flight.
    task: Option<u64>,
    /// Whether that task ends when a lock of the entities changes.
    is_watching: bool,
    /// The usable entities of the last load, and its mark.
    entities: Vec<Entity>,
    at: Mark,
    /// The states with the changes that were applied so far.
    states: [Account; KEYS],
    /// The calls with those changes.
    writers: Vec<usize>,
    /// The committed states that could not be copied. A load does not try that by itself.
    uncopyable: BTreeSet<Key>,
    /// The entities that it has claimed, unless it has left the claim to its job.
    claimed: BTreeSet<Key>,
}

/// A stage of a task.
#[derive(Debug)]
pub(crate) enum Work {
    /// The request for the log's end reaches the log.
    FindEnd,
    /// The feed has reached the mark that a load waits for.
    Load {
        entities: Vec<Entity>,
        at: Mark,
        end: Option<Mark>,
    },
    Finish(Outcome<Error>),
}

impl World {
    fn round(&mut self, instance: InstanceId, id: RoundId) -> &mut Round {
        self.instances[instance].rounds.get_mut(&id).expect("a task has its round")
    }

    pub(crate) fn perform(&mut self, instance: InstanceId, id: RoundId, task: Task) {
        let serial = self.next_serial();
        let Instance { rounds, started_rounds, options, .. } = &mut self.instances[instance];
        let think = options.think;
        *started_rounds += usize::from(!rounds.contains_key(&id));
        let mut round = rounds.remove(&id).unwrap_or_default();
        assert!(round.task.replace(serial).is_none(), "a round has two tasks");
        let has_failed = match task {
            Task::Append(_) | Task::Claim { .. } => false,
            // A load from the cache may succeed during an outage.
            Task::FindEnd | Task::Load { .. } | Task::Prepare { .. } => {
                self.strikes(instance, self.faults.reads) && !self.chance(4)
            }
            _ => self.chance(8 * self.faults.reads),
        };
        let at_once = |outcome| Some((Duration::ZERO, Work::Finish(outcome)));
        let next = match task {
            _ if has_failed => {
                // A task that is abandoned takes its round's states with it.
                round.entities.clear();
                self.disturbed_at = self.now;
                let failure = Outcome::Failed(Error::Unavailable(self.now));
                Some((2 * self.trip(instance), Work::Finish(failure)))
            }
            Task::FindEnd => Some((self.trip(instance), Work::FindEnd)),
            Task::Load { entities, needed } => Some(self.load(instance, entities, needed)),
            Task::Wait(until) => {
                round.is_watching = true;
                Some((until.since(self.now), Work::Finish(Outcome::Done)))
            }
            Task::Claim { entities, lease } => {
                self.coverage.insert(if lease.is_zero() { "a claim given up" } else { "a claim" });
                assert!(
                    entities.iter().all(|entity| round.entities.contains(entity)),
                    "a round claims an entity that is not loaded"
                );
                round.claimed.extend(entities.iter().map(key_of));
                let claim = Content::Claim(entities.iter().map(key_of).collect(), lease);
                let group = Group { contents: vec![claim], ..Group::default() };
                self.send(instance, group, (id, serial))
            }
            Task::Decide { call, is_first } => {
                let outcome = self.decide(&mut round, call, is_first);
                Some((self.vary(think), Work::Finish(outcome)))
            }
            Task::Apply { call, is_careful } => at_once(self.apply(&mut round, call, is_careful)),
            Task::Prepare { tries_copies } => at_once(self.prepare(&round, tries_copies)),
            Task::Append(append) => {
                if let Some(deadline) = append.deadline {
                    let expiry = Work::Finish(Outcome::Failed(Error::Expired(deadline)));
                    // The client's own timer may be late.
                    let is_late = self.has_jitter && self.chance(4);
                    let delay = deadline.since(self.now) + Duration::from_secs(is_late.into());
                    self.after(delay, instance, Event::Work(id, serial, expiry));
                }
                let group = self.group_of(&round, &append);
                self.send(instance, group, (id, serial))
            }
            Task::Stage(call) => at_once(self.stage(&mut round, call)),
        };
        if let Some((delay, work)) = next {
            self.after(delay, instance, Event::Work(id, serial, work));
        }
        let is_watching = round.is_watching;
        self.instances[instance].rounds.insert(id, round);
        if is_watching {
            self.wake_waiting_rounds();
        }
    }

    pub(crate) fn on_work(&mut self, instance: InstanceId, id: RoundId, serial: u64, work: Work) {
        if self.instances[instance].rounds.get(&id).is_none_or(|it| it.task != Some(serial)) {
            return;
        }
        let outcome = match work {
            Work::FindEnd => {
                let reply = Work::Finish(Outcome::End(self.log.end()));
                let delay = self.trip(instance);
                return self.after(delay, instance, Event::Work(id, serial, reply));
            }
            Work::Load { entities, at, end } => self.finish_load(instance, id, entities, at, end),
            Work::Finish(outcome) => outcome,
        };
        let round = self.round(instance, id);
        round.task = None;
        round.is_watching = false;
        if !matches!(outcome, Outcome::Failed(Error::InDoubt(_) | Error::Expired(_))) {
            for call in round.writers.clone() {
                self.calls[call].is_sent &= outcome == Outcome::Done;
            }
        }
        self.step(instance, Input::Done(id, outcome));
    }

    pub(crate) fn end_round(&mut self, instance: InstanceId, id: RoundId) {
        let round = self.instances[instance].rounds.remove(&id).unwrap_or_default();
        assert_eq!(round.task, None, "a round ends during its task");
        round.claimed.iter().for_each(|key| self.check_unclaimed(instance, *key));
        for entity in &round.entities {
            if self.chance(self.faults.evictions) {
                self.instances[instance].cache.remove(&(entity.handle, key_of(entity)));
            }
        }
    }

    /// The time from now until an instance's feed has a mark.
    fn time_until_fed(&self, instance: InstanceId, mark: Mark) -> Duration {
        let Instance { options, cut_until, fed, .. } = &self.instances[instance];
        let arrival = (self.log.time_of(mark) + options.distance + options.lag).max(*cut_until);
        if mark <= *fed { Duration::ZERO } else { arrival.since(self.now) }
    }

    fn load(
        &mut self,
        instance: InstanceId,
        entities: Vec<Entity>,
        needed: Mark,
    ) -> (Duration, Work) {
        let cache = &self.instances[instance].cache;
        let marks = entities.iter().map(|entity| cache.get(&(entity.handle, key_of(entity))));
        let cached = marks.collect::<Option<Vec<_>>>().and_then(|it| it.into_iter().max().copied());
        // Reading a history takes a round trip, and tells the log's end.
        let end = cached.is_none().then(|| self.log.end());
        let reading = if end.is_some() { 2 * self.trip(instance) } else { Duration::ZERO };
        let at = cached.or(end).unwrap_or_default().max(needed);
        (self.time_until_fed(instance, at).max(reading), Work::Load { entities, at, end })
    }

    fn finish_load(
        &mut self,
        instance: InstanceId,
        id: RoundId,
        entities: Vec<Entity>,
        at: Mark,
        end: Option<Mark>,
    ) -> Outcome<Error> {
        let Instance { options, cut_until, fed, cache, rounds, .. } = &mut self.instances[instance];
        let round = rounds.get_mut(&id).expect("a task has its round");
        let mut at = at.max(*fed);
        if *cut_until <= self.now {
            at = at.max(self.log.end_before(self.now, options.distance + options.lag));
        }
        let is_blocked = |key: Key, at| match self.log.accounts(at)[key.0].damage {
            Some(Error::Uncopyable) => round.uncopyable.contains(&key),
            damage => damage.is_some(),
        };
        // The rest of the log may have a repair.
        if entities.iter().any(|entity| is_blocked(key_of(entity), at)) {
            at = self.log.end();
        }
        *fed = at;
        let results = Vec::from_iter(entities.iter().map(key_of).map(|key| {
            if is_blocked(key, at) {
                Err(Error::Blocked(key))
            } else {
                Ok(self.log.claims(key, at))
            }
        }));
        let usable = entities.into_iter().zip(&results).filter(|(_, result)| result.is_ok());
        round.entities = usable.map(|(entity, _)| entity).collect();
        round.at = at;
        round.writers.clear();
        for entity in &round.entities {
            cache.entry((entity.handle, key_of(entity))).or_default();
        }
        Outcome::Loaded(Loaded { at, end, entities: results })
    }

    /// Has each [`Task::Wait`] end when its feed brings a change of its entities' locks.
    pub(crate) fn wake_waiting_rounds(&mut self) {
        let mut woken = Vec::new();
        for (instance, Instance { rounds, .. }) in self.instances.iter_mut().enumerate() {
            for (id, round) in rounds.iter_mut().filter(|(_, round)| round.is_watching) {
                let changes =
                    round.entities.iter().map(|it| self.log.next_change(it.lock, round.at));
                if let Some((change, serial)) = changes.flatten().min().zip(round.task) {
                    round.is_watching = false;
                    woken.push((
                        instance,
                        change,
                        Event::Work(*id, serial, Work::Finish(Outcome::Done)),
                    ));
                }
            }
        }
        for (instance, change, event) in woken {
            self.after(self.time_until_fed(instance, change.mark()), instance, event);
        }
    }

    fn discard_changes(&self, round: &mut Round) {
        round.states = *self.log.accounts(round.at);
        round.writers.clear();
    }

    fn decide(&mut self, round: &mut Round, call: CallId, is_first: bool) -> Outcome<Error> {
        if is_first {
            self.discard_changes(round);
        }
        let CallRecord { decision, caller, run: latest, runs, answer, .. } =
            &mut self.calls[call.0 as usize];
        assert_eq!(*answer, None, "call {} runs after its answer", call.0);
        for key in &decision.keys {
            let handle = self.callers[*caller].handle;
            let is_loaded =
                round.entities.iter().any(|it| it.handle == handle && key_of(it) == *key);
            assert!(is_loaded, "call {} runs on an entity that is not loaded", call.0);
            if round.states[key.0].damage.is_some() {
                self.coverage.insert("an uncopyable history");
                round.uncopyable.insert(*key);
                return Outcome::Reload;
            }
            if let Err(error) = round.states[key.0].copy() {
                return Outcome::Rejected(error);
            }
        }
        *runs += 1;
        let run = latest.insert(decision.run(&round.states));
        let has_changes = !run.changes.is_empty();
        let refusal = decision.flaw.filter(|flaw| has_changes && *flaw == Error::Unwritable);
        let writes = has_changes && refusal.is_none();
        let fingerprint = decision.fingerprint.map(|it| it.to_string());
        Outcome::Proposed(Proposal {
            bytes: if writes { decision.bytes() } else { 0 },
            names: Vec::from_iter(run.request.map(|name| Name {
                lock: name.lock(),
                fingerprint,
                is_strict: false,
            })),
            is_conditional: decision.unless.is_some() && refusal.is_none(),
            changed_locks: Vec::from_iter(decision.also.filter(|_| writes).map(Key::lock)),
            refusal,
            lost_after: None,
        })
    }

    fn apply(&mut self, round: &mut Round, call: CallId, is_careful: bool) -> Outcome<Error> {
        let CallRecord { decision, run, .. } = &self.calls[call.0 as usize];
        let changes = &run.as_ref().expect("a decision runs before it is applied").changes;
        let mut states = round.states;
        let mut try_out = || {
            if self.log.breaks(decision.unless, round.at) {
                return Err(Error::ConditionFailed);
            }
            for (key, amount) in changes {
                states[key.0] = states[key.0].add(*amount)?;
            }
            states.iter().filter(|_| is_careful).try_for_each(|state| state.copy().map(drop))
        };
        self.coverage.extend(is_careful.then_some("a careful run"));
        if let Err(error) = try_out() {
            if !is_careful {
                self.discard_changes(round);
            }
            return Outcome::Rejected(error);
        }
        round.states = states;
        round.writers.extend((!changes.is_empty()).then_some(call.0 as usize));
        Outcome::Done
    }

    fn has_flaw(&self, round: &Round, flaw: Error) -> bool {
        round.writers.iter().any(|call| self.calls[*call].decision.flaw == Some(flaw))
    }

    fn prepare(&self, round: &Round, tries_copies: bool) -> Outcome<Error> {
        match round.states.iter().find_map(|state| state.copy().err()) {
            Some(error) if tries_copies => Outcome::Rejected(error),
            _ if self.has_flaw(round, Error::Unregistered) => Outcome::Refused(Error::Unregistered),
            _ => Outcome::Done,
        }
    }

    /// Adds the transactions of an applied decision to a group, with the checks of its name and its condition.
    fn add_transactions(&self, group: &mut Group, call: usize, at: Mark) {
        let CallRecord { decision, run, .. } = &self.calls[call];
        let run = run.clone().expect("an applied decision has run");
        let locks = [run.request.map(|it| it.lock().id()), decision.unless.map(|it| it.0.lock())];
        group.checks.extend(locks.into_iter().flatten().map(|lock| (lock, at)));
        if !run.changes.is_empty() {
            group.bytes += decision.bytes();
            group.contents.push(Content::Decision { call, run, fingerprint: decision.fingerprint });
            group.contents.extend(decision.also.map(|key| Content::Change(key, Change::Add(1))));
        }
    }

    fn group_of(&mut self, round: &Round, append: &Append) -> Group {
        let writers = Vec::from_iter(append.writers.iter().map(|call| call.0 as usize));
        assert_eq!(writers, round.writers, "an append differs from the changes that were applied");
        let is_forbidden = self.has_flaw(round, Error::Forbidden);
        let mut group = Group { is_forbidden, ..Group::default() };
        let mut read = BTreeSet::from_iter(append.entities.iter().map(key_of));
        let names = append.unused_names.iter().map(|name| name.id());
        group
            .checks
            .extend(read.iter().map(|key| key.lock()).chain(names).map(|it| (it, round.at)));
        for call in writers {
            self.calls[call].is_sent = true;
            self.add_transactions(&mut group, call, round.at);
            read.retain(|key| !self.calls[call].decision.keys.contains(key));
        }
        group.bytes += lock_bytes(read.len() + append.unused_names.len());
        group
    }

    fn stage(&mut self, round: &mut Round, call: CallId) -> Outcome<Error> {
        let number = call.0 as usize;
        round.claimed.clear();
        self.calls[number].is_sent = true;
        let CallRecord { caller, decision, .. } = &self.calls[number];
        let mut job = self.callers[*caller].job.take().expect("only a job stages a decision");
        job.staged.checks.extend(decision.keys.iter().map(|key| (key.lock(), round.at)));
        self.add_transactions(&mut job.staged, number, round.at);
        if !round.writers.is_empty() {
            job.keep(&decision.keys, self.now);
        }
        self.callers[*caller].job = Some(job);
        Outcome::Done
    }

    /// Sends a group over a network that may lose the request or its reply. Returns the task's end after a fault.
    fn send(
        &mut self,
        instance: InstanceId,
        group: Group,
        task: (RoundId, u64),
    ) -> Option<(Duration, Work)> {
        let delay = self.trip(instance);
        if !self.strikes(instance, self.faults.appends) {
            self.after(delay, instance, Event::Arrive(group, Some(task)));
            return None;
        }
        let outcome = if self.chance(3) {
            self.coverage.insert("a busy server");
            Outcome::Busy(Error::Unavailable(self.now))
        } else if self.chance(3) {
            Outcome::Failed(Error::Unavailable(self.now))
        } else {
            if !self.chance(3) {
                let delay = if self.chance(2) { delay } else { self.vary(STRAGGLING) };
                self.after(delay, instance, Event::Arrive(group, None));
            }
            Outcome::Failed(Error::InDoubt(self.now))
        };
        Some((2 * delay, Work::Finish(outcome)))
    }

    pub(crate) fn on_arrival(
        &mut self,
        instance: InstanceId,
        group: &Group,
        task: Option<(RoundId, u64)>,
    ) {
        let refusal = self.log.refusal(group);
        match &refusal {
            Some(Outcome::Conflict { id, .. }) => {
                self.tell_of(instance, || format!("has a conflict with #{id}"));
            }
            Some(refusal) => {
                let is_shared = group.contents.len() > 2;
                let is_split = is_shared && matches!(refusal, Outcome::TooLong { .. });
                self.coverage.extend(is_split.then_some("a split"));
                self.tell_of(instance, || format!("is refused: {refusal:?}"));
            }
            None => self.commit(Some(instance), &group.contents),
        }
        let end = self.log.end();
        let Instance { options, is_alive, cache, rounds, .. } = &mut self.instances[instance];
        let outcome = match (refusal, &group.contents[0], end.id()) {
            (Some(refusal), ..) => refusal,
            (None, Content::Claim(..), Some(id)) => {
                *is_alive &= !options.dies_claiming;
                self.coverage.extend(options.dies_claiming.then_some("a dead claimant"));
                Outcome::Claimed(id)
            }
            (None, ..) => {
                let round = task.and_then(|(id, _)| rounds.get(&id));
                for entity in round.into_iter().flat_map(|round| &round.entities) {
                    cache.insert((entity.handle, key_of(entity)), end);
                }
                Outcome::Done
            }
        };
        if let Some((id, serial)) = task {
            let delay = self.trip(instance);
            self.after(delay, instance, Event::Work(id, serial, Work::Finish(outcome)));
        }
    }

    pub(crate) fn search(&mut self, instance: InstanceId, names: Vec<PartitionLocalLock>) {
        let was_searching = std::mem::replace(&mut self.instances[instance].is_searching, true);
        assert!(!was_searching, "two searches run at a time");
        self.tell_of(instance, || format!("searches for names: {}", names.len()));
        let delay = self.trip(instance) + self.instances[instance].options.search;
        self.after(delay, instance, Event::Search(names));
    }

    pub(crate) fn on_search(&mut self, instance: InstanceId, names: &[PartitionLocalLock]) {
        let has_failed = self.strikes(instance, self.faults.reads);
        let names = names.iter().map(|name| match has_failed {
            true => Err(Error::Unavailable(self.now)),
            false => Ok(self.log.find(*name).cloned()),
        });
        let searched =
            Searched { end: (!has_failed).then(|| self.log.end()), names: names.collect() };
        let delay = self.trip(instance);
        self.after(delay, instance, Event::Input(Input::Searched(searched)));
    }
}
