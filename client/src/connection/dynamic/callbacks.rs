//! Erases the type of an application's callbacks, so that the driver is compiled once instead of for each application.

use std::any::TypeId;
use std::pin::Pin;

use waltz_core_client::gate::ApplyFault;
use waltz_core_client::read_model::SkippedChange;
use waltz_core_client::{DatabaseFact, Events, FeedStart, Fingerprint, LogFork, StoredFact};
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::record::Run;

use crate::values::callbacks::{ClientCallbacks, ImportStep, NoDatabase};
use crate::values::error::{CallbackError, FeedError};
use crate::values::gate::applying;
use crate::values::transaction::{Loader, Transaction};
use crate::values::trial::{Trial, TrialSettings};

pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
pub(crate) type Done = Result<(), CallbackError>;

/// The next committed records of a partition.
#[derive(Clone, Copy)]
pub(crate) struct Fed<'a> {
    pub(crate) partition: PartitionId,
    pub(crate) runs: &'a [Run],
    /// Set if the records came without their data.
    pub(crate) loader: Option<&'a Loader>,
}

/// The methods of [`ClientCallbacks`] that the driver calls. A batch costs one allocation.
pub(crate) trait AnyCallbacks: Send + Sync {
    /// Whether the callbacks ignore all transactions.
    fn is_append_only(&self) -> bool {
        false
    }

    fn feed_start(&self, partition: PartitionId) -> Boxed<'_, Result<FeedStart, CallbackError>>;
    fn follow(&self, partition: PartitionId, log: CreationId) -> Boxed<'_, Done>;
    fn follow_fork<'a>(&'a self, partition: PartitionId, fork: &'a LogFork) -> Boxed<'a, Done>;
    /// Applies the records. `batch` is a buffer for their decoded transactions, which an implementation may leave
    /// empty unless it returns an error. A read model gets its transactions in `batch`, and no records.
    fn apply<'a>(
        &'a self,
        fed: Fed<'a>,
        batch: &'a mut Vec<Transaction>,
    ) -> Boxed<'a, (usize, Done)>;
    fn stored_mark(&self, _: PartitionId) -> Boxed<'_, Result<Option<Mark>, CallbackError>> {
        Box::pin(async { Ok(None) })
    }

    fn imports_to_skip(&self) -> Vec<String> {
        Vec::new()
    }

    fn settle_import<'a>(
        &'a self,
        _: &'a str,
        _: ImportStep,
    ) -> Boxed<'a, Result<bool, CallbackError>> {
        unreachable!("these callbacks skip no import")
    }

    fn read_model_kinds(&self) -> Vec<String> {
        Vec::new()
    }

    fn changes_to_skip(&self) -> Vec<SkippedChange> {
        Vec::new()
    }

    fn is_observing(&self, _: PartitionId) -> bool {
        false
    }

    fn hurry(&self, _: PartitionId, _: Mark) {}

    fn rejection(
        &self,
        _: PartitionId,
        _: TransactionId,
    ) -> Option<(TransactionId, Option<String>)> {
        None
    }

    fn take_skip_count(&self) -> u64 {
        0
    }

    fn events(&self) -> Option<Events> {
        None
    }

    fn identify_database(&self) -> Boxed<'_, Result<Option<String>, CallbackError>> {
        Box::pin(async { Ok(None) })
    }

    fn fingerprint(&self, _: PartitionId) -> Boxed<'_, Result<Option<Fingerprint>, CallbackError>> {
        Box::pin(async { Ok(None) })
    }

    fn store_fingerprint(&self, _: PartitionId, _: Option<Fingerprint>) -> Boxed<'_, Done> {
        Box::pin(async { Ok(()) })
    }

    fn on_backlog(&self, _: PartitionId, _: Option<Mark>) {}

    fn new_server(&self, _: PartitionId) -> Option<u64> {
        None
    }

    fn on_log_end(&self, _: PartitionId, _: u64, _: Mark) {}

    fn take_skipped_hook_count(&self) -> u64 {
        0
    }

    fn take_apply_faults(&self) -> Vec<ApplyFault> {
        Vec::new()
    }

    fn trials(&self) -> Option<TrialSettings> {
        None
    }

    fn run_trial(&self, _: Trial) -> Boxed<'_, Done> {
        unreachable!("these callbacks have not turned trials on")
    }

    fn on_fork(&self, partition: PartitionId, fork: &LogFork);
    fn on_feed_end(&self, partition: PartitionId, error: &FeedError);
    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError);
}

impl<C: ClientCallbacks> AnyCallbacks for C {
    fn is_append_only(&self) -> bool {
        TypeId::of::<C>() == TypeId::of::<NoDatabase>()
    }

