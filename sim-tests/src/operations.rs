//! Records each client operation's request, times and result, for the checks at the end of a run.
//!
//! Every operation has a number, which is also the first eight bytes of its records, so each record in the log can be
//! traced to its operation. Times come from the simulator's true clock.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::AddAssign;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use waltz_client::classify::ErrorKind;
use waltz_client::errors::{Conflict, SubmitError};
use waltz_client::{Mark, PartitionId, Query, Resolution, TransactionId};
use waltz_core::query::Search;
use waltz_core::time::Time;
use waltz_runtime_sim::{Event, SimWorld};
use waltz_trace_viewer::Kind;

/// What became of a doubt that was asked about and did not come true.
const RULED_OUT: &str = "resolved as not committed";

/// Names an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Number(pub(crate) u64);

impl Number {
    /// Whose a record with this data is.
    pub(crate) fn of(data: &[u8]) -> Option<Self> {
        data.first_chunk().map(|bytes| Self(u64::from_le_bytes(*bytes)))
    }
}

/// How an operation ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Ending {
    /// It is in the log, here.
    Committed(TransactionId),
    /// It is in the log; its context was told so, and is not told where.
    Completed,
    /// It declined, or was refused for certain: it is not in the log and never will be.
    Never(String),
    /// It was given up before the answer could be had.
    InDoubt,
}

impl Ending {
    fn deadline() -> Self {
        Self::Never(SubmitError::Deadline.to_string())
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Committed(id) => write!(f, "committed as {id}"),
            Self::Completed => f.write_str("committed"),
            Self::Never(why) => write!(f, "not committed, {why}"),
            Self::InDoubt => f.write_str("in doubt"),
        }
    }
}

/// A conflict that stood against one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Met {
    pub(crate) partition: PartitionId,
    /// The mark that the attempt was computed at.
    pub(crate) computed_at: Mark,
    pub(crate) conflict: Conflict,
    /// The attempt's condition, and its checked locks as further alternatives.
    pub(crate) unless: Option<Query>,
    /// Whether its client looks up what the lock table has forgotten.
    pub(crate) looks_up: bool,
}

/// A history that a client was told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Searched {
    pub(crate) partition: PartitionId,
    /// It ends where the client was told that it does.
    pub(crate) search: Search,
    /// Plain records.
    pub(crate) found: Vec<Bytes>,
}

/// One life of a client, from its start until it is closed or killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Life(pub(crate) u64);

/// One operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Operation {
    pub(crate) partition: PartitionId,
    /// Who was asked for it.
    pub(crate) life: Life,
    pub(crate) invoked: Time,
    /// When and how it ended; a doubt that was cleared up ends then, and as what it turned out to be.
    pub(crate) ended: Option<(Time, Ending)>,
    /// Checksums of the data of its attempts; empty when the harness does not make the data.
    pub(crate) sent: BTreeSet<u32>,
}

/// A confirmed answer to "how far is the log", or a client's word that it has applied it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reading {
    pub(crate) partition: PartitionId,
    pub(crate) invoked: Time,
    pub(crate) mark: Mark,
}

/// The operations of one client and partition that must commit in the order of their calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Plain appends.
    Appends,
    /// Contexts with this order key that were executed only once.
    Key(u64),
}

/// What a call needs of the log. An error is true only if one of these needs was not met.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Needs {
    /// The log must reach this mark.
    pub(crate) reaches: Mark,
    /// The transactions after this mark must not be trimmed, if the call reads any.
    pub(crate) reads_after: Option<Mark>,
    /// Whether the record or group is so close to the size limit that it may exceed it.
    pub(crate) is_at_limit: bool,
}

/// An error that a call has returned, with what the simulator knew during the call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) partition: PartitionId,
    pub(crate) needs: Needs,
    pub(crate) kind: ErrorKind,
    pub(crate) text: String,
    /// What was committed when the call began.
    pub(crate) committed: Mark,
    /// What any replica had trimmed when the call ended.
    pub(crate) trimmed: Mark,
    /// Whether the application left some partitions unmounted during the call.
    pub(crate) was_narrowed: bool,
}

