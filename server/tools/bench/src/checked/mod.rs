//! A self-checking load, which detects lost or duplicated transactions and missed conflicts.
//!
//! ```text
//!   lanes ── steps of counters ──▶ log ──▶ Counters, as a client applies them
//!     └── what they were told ──▶ Ledger ◀── what the log has
//! ```
//!
//! Each transaction increments one of a few counters and writes that counter's lock. Every acknowledged transaction
//! must be in the log once, at the acknowledged id, and each counter must rise in steps of one. The [`Ledger`] reports
//! violations.
//!
//! `waltz bench check`, `waltz demo smoke` and the end-to-end tests use it, with and without databases.

pub mod client;
mod diary;
mod ledger;
mod step;

use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

pub use client::{Prefix, Progress};
pub use diary::read_all;
pub use ledger::{Findings, Ledger, Told};
pub use step::{Name, Step};
use waltz_client::errors::{AppendError, Conflict};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, Mark, Outcome, PartitionId,
    PartitionLocalLock, Start, SubmitOptions, Transaction, TransactionBuilder, TransactionContext,
};
use waltz_core::time::Random;

/// The counters as a client has applied the log.
pub trait Counters: Clone + Send + Sync + 'static {
    /// Reads a counter of a decision's partition, which is 0 at first. A database that can lose what the client has applied
    /// has to give the builder the mark of that read.
    fn value(
        &self,
        builder: &mut TransactionBuilder,
        counter: u32,
    ) -> impl Future<Output = Result<u64, CallbackError>> + Send;

    /// What was read of each partition, if that is compared.
    fn read(&self) -> BTreeMap<u32, Prefix> {
        BTreeMap::new()
    }
}

/// The shared state of a load: its counters, and how often transactions were computed.
#[derive(Debug)]
pub struct Load<C> {
    pub client: Client,
    counters: C,
    /// The header of its transactions, by which they are told from those of others.
    run: u32,
    /// Bytes of data in each transaction, at least.
    payload: usize,
    executions: AtomicU64,
    conflicts: AtomicU64,
}

impl<C> Load<C> {
    /// One that has not begun.
    pub fn new(client: Client, counters: C, run: u32, payload: usize) -> Self {
        let executions = AtomicU64::new(0);
        let conflicts = AtomicU64::new(0);
        Self { client, counters, run, payload, executions, conflicts }
    }

    /// How often transactions were computed, in all.
    pub fn executions(&self) -> u64 {
        self.executions.load(Ordering::Relaxed)
    }

    /// How often a transaction was computed again, as its counter had changed.
    pub fn conflicts(&self) -> u64 {
        self.conflicts.load(Ordering::Relaxed)
    }
}

/// Submits one transaction after the other.
#[derive(Debug)]
pub struct Lane<C> {
    load: Arc<Load<C>>,
    name: Name,
    /// Where it appends.
    partitions: Range<u32>,
    /// Those of each partition that it changes.
    counters: Range<u32>,
    random: Random,
    /// How many of its appends are committed.
    appended: u64,
}

impl<C> Lane<C> {
    /// One of its own name, which chooses among these partitions and counters each time.
    pub fn new(
        load: &Arc<Load<C>>,
        lane: u64,
        partitions: Range<u32>,
        counters: Range<u32>,
    ) -> Self {
        let load = load.clone();
        let random = Random::new(lane);
        Self { load, name: Name { lane, turn: 0 }, partitions, counters, random, appended: 0 }
    }

    /// Names the next transaction, and chooses its partition and counter.
    fn next(&mut self) -> (Name, PartitionId, u32) {
        let name = self.name;
        let random = &mut self.random;
        self.name.turn += 1;
        let mut one_of = |range: &Range<u32>| {
            range.start + (random.bits() % u64::from(range.end - range.start)) as u32
        };
        (name, PartitionId(one_of(&self.partitions)), one_of(&self.counters))
    }

    /// Appends the next transaction, once. The lane must have a single counter, and to itself, so that no lock is
    /// needed.
    pub async fn append(&mut self) -> (Name, Told) {
        let (name, partition, counter) = self.next();
        let step = Step { counter, value: self.appended + 1, name };
        let request = AppendRequest::new(step.encode(self.load.payload)).header(self.load.run);
        let told = match self.load.client.append(partition, request).await {
            Ok(id) => {
                self.appended += 1;
                Told::Committed((partition, id))
            }
            Err(AppendError::InDoubt(_) | AppendError::Abandoned) => Told::Nothing,
            Err(why) => Told::Failed(why.to_string()),
        };
        (name, told)
    }
}

impl<C: Counters> Lane<C> {
    /// Submits the next transaction, which is computed until it is committed.
    pub async fn submit(&mut self) -> (Name, Told) {
        let (name, partition, counter) = self.next();
        let increment = Increment { load: self.load.clone(), partition, counter, name };
        let client = self.load.client.clone();
        let options = SubmitOptions::default();
        let told = match client.submit_when_ready(increment, options).await.await {
            Outcome::Committed(id) => Told::Committed((partition, id)),
            Outcome::Failed(why) => Told::Failed(why.to_string()),
            Outcome::Ignored | Outcome::InDoubt(_) | Outcome::Abandoned => Told::Nothing,
        };
        (name, told)
    }
}

/// Takes a counter one further.
struct Increment<C> {
    load: Arc<Load<C>>,
    partition: PartitionId,
    counter: u32,
    name: Name,
}

impl<C: Counters> TransactionContext for Increment<C> {
    fn partition(&self, _: u32) -> PartitionId {
        self.partition
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let Self { load, counter, name, .. } = self;
        load.executions.fetch_add(1, Ordering::Relaxed);
        let value = load.counters.value(builder, *counter).await? + 1;
        // No other run has this lock.
        let lock = u64::from(load.run) << 32 | u64::from(*counter);
        builder.write_lock(PartitionLocalLock::new("waltz-check", lock)).header(load.run);
        builder.data_bytes(Step { counter: *counter, value, name: *name }.encode(load.payload));
        Ok(true)
    }

    fn on_lock_failure(&mut self, _: &Conflict) {
        self.load.conflicts.fetch_add(1, Ordering::Relaxed);
    }
}

/// Counters in memory, for a run of one client: it begins at the log's end.
#[derive(Debug, Clone)]
pub struct InMemory {
    run: u32,
    values: Arc<Mutex<HashMap<(PartitionId, u32), u64>>>,
}

impl InMemory {
    /// Those of the transactions with this header.
    pub fn new(run: u32) -> Self {
        Self { run, values: Arc::default() }
    }
}

impl Counters for InMemory {
    async fn value(
        &self,
        builder: &mut TransactionBuilder,
        counter: u32,
    ) -> Result<u64, CallbackError> {
        let values = self.values.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(values.get(&(builder.partition(), counter)).copied().unwrap_or_default())
    }
}

impl ClientCallbacks for InMemory {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Err("the feed starts at the newest transaction".into())
    }

    async fn start(&self, _: PartitionId) -> Result<Start, CallbackError> {
        Ok(Start::Newest)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        if transaction.header() == self.run
            && let Some(step) = Step::decode(&transaction.bytes().await?)
        {
            let mut values = self.values.lock().unwrap_or_else(PoisonError::into_inner);
            values.insert((transaction.partition(), step.counter), step.value);
        }
        Ok(())
    }
}