    fn feed_start(&self, partition: PartitionId) -> Boxed<'_, Result<FeedStart, CallbackError>> {
        Box::pin(ClientCallbacks::feed_start(self, partition))
    }

    fn follow(&self, partition: PartitionId, log: CreationId) -> Boxed<'_, Done> {
        Box::pin(ClientCallbacks::follow(self, partition, log))
    }

    fn follow_fork<'a>(&'a self, partition: PartitionId, fork: &'a LogFork) -> Boxed<'a, Done> {
        Box::pin(ClientCallbacks::follow_fork(self, partition, fork))
    }

    fn apply<'a>(
        &'a self,
        fed: Fed<'a>,
        batch: &'a mut Vec<Transaction>,
    ) -> Boxed<'a, (usize, Done)> {
        if !self.is_append_only() {
            fed.runs.iter().for_each(|run| Transaction::of_run(run, fed.loader, batch));
        }
        Box::pin(applying(ClientCallbacks::events(self), ClientCallbacks::apply_batch(self, batch)))
    }

    fn stored_mark(
        &self,
        partition: PartitionId,
    ) -> Boxed<'_, Result<Option<Mark>, CallbackError>> {
        Box::pin(ClientCallbacks::stored_mark(self, partition))
    }

    fn imports_to_skip(&self) -> Vec<String> {
        ClientCallbacks::imports_to_skip(self)
    }

    fn settle_import<'a>(
        &'a self,
        id: &'a str,
        step: ImportStep,
    ) -> Boxed<'a, Result<bool, CallbackError>> {
        Box::pin(ClientCallbacks::settle_import(self, id, step))
    }

    fn read_model_kinds(&self) -> Vec<String> {
        ClientCallbacks::read_model_kinds(self)
    }

    fn changes_to_skip(&self) -> Vec<SkippedChange> {
        ClientCallbacks::changes_to_skip(self)
    }

    fn is_observing(&self, partition: PartitionId) -> bool {
        ClientCallbacks::is_observing(self, partition)
    }

    fn hurry(&self, partition: PartitionId, mark: Mark) {
        ClientCallbacks::hurry(self, partition, mark);
    }

    fn rejection(
        &self,
        partition: PartitionId,
        first: TransactionId,
    ) -> Option<(TransactionId, Option<String>)> {
        ClientCallbacks::rejection(self, partition, first)
    }

    fn take_skip_count(&self) -> u64 {
        ClientCallbacks::take_skip_count(self)
    }

    fn events(&self) -> Option<Events> {
        ClientCallbacks::events(self)
    }

    fn identify_database(&self) -> Boxed<'_, Result<Option<String>, CallbackError>> {
        Box::pin(ClientCallbacks::identify_database(self))
    }

    fn fingerprint(
        &self,
        partition: PartitionId,
    ) -> Boxed<'_, Result<Option<Fingerprint>, CallbackError>> {
        Box::pin(ClientCallbacks::fingerprint(self, partition))
    }

    fn store_fingerprint(
        &self,
        partition: PartitionId,
        new: Option<Fingerprint>,
    ) -> Boxed<'_, Done> {
        Box::pin(ClientCallbacks::store_fingerprint(self, partition, new))
    }

    fn on_backlog(&self, partition: PartitionId, end: Option<Mark>) {
        ClientCallbacks::on_backlog(self, partition, end);
    }

    fn new_server(&self, partition: PartitionId) -> Option<u64> {
        ClientCallbacks::new_server(self, partition)
    }

    fn on_log_end(&self, partition: PartitionId, server: u64, end: Mark) {
        ClientCallbacks::on_log_end(self, partition, server, end);
    }

    fn take_skipped_hook_count(&self) -> u64 {
        ClientCallbacks::take_skipped_hook_count(self)
    }

    fn take_apply_faults(&self) -> Vec<ApplyFault> {
        ClientCallbacks::take_apply_faults(self)
    }

    fn trials(&self) -> Option<TrialSettings> {
        ClientCallbacks::trials(self)
    }

    fn run_trial(&self, trial: Trial) -> Boxed<'_, Done> {
        Box::pin(applying(ClientCallbacks::events(self), ClientCallbacks::run_trial(self, trial)))
    }

    fn on_fork(&self, partition: PartitionId, fork: &LogFork) {
        ClientCallbacks::on_fork(self, partition, fork);
    }

    fn on_feed_end(&self, partition: PartitionId, error: &FeedError) {
        ClientCallbacks::on_feed_end(self, partition, error);
    }

    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
        ClientCallbacks::uncaught_exception(self, transaction, error);
    }
}

/// Adds the methods of [`ClientCallbacks`] that concern the whole database.
pub(crate) trait AnyDatabase: AnyCallbacks {
    fn read_fact<'a>(
        &'a self,
        fact: &'a DatabaseFact,
    ) -> Boxed<'a, Result<StoredFact, CallbackError>>;
    fn record_fact<'a>(&'a self, fact: &'a DatabaseFact, value: u64) -> Boxed<'a, Done>;
}

impl<C: ClientCallbacks> AnyDatabase for C {
    fn read_fact<'a>(
        &'a self,
        fact: &'a DatabaseFact,
    ) -> Boxed<'a, Result<StoredFact, CallbackError>> {
        Box::pin(ClientCallbacks::read_fact(self, fact))
    }

    fn record_fact<'a>(&'a self, fact: &'a DatabaseFact, value: u64) -> Boxed<'a, Done> {
        Box::pin(ClientCallbacks::record_fact(self, fact, value))
    }
}