/// Everything that clients did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClientHistory {
    pub(crate) operations: BTreeMap<Number, Operation>,
    pub(crate) lanes: BTreeMap<Number, Lane>,
    pub(crate) refused: Vec<Refused>,
    /// The newest transaction of each partition that a client was told is committed.
    pub(crate) acknowledged: BTreeMap<PartitionId, Mark>,
    pub(crate) met: Vec<Met>,
    pub(crate) searched: Vec<Searched>,
    pub(crate) readings: Vec<Reading>,
    /// Clients that were killed, so the outcomes of their in-flight operations were never reported.
    pub(crate) killed: BTreeSet<Life>,
    /// Submissions whose handle has reported the deadline, and whose context has not been told yet.
    pub(crate) overdue: BTreeSet<Number>,
    /// What clients were told that contradicts what they had been told.
    pub(crate) contradictions: Vec<String>,
    /// What came of asking about doubts.
    pub(crate) doubts: Doubts,
}

impl ClientHistory {
    /// The operations whose caller or context was never told the outcome, although their client was not killed.
    pub(crate) fn endless(&self) -> impl Iterator<Item = Number> {
        let endless = self.operations.iter().filter(|(number, operation)| {
            let is_open = operation.ended.is_none() || self.overdue.contains(number);
            is_open && !self.killed.contains(&operation.life)
        });
        endless.map(|(number, _)| *number)
    }
}

/// Counts of the lookups of in-doubt operations, by result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Doubts {
    /// They are in the log.
    pub committed: u64,
    /// They never will be.
    pub never: u64,
    /// Nobody could tell.
    pub open: u64,
}

impl AddAssign for Doubts {
    fn add_assign(&mut self, other: Self) {
        self.committed += other.committed;
        self.never += other.never;
        self.open += other.open;
    }
}

impl fmt::Display for Doubts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { committed, never, open } = self;
        let asked = committed + never + open;
        write!(f, "doubts {asked} ({committed} committed, {never} not, {open} open)")
    }
}

/// Writes the history while clients run; clones share it.
#[derive(Clone)]
pub(crate) struct Operations {
    world: SimWorld,
    history: Arc<Mutex<ClientHistory>>,
    /// Numbers the lives of clients.
    lives: Arc<AtomicU64>,
}

impl Operations {
    pub(crate) fn new(world: SimWorld) -> Self {
        Self { world, history: Arc::default(), lives: Arc::default() }
    }

    /// A client starts.
    pub(crate) fn live(&self) -> Life {
        Life(self.lives.fetch_add(1, Ordering::Relaxed))
    }

    /// A client is about to be killed.
    pub(crate) fn kill(&self, life: Life) {
        self.lock().killed.insert(life);
    }

    /// An operation begins.
    pub(crate) fn begin(&self, number: Number, partition: PartitionId, life: Life) {
        let invoked = self.world.now();
        let sent = BTreeSet::new();
        let text = format_args!("operation {} begins, of client {}", number.0, life.0);
        self.trace(Event::world(text).of(partition));
        let operation = Operation { partition, life, invoked, ended: None, sent };
        let before = self.lock().operations.insert(number, operation);
        assert_eq!(before, None, "each operation has a number of its own");
    }

    /// Sets or clears the lane in which an operation must keep its place.
    pub(crate) fn set_lane(&self, number: Number, lane: Option<Lane>) {
        let lanes = &mut self.lock().lanes;
        match lane {
            Some(lane) => lanes.insert(number, lane),
            None => lanes.remove(&number),
        };
    }

    /// A call has returned an error.
    pub(crate) fn refused(&self, refused: Refused) {
        self.lock().refused.push(refused);
    }

    /// The newest transaction of a partition that a client was told is committed.
    pub(crate) fn acknowledged(&self, partition: PartitionId) -> Mark {
        self.lock().acknowledged.get(&partition).copied().unwrap_or(Mark::NONE)
    }

