//! The application side of a simulated client: the state that it builds from the log, and its callbacks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use madsim::time::sleep;
use waltz_client::{CallbackError, ClientCallbacks, Mark, PartitionId, Transaction};
use waltz_core::io::Address;

use crate::witness::Witness;

/// What an application computes from the log of one partition.
pub(crate) trait State: Default + Clone + Send + 'static {
    /// Takes in the next record.
    ///
    /// # Errors
    /// When the record can't follow what came before, in words.
    fn apply(&mut self, record: &Applied<'_>) -> Result<(), String>;
}

/// A record without the number of its operation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Applied<'a> {
    pub(crate) header: u32,
    pub(crate) body: &'a [u8],
}

/// For applications that only look.
impl State for () {
    fn apply(&mut self, _: &Applied<'_>) -> Result<(), String> {
        Ok(())
    }
}

#[derive(Debug, Clone, Default)]
struct Part<S> {
    mark: Mark,
    state: S,
}

/// The memory of one instance. It outlives the instance's process, as a database does.
pub(crate) struct App<S> {
    host: Address,
    pub(super) witness: Witness,
    /// How long a transaction takes to apply.
    pace: Duration,
    /// Its client has no callbacks, so its state stays empty.
    pub(super) is_append_only: bool,
    parts: Mutex<BTreeMap<PartitionId, Part<S>>>,
}

impl<S: State> App<S> {
    pub(crate) fn new(host: Address, witness: Witness, pace: Duration) -> Arc<Self> {
        Arc::new(Self { host, witness, pace, is_append_only: false, parts: Mutex::default() })
    }

    /// An instance on the same host that applies nothing.
    pub(super) fn append_only(&self) -> Arc<Self> {
        let host = self.host.clone();
        let witness = self.witness.clone();
        Arc::new(Self {
            host,
            witness,
            pace: self.pace,
            is_append_only: true,
            parts: Mutex::default(),
        })
    }

    /// An instance that starts with a copy of what this one knows.
    pub(crate) fn copy(&self, host: Address) -> Arc<Self> {
        let parts = Mutex::new(self.lock().clone());
        Arc::new(Self {
            host,
            witness: self.witness.clone(),
            pace: Duration::ZERO,
            is_append_only: false,
            parts,
        })
    }

    /// What is applied of a partition.
    pub(crate) fn mark(&self, partition: PartitionId) -> Mark {
        self.lock().get(&partition).map_or(Mark::NONE, |part| part.mark)
    }

    /// The event of a record with this data.
    pub(super) fn event_in(&self, data: &[u8]) -> String {
        self.witness.event_in(data)
    }

    /// Where it runs.
    pub(crate) fn host(&self) -> &Address {
        &self.host
    }

    /// Looks at what is computed from a partition so far.
    pub(crate) fn with<T>(&self, partition: PartitionId, look: impl FnOnce(&S) -> T) -> T {
        look(&self.lock().entry(partition).or_default().state)
    }

    /// Something about what was told to this instance is not as it must be.
    pub(crate) fn object(&self, text: String) {
        self.witness.object(format!("{}: {text}", self.host));
    }

    fn take_in(&self, transaction: &Transaction, data: &Bytes) {
        let partition = transaction.partition();
        let id = transaction.id();
        self.witness.see(&self.host, transaction, data);
        let mut parts = self.lock();
        let part = parts.entry(partition).or_default();
        if id != part.mark.next() {
            self.object(format!(
                "promise 3: {partition} is applied up to {} and {id} comes",
                part.mark
            ));
        }
        part.mark = Mark::at(id);
        if transaction.event().unwrap_or_default() != self.event_in(data) {
            let event = transaction.event();
            self.object(format!("promise 1: {partition} {id} has the event {event:?}"));
        }
        let body = data.get(8..).unwrap_or_default();
        let record = Applied { header: transaction.header(), body };
        if let Err(text) = part.state.apply(&record) {
            self.object(format!("{partition} {id}: {text}"));
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Part<S>>> {
        self.parts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The callbacks of one life of an instance.
pub(crate) struct Callbacks<S>(pub(crate) Arc<App<S>>);

impl<S: State> ClientCallbacks for Callbacks<S> {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.0.mark(partition))
    }

    async fn apply_batch(&self, batch: &[Transaction]) -> (usize, Result<(), CallbackError>) {
        if let Some(last) = batch.last().filter(|last| last.group_continues()) {
            self.0.object(format!(
                "groups: a batch ends inside a group, at {} {}",
                last.partition(),
                last.id()
            ));
        }
        for (index, transaction) in batch.iter().enumerate() {
            if let Err(error) = self.apply_transaction(transaction).await {
                return (index, Err(error));
            }
        }
        (batch.len(), Ok(()))
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let data = transaction.bytes().await?;
        if !self.0.pace.is_zero() {
            sleep(self.0.pace).await;
        }
        self.0.take_in(transaction, &data);
        Ok(())
    }
}
