//! Records every call with its answer, and what was known about the log when it began and ended.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use waltz_client::{Mark, PartitionId};
use waltz_core::id::ClientId;
use waltz_core::time::Time;
use waltz_runtime_sim::SimWorld;

use super::request::{Answer, Request};
use crate::history::JournalHistory;

/// The instance that makes a call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Caller {
    pub(super) client: ClientId,
    /// The number of partitions in its layout.
    pub(super) partitions: u32,
    pub(super) reads_notes: bool,
}

pub(super) struct Call {
    pub(super) caller: Caller,
    pub(super) request: Request,
    pub(super) partition: PartitionId,
    pub(super) began: Time,
    /// What any client had been fed of the partition by then.
    pub(super) fed: Mark,
    /// How many calls had been answered by then.
    pub(super) answered: usize,
    /// `None` if the call was cancelled, or its instance was killed.
    pub(super) end: Option<End>,
}

pub(super) struct End {
    pub(super) answer: Answer,
    pub(super) time: Time,
    /// How long the call took by the caller's clock.
    pub(super) waited: Duration,
    /// The longest log that any disk had by then. Nothing after it can have been committed.
    pub(super) stored: Mark,
}

#[derive(Default)]
pub(super) struct Observed {
    /// A call's index is its number.
    pub(super) calls: Vec<Call>,
    /// The numbers of the calls, in the order of their answers.
    pub(super) answered: Vec<usize>,
    /// When the faults were over, and all nodes ran again.
    pub(super) healed: Option<Time>,
    /// When every instance had been served after that, so that no call meets a failover any more.
    pub(super) settled: Option<Time>,
    /// How many bursts were committed completely, although they were over the record limit together.
    pub(super) splits: u64,
    pub(super) violations: Vec<String>,
    /// When any client was first fed up to each mark.
    fed: BTreeMap<PartitionId, Vec<(Mark, Time)>>,
}

/// Clones share what is recorded.
#[derive(Clone)]
pub(super) struct Observations {
    world: SimWorld,
    history: JournalHistory,
    observed: Arc<Mutex<Observed>>,
}

impl Observations {
    pub(super) fn new(world: SimWorld, history: JournalHistory) -> Self {
        Self { world, history, observed: Arc::default() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn accuse(&self, violation: String) {
        self.lock().violations.push(violation);
    }

    /// Notes that a client is fed up to a mark. Returns how long ago the first client was.
    pub(super) fn fed(&self, partition: PartitionId, mark: Mark) -> Duration {
        let mut observed = self.lock();
        let fed = observed.fed.entry(partition).or_default();
        let index = fed.partition_point(|(earlier, _)| *earlier < mark);
        if index == fed.len() {
            fed.push((mark, self.world.now()));
        }
        self.world.now().since(fed[index].1)
    }

    /// Returns the number of a new call.
    pub(super) fn begin(&self, caller: Caller, request: Request) -> usize {
        let Observed { calls, answered, fed, .. } = &mut *self.lock();
        let partition = request.entities()[0].partition(caller.partitions);
        let fed = fed.get(&partition).and_then(|fed| fed.last()).map_or(Mark::NONE, |it| it.0);
        let (began, answered) = (self.world.now(), answered.len());
        calls.push(Call { caller, request, partition, began, fed, answered, end: None });
        calls.len() - 1
    }

    pub(super) fn end(&self, number: usize, answer: Answer, waited: Duration) {
        let Observed { calls, answered, .. } = &mut *self.lock();
        let call = &mut calls[number];
        let stored = self.history.longest(call.partition);
        call.end = Some(End { answer, time: self.world.now(), waited, stored });
        answered.push(number);
    }
}
