//! The queue of decisions, which chooses those that share a round.
//!
//! Each key has a line of its unfinished decisions, in call order. A decision that is first in all of its lines starts a
//! round. That round then gathers each decision that is next in one of its lines, unless the decision waits for another
//! round in another line:
//!
//! ```text
//!   a: 1 2 4       1 starts a round, and gathers 2 and 4.
//!   b: 1           3 shares no key with them, and starts a round of its own.
//!   c: 2 5         5 waits for both rounds.
//!   d: 3 5
//! ```
//!
//! Invariants: a round's decisions are at the front of each of their lines, so no two rounds share a key, and no decision
//! passes an earlier one on the same entity. Each decision of a round shares a key with an earlier one, so unrelated
//! decisions never share a conflict.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;
use waltz_protocol::codec::by_number::ByNumber;

use super::EntityError;
use super::deadline::Deadline;
use super::model::Model;
use super::staging::Staging;

/// A round gathers no decision that would give it more entities. Each further one makes a conflict more likely.
const MAX_KEYS: usize = 256;
/// Bounds the work of gathering decisions that then have to wait for a later round.
const MAX_DECISIONS: usize = 4096;

/// A queued call.
pub(super) struct Job<M: Model> {
    pub(super) keys: Arc<[String]>,
    /// `None` only loads the entities.
    pub(super) decision: Option<M::Decision>,
    /// Takes the decision's transactions instead of the log, if a worker's job has made it.
    pub(super) staging: Option<Arc<Staging>>,
    /// Set if the call has a timeout.
    pub(super) deadline: Option<Arc<Deadline>>,
    pub(super) caller: oneshot::Sender<Result<(), EntityError>>,
}

/// A call with its position in the queue.
pub(super) struct Queued<M: Model> {
    pub(super) job: Job<M>,
    number: u64,
    /// The line of each of its keys.
    lines: Arc<[LineId]>,
    /// Set once a round with other keys has failed. The decision then shares a round only with those on the same keys.
    pub(super) is_isolated: bool,
    /// The index of each of its keys among those of its round.
    pub(super) entities: Vec<usize>,
}

impl<M: Model> Queued<M> {
    /// Tells the caller, if it still waits, whether the decision's latest run is final.
    pub(super) fn end(self, result: Result<(), EntityError>) {
        let _ = self.job.caller.send(result);
    }
}

/// Decisions in an order that keeps the call order of each entity.
pub(super) type Jobs<M> = VecDeque<Queued<M>>;

/// Stands for a key while that has a line. A decision looks its lines up many times, and a number is cheaper to hash.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct LineId(u64);

/// The unfinished decisions on one key. There is at least one.
struct Line {
    key: String,
    numbers: VecDeque<u64>,
}

struct State<M: Model> {
    line_ids: HashMap<String, LineId>,
    lines: ByNumber<LineId, Line>,
    /// The decisions that no round has.
    waiting: ByNumber<u64, Queued<M>>,
    /// The latest number that a decision or a line has got.
    numbered: u64,
}

impl<M: Model> State<M> {
    fn next_number(&mut self) -> u64 {
        self.numbered += 1;
        self.numbered
    }

    fn enter_line(&mut self, number: u64, key: &str) -> LineId {
        let id = self.line_ids.get(key).copied().unwrap_or_else(|| self.open_line(key));
        self.lines.get_mut(&id).expect("an id has its line").numbers.push_back(number);
        id
    }

    fn open_line(&mut self, key: &str) -> LineId {
        let id = LineId(self.next_number());
        self.line_ids.insert(key.to_owned(), id);
        self.lines.insert(id, Line { key: key.to_owned(), numbers: VecDeque::new() });
        id
    }

    /// Takes a waiting decision if it is first in all of its lines.
    fn take_if_first(&mut self, number: u64) -> Option<Queued<M>> {
        let lines = &self.waiting.get(&number)?.lines;
        let is_first = lines.iter().all(|id| self.lines[id].numbers[0] == number);
        is_first.then(|| self.waiting.remove(&number))?
    }

    fn leave_lines(&mut self, number: u64, lines: &[LineId]) {
        for id in lines {
            let line = self.lines.get_mut(id).expect("an unfinished decision has its lines");
            let position = line.numbers.iter().position(|other| *other == number);
            line.numbers.remove(position.expect("an unfinished decision is in its lines"));
            if line.numbers.is_empty() {
                self.line_ids.remove(&line.key);
                self.lines.remove(id);
            }
        }
    }

    /// Takes the decisions that can start a round, now that no round has these lines.
    fn take_successors(&mut self, lines: &[LineId]) -> Vec<Queued<M>> {
        lines.iter().filter_map(|id| self.take_if_first(self.lines.get(id)?.numbers[0])).collect()
    }
}

pub(super) struct Queue<M: Model>(Mutex<State<M>>);

impl<M: Model> Queue<M> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State {
            line_ids: HashMap::new(),
            lines: ByNumber::default(),
            waiting: ByNumber::default(),
            numbered: 0,
        }))
    }

    fn state(&self) -> MutexGuard<'_, State<M>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a decision. If it waits for no other, the caller has to start its round.
    pub(super) fn join(self: &Arc<Self>, job: Job<M>) -> Option<Turn<M>> {
        let mut state = self.state();
        let number = state.next_number();
        let lines = job.keys.iter().map(|key| state.enter_line(number, key)).collect();
        let queued = Queued { job, number, lines, is_isolated: false, entities: Vec::new() };
        state.waiting.insert(number, queued);
        let first = state.take_if_first(number);
        drop(state);
        first.map(|first| Turn::new(self.clone(), first))
    }
}