    /// An attempt carries this data.
    pub(crate) fn sends(&self, number: Number, data: &[u8]) {
        let mut history = self.lock();
        let operation = history.operations.get_mut(&number).expect("it has begun");
        operation.sent.insert(crc32c::crc32c(data));
    }

    /// A conflict was told to the client.
    pub(crate) fn meets(&self, met: Met) {
        let Met { partition, computed_at, conflict, .. } = met;
        let text = format_args!("{conflict}, against an attempt computed at {computed_at}");
        self.trace(Event::world(text).of_transaction(partition, conflict.id));
        self.lock().met.push(met);
    }

    /// An operation ends, and does so once.
    pub(crate) fn end(&self, number: Number, ending: Ending) {
        let is_overdue = self.lock().overdue.remove(&number);
        self.change(number, &ending, |ended, now| match ended {
            None => {
                *ended = Some((now, ending.clone()));
                true
            }
            Some((_, reported)) => is_overdue && *reported == ending,
        });
    }

    /// The handle of a submitted operation says how it ended, after its context was told. Only a deadline may reach the
    /// handle first, because it does not wait for the context's code. The context must then be told the same.
    pub(crate) fn hears(&self, number: Number, ending: &Ending) {
        let is_first = self.lock().operations[&number].ended.is_none();
        if is_first && *ending == Ending::deadline() {
            self.end(number, ending.clone());
            self.lock().overdue.insert(number);
            return;
        }
        self.change(number, ending, |ended, _| match (ended, ending) {
            (Some((_, before @ Ending::Completed)), Ending::Committed(_)) => {
                *before = ending.clone();
                true
            }
            // What became of it may be known by now.
            (Some((_, Ending::Committed(_))), Ending::InDoubt) => true,
            (Some((_, Ending::Never(why))), Ending::InDoubt) if why == RULED_OUT => true,
            (Some((_, before)), _) => before == ending,
            (None, _) => false,
        });
    }

    /// It is known what became of an operation that had ended in doubt; `None`: nobody can tell.
    pub(crate) fn resolve(&self, number: Number, resolution: Option<Resolution>) {
        let counts = |doubts: &mut Doubts| match resolution {
            Some(Resolution::Committed(_)) => doubts.committed += 1,
            Some(Resolution::NotCommitted) => doubts.never += 1,
            None => doubts.open += 1,
        };
        counts(&mut self.lock().doubts);
        let ending = match resolution {
            Some(Resolution::Committed(id)) => Ending::Committed(id),
            Some(Resolution::NotCommitted) => Ending::Never(RULED_OUT.to_owned()),
            None => return,
        };
        self.change(number, &ending, |ended, now| match ended {
            Some((at, before @ Ending::InDoubt)) => {
                *at = now;
                *before = ending.clone();
                true
            }
            _ => false,
        });
    }

    /// A client was told something of an operation that can't be.
    pub(crate) fn contradict(&self, number: Number, text: impl fmt::Display) {
        self.lock().contradictions.push(format!("operation {} {text}", number.0));
    }

    /// Something is told about the end of an operation; `change` writes it down if it fits to what
    /// was told before.
    fn change(
        &self,
        number: Number,
        ending: &Ending,
        change: impl FnOnce(&mut Option<(Time, Ending)>, Time) -> bool,
    ) {
        let mut history = self.lock();
        if let Ending::Committed(id) = ending {
            let partition = history.operations[&number].partition;
            let newest = history.acknowledged.entry(partition).or_default();
            *newest = id.mark().max(*newest);
        }
        let operation = history.operations.get_mut(&number).expect("it has begun");
        let text = format_args!("operation {} ends: {ending:?}", number.0);
        let words = format_args!("operation {} ends: {ending}", number.0);
        let event = Event::world(text).told_as(words);
        self.trace(match ending {
            Ending::Committed(id) => event.of_transaction(operation.partition, *id),
            _ => event.of(operation.partition),
        });
        let before = operation.ended.clone();
        if !change(&mut operation.ended, self.world.now()) {
            drop(history);
            self.contradict(number, format_args!("ended as {before:?}, and then as {ending:?}"));
        }
    }

