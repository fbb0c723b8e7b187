//! Compares the outcomes reported to the clients of the self-checking load with the contents of the log.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use waltz_client::errors::FetchError;
use waltz_client::{Client, FeedOptions, Mark, PartitionId, Transaction, TransactionId};

use super::step::{Name, Step};

/// A transaction's place.
pub(super) type Place = (PartitionId, TransactionId);

/// The outcome of a transaction, as reported to its client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Told {
    /// It is there.
    Committed(Place),
    /// It is not in the log and never will be. This is why.
    Failed(String),
    /// Nothing that is certain.
    Nothing,
}

/// Half of what there is to know of a transaction. It is forgotten once the other half has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Half {
    /// Its client was told that it is there.
    Acknowledged(Place),
    /// Its client was told that it is not in the log and never will be.
    Failed,
    /// The log has it there.
    Found(Place),
}

#[derive(Debug, Default)]
struct State {
    /// How far each log was read.
    read: HashMap<PartitionId, TransactionId>,
    /// The counters as they were found in the log.
    counters: HashMap<(PartitionId, u32), u64>,
    /// The newest turn of each lane that was found in each log.
    turns: HashMap<(PartitionId, u64), u64>,
    halves: HashMap<Name, Half>,
    findings: Findings,
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Findings {
    /// Acknowledged, and found where they are to be.
    pub committed: u64,
    /// Found without an answer.
    pub unacknowledged: u64,
    /// Found, and of somebody else.
    pub foreign: u64,
    /// How many failed.
    pub failed: u64,
    /// Why the first of these did.
    pub why: Option<String>,
    /// What must not be in a log, whatever clients were told.
    pub unsound: Vec<String>,
    /// Where a log is not as clients were told.
    pub untrue: Vec<String>,
}

/// Matches reported outcomes with the log's transactions. Clients and readers share it.
#[derive(Debug)]
pub struct Ledger {
    run: u32,
    state: Mutex<State>,
}

impl Ledger {
    /// That of a run, whose transactions have its number as their header.
    pub fn new(run: u32) -> Self {
        Self { run, state: Mutex::default() }
    }

    /// A client was told this of a transaction.
    pub fn told(&self, name: Name, told: Told) {
        let mut state = self.state();
        let half = match told {
            Told::Committed(place) => Half::Acknowledged(place),
            Told::Failed(why) => {
                state.findings.failed += 1;
                state.findings.why.get_or_insert(why);
                Half::Failed
            }
            Told::Nothing => return,
        };
        state.meet(name, half);
    }

    /// The log has this next.
    ///
    /// # Errors
    /// When its data can't be had.
    pub async fn enter(&self, transaction: &Transaction) -> Result<(), FetchError> {
        let place = (transaction.partition(), transaction.id());
        let step = match transaction.header() == self.run {
            true => Step::decode(&transaction.bytes().await?),
            false => None,
        };
        self.found(place, step);
        Ok(())
    }

    /// Enters a whole log, and shows each of its transactions.
    ///
    /// # Errors
    /// When it can't be read, or whoever is shown it fails.
    pub async fn read(
        &self,
        client: &Client,
        partition: PartitionId,
        mut show: impl AsyncFnMut(&Transaction) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.state().read.insert(partition, TransactionId::FIRST);
        let mut feed = client.feed_with(partition, Mark::NONE, FeedOptions::new().until_now());
        while let Some(transaction) = feed.next().await {
            let transaction = transaction.context("the log can't be read")?;
            self.enter(&transaction).await?;
            show(&transaction).await?;
        }
        Ok(())
    }

