//! Implements the Rust client's `ClientCallbacks` by queueing each callback as a task for Python or Java.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use waltz_client::errors::ApplyFault;
use waltz_client::errors::FeedError;
use waltz_client::trial::{Trial, TrialSettings};
use waltz_client::{
    CallbackError, ClientCallbacks, CreationId, DatabaseFact, Events, FeedStart, Fingerprint,
    ImportStep, LogFork, Mark, PartitionId, SkippedChange, Start, StoredFact, Transaction,
    TransactionId,
};

use crate::asking::{Answer, Asking};
use crate::marks::Table;
use crate::trial::NewTrial;
use crate::value::fault::Fault;
use crate::value::{Value, list};

pub(crate) struct Callbacks {
    asking: Asking,
    /// The marks table, if the callbacks are a database integration.
    table: Option<Arc<Table>>,
    read_model_kinds: Vec<String>,
    /// False once the language has answered that its callbacks have no stored mark. It is not asked again.
    has_stored_mark: AtomicBool,
}

impl Callbacks {
    pub(crate) fn new(
        asking: Asking,
        table: Option<Arc<Table>>,
        read_model_kinds: Vec<String>,
    ) -> Self {
        Self { asking, table, read_model_kinds, has_stored_mark: true.into() }
    }

    /// The language passes the request to its marks table, and the result back, without looking into either. Values
    /// cross as text, like log ids. The task runs in the queue of partition 0.
    async fn fact(&self, request: Value) -> Result<StoredFact, CallbackError> {
        match self.asking.ask(|asker| list!["fact", PartitionId(0), asker, request]).await {
            Answer::Fact(stored) => Ok(stored),
            other => Err(other.into_error()),
        }
    }
}