/// A round's decisions, and its exclusive right to their keys. Dropping it unfinished abandons these decisions, and those
/// that waited for them.
pub(super) struct Turn<M: Model> {
    queue: Arc<Queue<M>>,
    /// The keys of all decisions that were gathered.
    pub(super) keys: Vec<String>,
    /// The decisions that the round still has to answer.
    pub(super) jobs: Jobs<M>,
    /// The decisions that wait for a later round.
    pub(super) deferred: Jobs<M>,
    /// The number and the lines of each decision that was gathered.
    gathered: Vec<(u64, Arc<[LineId]>)>,
    /// The line of each key.
    lines: Vec<LineId>,
    /// The index of each line in `lines`.
    indexes: ByNumber<LineId, usize>,
    /// How many decisions were gathered from the line of each key.
    depths: Vec<usize>,
    is_isolated: bool,
    is_staged: bool,
}

impl<M: Model> Turn<M> {
    fn new(queue: Arc<Queue<M>>, first: Queued<M>) -> Self {
        let mut turn = Self {
            queue,
            keys: Vec::new(),
            jobs: Jobs::new(),
            deferred: Jobs::new(),
            gathered: Vec::new(),
            lines: Vec::new(),
            indexes: ByNumber::default(),
            depths: Vec::new(),
            is_isolated: first.is_isolated,
            is_staged: first.job.staging.is_some(),
        };
        turn.add(first);
        turn
    }

    fn add(&mut self, mut queued: Queued<M>) {
        queued.entities.clear();
        for (key, line) in queued.job.keys.iter().zip(&*queued.lines) {
            let index = *self.indexes.entry(*line).or_insert(self.keys.len());
            if index == self.keys.len() {
                self.lines.push(*line);
                self.keys.push(key.clone());
                self.depths.push(0);
            }
            self.depths[index] += 1;
            queued.entities.push(index);
        }
        self.gathered.push((queued.number, queued.lines.clone()));
        self.jobs.push_back(queued);
    }

    /// Adds the decisions that can follow those of the round. Returns whether there were any.
    pub(super) fn gather(&mut self) -> bool {
        if self.is_staged || !self.deferred.is_empty() {
            return false;
        }
        let queue = self.queue.clone();
        let mut state = queue.state();
        let before = self.gathered.len();
        let mut unexamined = VecDeque::from_iter(0..self.keys.len());
        while let Some(index) = unexamined.pop_front() {
            let next = state.lines[&self.lines[index]].numbers.get(self.depths[index]).copied();
            if let Some(number) = next.filter(|number| self.accepts(&state, *number)) {
                self.add(state.waiting.remove(&number).expect("it was accepted"));
                unexamined.extend(self.jobs.back().iter().flat_map(|added| &added.entities));
            }
        }
        self.gathered.len() > before
    }

    fn accepts(&self, state: &State<M>, number: u64) -> bool {
        let Queued { job, lines, is_isolated, .. } = &state.waiting[&number];
        let mut keys = self.keys.len();
        for line in &**lines {
            let depth = self.indexes.get(line).map(|index| self.depths[*index]);
            if state.lines[line].numbers[depth.unwrap_or(0)] != number {
                return false;
            }
            keys += usize::from(depth.is_none());
        }
        let may_mix = !self.is_isolated && !is_isolated && keys <= MAX_KEYS;
        job.staging.is_none()
            && self.gathered.len() < MAX_DECISIONS
            && (may_mix || *lines == self.gathered[0].1)
    }

    /// Whether the round has gathered decisions on different keys.
    pub(super) fn is_mixed(&self) -> bool {
        self.gathered.iter().any(|(_, lines)| *lines != self.gathered[0].1)
    }

    /// Leaves the decisions from `index` on to a later round.
    pub(super) fn defer_from(&mut self, index: usize) {
        let mut later = self.jobs.split_off(index);
        later.append(&mut self.deferred);
        self.deferred = later;
    }

    /// Frees the keys. Returns the rounds that the caller has to start.
    pub(super) fn finish(mut self) -> Vec<Self> {
        let successors = self.release(&mut self.queue.clone().state());
        successors.into_iter().map(|first| Self::new(self.queue.clone(), first)).collect()
    }

    fn release(&mut self, state: &mut State<M>) -> Vec<Queued<M>> {
        state.waiting.extend(self.deferred.drain(..).map(|queued| (queued.number, queued)));
        for (number, lines) in self.gathered.drain(..) {
            if !state.waiting.contains_key(&number) {
                state.leave_lines(number, &lines);
            }
        }
        state.take_successors(&self.lines)
    }
}

impl<M: Model> Drop for Turn<M> {
    fn drop(&mut self) {
        if self.gathered.is_empty() {
            return;
        }
        let queue = self.queue.clone();
        let mut state = queue.state();
        let mut successors = self.release(&mut state);
        let mut abandoned = Vec::new();
        while let Some(queued) = successors.pop() {
            state.leave_lines(queued.number, &queued.lines);
            successors.extend(state.take_successors(&queued.lines));
            abandoned.push(queued);
        }
        // The decisions are dropped after the lock, because their closures may own anything.
        drop(state);
    }
}