    /// A client that asked at `invoked` was told this mark.
    pub(crate) fn reads(&self, reading: Reading) {
        self.lock().readings.push(reading);
    }

    /// A client was told a history.
    pub(crate) fn searched(&self, searched: Searched) {
        self.lock().searched.push(searched);
    }

    pub(crate) fn now(&self) -> Time {
        self.world.now()
    }

    /// The history so far.
    pub(crate) fn history(&self) -> ClientHistory {
        self.lock().clone()
    }

    fn trace(&self, event: Event<'_>) {
        self.world.trace().record(self.world.now(), event.kind(Kind::Client));
    }

    fn lock(&self) -> MutexGuard<'_, ClientHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use waltz_runtime_sim::simulate;

    use super::*;
    use crate::testing::P0;

    /// The ending and the contradictions of one operation that was told this.
    fn told(tell: impl Fn(&Operations, Number) + Send + 'static) -> (Option<Ending>, usize) {
        simulate(0, Duration::from_secs(1), |world| async move {
            let operations = Operations::new(world);
            let number = Number(1);
            operations.begin(number, P0, operations.live());
            tell(&operations, number);
            let history = operations.history();
            let ended = history.operations[&number].ended.clone();
            (ended.map(|(_, ending)| ending), history.contradictions.len())
        })
    }

    fn committed() -> Ending {
        Ending::Committed(TransactionId(3))
    }

    #[test]
    fn an_operation_that_ends_twice_contradicts_itself() {
        let twice = told(|operations, number| {
            operations.end(number, Ending::Completed);
            operations.end(number, Ending::InDoubt);
        });
        assert_eq!(twice, (Some(Ending::Completed), 1));
    }

    #[test]
    fn a_handle_says_what_the_context_was_told() {
        let same = told(|operations, number| {
            operations.end(number, Ending::Completed);
            operations.hears(number, &committed());
        });
        assert_eq!(same, (Some(committed()), 0));
        let other = told(|operations, number| {
            operations.end(number, Ending::Never("refused".to_owned()));
            operations.hears(number, &Ending::InDoubt);
        });
        assert_eq!(other.1, 1);
        let nothing = told(|operations, number| operations.hears(number, &committed()));
        assert_eq!(nothing, (None, 1));
    }

    #[test]
    fn only_a_deadline_reaches_the_handle_first_and_the_context_must_then_get_it_once() {
        let refused = || Ending::Never("refused".to_owned());
        assert_eq!(told(move |operations, number| operations.hears(number, &refused())), (None, 1));
        for (callbacks, contradictions) in [
            (vec![Ending::deadline()], 0),
            (vec![Ending::deadline(), Ending::deadline()], 1),
            (vec![Ending::Completed], 1),
            (vec![refused()], 1),
        ] {
            let result = told(move |operations, number| {
                operations.hears(number, &Ending::deadline());
                assert_eq!(operations.history().endless().count(), 1);
                callbacks.iter().for_each(|ending| operations.end(number, ending.clone()));
                assert_eq!(operations.history().endless().count(), 0);
            });
            assert_eq!(result, (Some(Ending::deadline()), contradictions));
        }
    }

    #[test]
    fn a_doubt_is_cleared_up_and_nothing_else_is() {
        let resolution = Some(Resolution::NotCommitted);
        let doubt = told(move |operations, number| {
            operations.end(number, Ending::InDoubt);
            operations.resolve(number, resolution);
            operations.hears(number, &Ending::InDoubt);
        });
        assert_eq!(doubt, (Some(Ending::Never(RULED_OUT.to_owned())), 0));
        let certain = told(move |operations, number| {
            operations.end(number, Ending::Completed);
            operations.resolve(number, resolution);
        });
        assert_eq!(certain.1, 1);
    }
}