impl ClientCallbacks for Callbacks {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        match self.feed_start(partition).await?.start {
            Start::After(mark) => Ok(mark),
            Start::Newest => Err("the feed starts at the newest transaction".into()),
        }
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        match self.asking.ask(|asker| list!["position", partition, asker]).await {
            Answer::Position(start) => Ok(start),
            other => Err(other.into_error()),
        }
    }

    async fn stored_mark(&self, partition: PartitionId) -> Result<Option<Mark>, CallbackError> {
        if !self.has_stored_mark.load(Relaxed) {
            return Ok(None);
        }
        match self.asking.ask(|asker| list!["stored_mark", partition, asker]).await {
            Answer::StoredMark(mark) => {
                self.has_stored_mark.store(mark.is_some(), Relaxed);
                Ok(mark)
            }
            other => Err(other.into_error()),
        }
    }

    async fn read_fact(&self, fact: &DatabaseFact) -> Result<StoredFact, CallbackError> {
        self.fact(list![fact.key(), ()]).await
    }

    async fn record_fact(&self, fact: &DatabaseFact, value: u64) -> Result<(), CallbackError> {
        self.fact(list![fact.key(), CreationId(value)]).await.map(drop)
    }

    fn imports_to_skip(&self) -> Vec<String> {
        self.table.as_ref().map(|table| table.marks().imports_to_skip()).unwrap_or_default()
    }

    async fn settle_import(&self, id: &str, step: ImportStep) -> Result<bool, CallbackError> {
        let request = match step {
            ImportStep::Starting => list!["starting", id],
            ImportStep::Searched(rows) => {
                let rows = rows.into_iter().map(|(partition, first)| list![partition, first.0]);
                list!["searched", id, Value::from_iter(rows)]
            }
            ImportStep::Importing => list!["importing", id],
        };
        Ok(self.fact(request).await? != StoredFact::Value(0))
    }

    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        self.asking.ask(|asker| list!["follow", partition, asker, log, ()]).await.into_result()
    }

    /// Applications that store no log are asked for their mark. Others have to compare it as they store the log.
    async fn follow_fork(
        &self,
        partition: PartitionId,
        fork: &LogFork,
    ) -> Result<(), CallbackError> {
        let LogFork { former, log, shared } = *fork;
        let before = self.feed_start(partition).await?;
        if let Start::After(mark) = before.start
            && mark > shared
            && before.log != Some(log)
        {
            return Err(format!("{mark} is applied, and the log forked after {shared}").into());
        }
        let task = |asker| list!["follow", partition, asker, log, list![shared, former]];
        self.asking.ask(task).await.into_result()?;
        match self.feed_start(partition).await?.log {
            Some(stored) if stored != log => {
                Err(format!("`follow` left the old log id {stored}").into())
            }
            _ => Ok(()),
        }
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.apply_batch(std::slice::from_ref(transaction)).await.1
    }

    async fn apply_batch(&self, batch: &[Transaction]) -> (usize, Result<(), CallbackError>) {
        let mut applied = 0;
        while let Some(mut count) = NonZeroUsize::new(batch.len() - applied) {
            let partition = batch[applied].partition();
            let first = batch[applied].id();
            if let Some(table) = &self.table {
                count = table.marks().admit(partition, first, count).await;
            }
            let part = &batch[applied..applied + count.get()];
            match self.asking.ask(|asker| list!["apply", partition, asker, part.to_vec()]).await {
                Answer::Failed(more, error) => return (applied + more, Err(error)),
                other => match other.into_result() {
                    Ok(()) => applied += part.len(),
                    Err(error) => return (applied, Err(error)),
                },
            }
        }
        (applied, Ok(()))
    }

    fn read_model_kinds(&self) -> Vec<String> {
        self.read_model_kinds.clone()
    }

    fn changes_to_skip(&self) -> Vec<SkippedChange> {
        self.table.as_ref().map(|table| table.marks().changes_to_skip()).unwrap_or_default()
    }

    fn is_observing(&self, partition: PartitionId) -> bool {
        self.table.as_ref().is_some_and(|table| table.marks().is_observing(partition))
    }

    fn hurry(&self, partition: PartitionId, mark: Mark) {
        if let Some(table) = &self.table {
            table.marks().hurry(partition, mark);
        }
    }

    fn rejection(
        &self,
        partition: PartitionId,
        first: TransactionId,
    ) -> Option<(TransactionId, Option<String>)> {
        self.table.as_ref()?.marks().rejection(partition, first)
    }

    fn take_skip_count(&self) -> u64 {
        self.table.as_ref().map_or(0, |table| table.marks().take_skip_count())
    }

    fn events(&self) -> Option<Events> {
        self.table.as_ref().map(|table| table.events().clone())
    }

    async fn identify_database(&self) -> Result<Option<String>, CallbackError> {
        let Some(table) = &self.table else { return Ok(None) };
        self.fact(list!["identity"]).await?;
        Ok(table.marks().consumer())
    }

    async fn fingerprint(
        &self,
        partition: PartitionId,
    ) -> Result<Option<Fingerprint>, CallbackError> {
        let request = list!["fingerprint", partition];
        match self.asking.ask(|asker| list!["fact", partition, asker, request]).await {
            Answer::Fingerprint(stored) => Ok(Some(stored)),
            Answer::Fact(_) => Ok(None),
            other => Err(other.into_error()),
        }
    }

    async fn store_fingerprint(
        &self,
        partition: PartitionId,
        new: Option<Fingerprint>,
    ) -> Result<(), CallbackError> {
        let hash = new.map(|it| CreationId(it.hash));
        let request = list!["store_fingerprint", partition, hash, new.map(|it| it.id.mark())];
        match self.asking.ask(|asker| list!["fact", partition, asker, request]).await {
            Answer::Fact(_) => Ok(()),
            other => Err(other.into_error()),
        }
    }

    fn on_backlog(&self, partition: PartitionId, end: Option<Mark>) {
        if let Some(table) = &self.table {
            table.marks().on_backlog(partition, end);
        }
    }

    fn new_server(&self, partition: PartitionId) -> Option<u64> {
        self.table.as_ref()?.marks().new_server(partition)
    }

    fn on_log_end(&self, partition: PartitionId, server: u64, end: Mark) {
        self.table.iter().for_each(|table| table.marks().on_log_end(partition, server, end));
    }

    fn take_skipped_hook_count(&self) -> u64 {
        self.table.as_ref().map_or(0, |table| table.marks().take_skipped_hook_count())
    }

    fn take_apply_faults(&self) -> Vec<ApplyFault> {
        self.table.as_ref().map(|table| table.marks().take_apply_faults()).unwrap_or_default()
    }

    fn trials(&self) -> Option<TrialSettings> {
        self.table.as_ref()?.trials()
    }

    async fn run_trial(&self, trial: Trial) -> Result<(), CallbackError> {
        let marks = self.table.as_ref().expect("only a marks table turns trials on").marks();
        let partition = trial.partition();
        let trial = Arc::new(NewTrial { marks, trial });
        self.asking.ask(|asker| list!["trial", partition, asker, trial]).await.into_result()
    }

    fn on_feed_end(&self, partition: PartitionId, error: &FeedError) {
        self.asking.tell(list!["feed_end", partition, Fault::from(error.clone())]);
    }

    /// The language has reported its own exception.
    fn uncaught_exception(&self, _: &Transaction, _: &CallbackError) {}
}