    fn found(&self, place: Place, step: Option<Step>) {
        let mut state = self.state();
        let (partition, id) = place;
        let expected = state.read.insert(partition, id.next()).unwrap_or(id);
        if id != expected {
            let gap = format!("{partition} has {id} where {expected} was expected");
            state.findings.unsound.push(gap);
        }
        let Some(Step { counter, value, name }) = step else {
            state.findings.foreign += 1;
            return;
        };
        let before = state.counters.insert((partition, counter), value).unwrap_or_default();
        if value != before + 1 {
            state.findings.unsound.push(format!(
                "{partition}/{id} takes counter {counter} to {value}, and it was at {before}: a conflict was \
                 missed, or a transaction is lost or there twice"
            ));
        }
        let turn = state.turns.insert((partition, name.lane), name.turn);
        if turn.is_some_and(|turn| turn >= name.turn) {
            let twice =
                format!("{partition}/{id} is {name:?}, which is duplicated or out of order");
            state.findings.unsound.push(twice);
        }
        state.meet(name, Half::Found(place));
    }

    /// What there is to say once everything was entered.
    pub fn close(&self) -> Findings {
        let State { halves, mut findings, .. } = std::mem::take(&mut *self.state());
        for half in halves.into_values() {
            match half {
                Half::Acknowledged((partition, id)) => {
                    findings.untrue.push(format!("{partition}/{id} was acknowledged, but is lost"));
                }
                Half::Found(_) => findings.unacknowledged += 1,
                Half::Failed => {}
            }
        }
        findings
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it holds the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Keeps half of a transaction until the other half comes.
    fn meet(&mut self, name: Name, half: Half) {
        let Some(other) = self.halves.remove(&name) else {
            self.halves.insert(name, half);
            return;
        };
        match (half, other) {
            (Half::Acknowledged(told), Half::Found(found))
            | (Half::Found(found), Half::Acknowledged(told))
                if told == found =>
            {
                self.findings.committed += 1;
            }
            _ => self.findings.untrue.push(format!("{name:?} is {half:?} and {other:?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: PartitionId = PartitionId(0);

    fn place(id: u64) -> Place {
        (P, TransactionId(id))
    }

    fn step(value: u64, turn: u64) -> Step {
        Step { counter: 3, value, name: Name { lane: 1, turn } }
    }

    /// Transactions of one counter and one lane.
    fn counted(transactions: u64) -> Ledger {
        let ledger = Ledger::new(7);
        for turn in 0..transactions {
            let step = step(turn + 1, turn);
            assert_eq!(Step::decode(&step.encode(100)), Some(step));
            ledger.found(place(turn), Some(step));
        }
        ledger
    }

    fn acknowledge(ledger: &Ledger, turn: u64, id: u64) {
        ledger.told(Name { lane: 1, turn }, Told::Committed(place(id)));
    }

    #[test]
    fn a_valid_log_has_every_transaction_once() {
        let ledger = counted(3);
        acknowledge(&ledger, 0, 0);
        acknowledge(&ledger, 1, 1);
        ledger.found(place(3), None);
        let found = ledger.close();
        assert_eq!((found.committed, found.unacknowledged, found.foreign), (2, 1, 1));
        assert_eq!([found.unsound, found.untrue].concat(), Vec::<String>::new());
    }

    #[test]
    fn every_broken_promise_is_found() {
        type Break = fn(&Ledger);
        let breaks: [(&str, Break); 7] = [
            ("was acknowledged, but is lost", |ledger| acknowledge(ledger, 9, 9)),
            ("Found", |ledger| acknowledge(ledger, 1, 2)),
            ("Failed", |ledger| {
                ledger.told(Name { lane: 1, turn: 1 }, Told::Failed("it got lost".to_owned()));
            }),
            ("a conflict was missed", |ledger| ledger.found(place(3), Some(step(2, 9)))),
            ("duplicated", |ledger| {
                acknowledge(ledger, 2, 2);
                ledger.found(place(3), Some(step(4, 2)));
            }),
            ("out of order", |ledger| ledger.found(place(3), Some(step(4, 0)))),
            ("where 3 was expected", |ledger| ledger.found(place(4), None)),
        ];
        for (text, break_it) in breaks {
            let ledger = counted(3);
            break_it(&ledger);
            let found = ledger.close();
            let wrong = [found.unsound, found.untrue].concat();
            assert!(wrong.iter().any(|wrong| wrong.contains(text)), "{text}: {wrong:?}");
        }
    }
}
