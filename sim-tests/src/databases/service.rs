//! An instance of the service: a driver of `waltz-marks` on the simulated database, and its decisions.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use madsim::time::{Instant, sleep};
use waltz_client::errors::{DatabaseWentBack, NotYetKnown, StaleSnapshot};
use waltz_client::trial::{Trial, TrialRequest, TrialSettings};
use waltz_client::untyped_entities::repairs_of_resolved;
use waltz_client::{
    CallbackError, ClientCallbacks, CreationId, Entity, EventKind, Events, FeedStart, Fingerprint,
    ImportStep, LockKind, LogFork, Mark, PartitionId, Planted, SkippedChange, Transaction,
    TransactionBuilder, TransactionContext, TransactionId,
};
use waltz_core::time::Time;
use waltz_marks::rows::{Comparison, ReadStep, Scope};
use waltz_marks::{
    Applied, Backend, Content, Error, Failure, FailureKind, Guard, Loaded, Marks, Next, Operation,
    Options, Position, Reply, SkipTransactions, Step, TrialStep, WATCH_AFTER,
};

use super::database::{Connection, Database};
use super::deployments::{self, Release};
use super::read_models::{self, Numbers};
use super::rows_lock;
use super::trials::{ORDER, Posting, UNKNOWN_EVENT};

/// What an instance applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Application {
    /// Inserts a row for each transaction.
    Rows,
    /// Applies [postings](Posting) to accounts.
    Accounts(Trials),
    /// Like `Rows`, and also keeps the changes of [entities](Numbers), and erasures. An old release can't decode all changes.
    ReadModel { is_old: bool },
    /// Applies the events that a release of a shop declares.
    Shop(Release, Trials),
}

impl Application {
    fn events(self) -> Events {
        match self {
            Self::Rows => Events::all(),
            Self::Accounts(_) => Events::new([Events::NONE, ORDER]),
            Self::ReadModel { .. } => Events::of_read_model(&[Numbers::KIND.to_owned()], true),
            Self::Shop(release, _) => release.events(),
        }
    }

    fn trials(self) -> Trials {
        match self {
            Self::Accounts(trials) | Self::Shop(_, trials) => trials,
            Self::Rows | Self::ReadModel { .. } => Trials::Off,
        }
    }

    /// A table that lists every transaction before the mark also needs rows for Waltz's own records. So these are
    /// presented as transactions without an event.
    fn content(self, transaction: &Transaction) -> Content<'_> {
        let lists_all = matches!(self, Self::Rows | Self::ReadModel { .. });
        let is_own = transaction.event_kind() != EventKind::Application;
        Content {
            event: transaction.event().filter(|_| !(lists_all && is_own)),
            import: None,
            group_continues: transaction.group_continues(),
        }
    }
}

/// Whether an instance has trials, and how those of different partitions run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trials {
    Off,
    InTurns,
    InParallel,
}

impl From<bool> for Trials {
    fn from(has_trials: bool) -> Self {
        if has_trials { Self::InTurns } else { Self::Off }
    }
}

#[derive(Clone)]
pub(crate) struct Service {
    database: Database,
    instance: u32,
    marks: Marks,
    application: Application,
    has_consumer: bool,
}

/// A trial's database transaction, as a decision gets it.
pub(super) struct Lease {
    pub(super) connection: Arc<Connection>,
    pub(super) guard: Guard,
}

impl Service {
    pub(crate) fn new(database: Database, instance: u32, seed: u64, planted: Planted) -> Self {
        // Short enough for retries to run out now and then.
        let timeout = Duration::from_millis(20);
        let options = Options { timeout, seed, planted, ..Options::new(database.dialect()) };
        Self::running(Application::Rows, database, instance, options)
    }

    pub(super) fn running(
        application: Application,
        database: Database,
        instance: u32,
        options: Options,
    ) -> Self {
        let marks = Marks::new(options).declaring(application.events()).cleaning_up();
        let marks = match application.trials() {
            Trials::Off => marks,
            Trials::InTurns => marks.with_trials(),
            Trials::InParallel => marks.with_trials().with_independent_partitions(),
        };
        Self { database, instance, marks, application, has_consumer: true }
    }

    pub(super) fn skipping_import(self, setting: &str) -> Self {
        Self { marks: self.marks.skipping_imports([setting.to_owned()].into()), ..self }
    }

    pub(super) fn skipping_transactions(self, transactions: SkipTransactions) -> Self {
        Self { marks: self.marks.skipping_transactions(transactions), ..self }
    }

    /// Like a database in memory, this one holds back no retention.
    pub(crate) fn without_consumer(self) -> Self {
        Self { has_consumer: false, ..self }
    }

    pub(super) fn database(&self) -> &Database {
        &self.database
    }

    /// A decision that appends how many rows it has seen. That has to be its own id.
    pub(super) fn count_rows(&self, partition: PartitionId) -> impl TransactionContext + use<> {
        CountRows { service: self.clone(), partition }
    }

    /// Performs an operation. Also returns the connection that a snapshot leaves open.
    async fn drive<T>(
        &self,
        operation: Operation<T, ()>,
        batch: &[Transaction],
    ) -> (T, Option<Arc<Connection>>) {
        self.drive_on(None, operation, batch).await
    }

    async fn drive_on<T>(
        &self,
        mut connection: Option<Arc<Connection>>,
        mut operation: Operation<T, ()>,
        batch: &[Transaction],
    ) -> (T, Option<Arc<Connection>>) {
        let guard = operation.guard().clone();
        let backend = operation.backend().clone();
        let mut reply = Reply::Done;
        let began = Instant::now();
        loop {
            let step = match operation.resume(Time::ZERO + began.elapsed(), reply) {
                Next::Step(step) => step,
                Next::End(result) => return (result, connection),
            };
            let record = |index: usize| batch[index].clone();
            reply = self.perform(step, &mut connection, (&guard, &backend), record).await;
        }
    }

    async fn perform(
        &self,
        step: Step,
        connection: &mut Option<Arc<Connection>>,
        (guard, backend): (&Guard, &Backend),
        record: impl Fn(usize) -> Transaction,
    ) -> Reply<()> {
        let done = |()| Reply::Done;
        let performed = match (step, &*connection) {
            (Step::Load(range), None) => {
                let loaded =
                    |one: Transaction| Loaded { bytes: 1, group_continues: one.group_continues() };
                Ok(Reply::Loaded(range.map(record).map(loaded).collect()))
            }
            (Step::Sleep(pause), None) => {
                sleep(pause).await;
                Ok(Reply::Done)
            }
            (Step::Warn(_), _) => Ok(Reply::Done),
            (Step::Begin { mode, statements }, None) => {
                let open =
                    connection.insert(self.database.connect(self.instance, mode).await.into());
                open.begin(&statements).map(done)
            }
            (Step::Execute(it), Some(open)) => {
                self.wait(open, backend, open.execute(&it)).await.map(Reply::Rows)
            }
            (Step::Apply(index), Some(open)) => {
                let transaction = record(index);
                let applied = match self.application {
                    Application::Rows => self.apply(open, guard, backend, &transaction).await,
                    Application::ReadModel { is_old } => {
                        match read_models::apply(&transaction, open, is_old).await {
                            Ok(()) => self.apply(open, guard, backend, &transaction).await,
                            failed => failed,
                        }
                    }
                    Application::Shop(..) => deployments::apply(&transaction, open, guard).await,
                    Application::Accounts(_) => {
                        let applying = Posting::apply(&transaction, open, guard);
                        // Like a driver, this ends a statement but not the application's own code.
                        let interrupting = async {
                            backend.interrupted().await;
                            open.close();
                            std::future::pending().await
                        };
                        select(pin!(applying), pin!(interrupting)).await.factor_first().0
                    }
                };
                applied.map(done)
            }
            (Step::Commit, Some(open)) => self.wait(open, backend, open.commit()).await.map(done),
            (Step::Release { .. }, Some(open)) => {
                open.close();
                *connection = None;
                Ok(Reply::Done)
            }
            (step, open) => panic!("{step:?} comes, and connected is {}", open.is_some()),
        };
        performed.unwrap_or_else(|failure| Reply::Failed(failure, ()))
    }

    /// Runs a query in a snapshot that includes `at_least`. Also returns the snapshot's mark.
    pub(super) async fn read_snapshot<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        partition: PartitionId,
        at_least: Mark,
        query: impl FnOnce(Arc<Connection>) -> F,
    ) -> Result<(Mark, T), CallbackError> {
        let snapshot = self.marks.snapshot(Some((partition, at_least)));
        let guard = snapshot.guard().clone();
        let backend = snapshot.backend().clone();
        let (mark, connection) = self.drive(snapshot, &[]).await;
        if self.application != Application::Rows
            && self.database.failovers() == 0
            && mark.as_ref().is_err_and(Error::went_back)
        {
            self.database.report(format!("{partition} lacks {at_least}, the mark of a decision"));
        }
        let mark = mark.map_err(callback_error)?.expect("a partition was named");
        let connection = connection.expect("a snapshot stays open");
        let result = self.wait(&connection, &backend, query(connection.clone())).await;
        let result = result.inspect_err(|failure| guard.statement_failed(failure));
        // Like the driver for `sqlx`, some instances no longer have the connection at this point.
        let connection = self.instance.is_multiple_of(2).then_some(connection);
        let ending = self.marks.end_snapshot(&guard, &backend, connection.is_some());
        self.drive_on(connection, ending, &[]).await.0.map_err(StaleSnapshot::new)?;
        Ok((mark, result.map_err(|failure| failure.message)?))
    }

    /// Compares this copy with the serving database at equal marks.
    pub(super) async fn compare_with(&self, serving: &Self) -> Result<Comparison, CallbackError> {
        let timeout = Some(Duration::from_secs(1));
        let mut reading = self.marks.compare(&serving.marks, Scope::default(), timeout);
        let began = Instant::now();
        let mut answer = None;
        let mut snapshots = [None, None];
        loop {
            match reading.resume(Time::ZERO + began.elapsed(), answer.take()) {
                ReadStep::Open(side) => {
                    let service = [serving, self][side as usize];
                    let (opened, connection) =
                        service.drive(service.marks.snapshot(None), &[]).await;
                    snapshots[side as usize] = opened.map(|_| connection)?;
                }
                ReadStep::Query(side, query) => {
                    let snapshot = snapshots[side as usize].as_ref().expect("it is open");
                    answer = snapshot.answer(&query).await.map_err(|it| it.message)?;
                }
                ReadStep::Close(side) => snapshots[side as usize] = None,
                ReadStep::Sleep(pause) => sleep(pause).await,
                ReadStep::End(result) => return Ok(result?),
            }
        }
    }

    /// Awaits a statement, and abandons its connection if the state machine says so.
    async fn wait<T>(
        &self,
        connection: &Connection,
        backend: &Backend,
        statement: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        match select(pin!(statement), self.watch(backend)).await {
            Either::Left((result, _)) => result,
            Either::Right((reason, _)) => {
                connection.abandon();
                Err(Failure::new(FailureKind::Connection, reason))
            }
        }
    }

    fn watch<'a>(&'a self, backend: &'a Backend) -> BoxFuture<'a, String> {
        Box::pin(async {
            sleep(WATCH_AFTER).await;
            self.drive(self.marks.watch(backend), &[]).await.0
        })
    }

    /// The application: it inserts one row, now and then has a hook for the commit, and has some bad habits.
    async fn apply(
        &self,
        connection: &Connection,
        guard: &Guard,
        backend: &Backend,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        let partition = transaction.partition();
        let id = transaction.id();
        let counted = transaction.loaded_bytes().filter(|data| !data.is_empty());
        let counted = counted.filter(|_| transaction.event().is_none());
        if counted.is_some_and(|count| count != id.0.to_string().as_bytes()) {
            self.database.report(format!("{partition} {id} was decided on other rows"));
        }
        let failure =
            |text: &dyn ToString| Failure::new(FailureKind::Application, text.to_string());
        guard.check("INSERT INTO applied VALUES (?)").map_err(|refusal| failure(&refusal))?;
        connection.stall(transaction).await;
        if let Err(error) = self.wait(connection, backend, connection.insert(transaction)).await {
            guard.statement_failed(&error);
            let is_caught = self.database.strikes(2);
            return if is_caught { Ok(()) } else { Err(error) };
        }
        connection.tamper(partition)?;
        if id.0 % 23 == 22 {
            guard.request_commit();
        }
        if self.database.strikes(40) { Err(failure(&"the application fails")) } else { Ok(()) }
    }
}

fn callback_error(error: Error<()>) -> CallbackError {
    match &error {
        Error::Application { reason, .. } if reason == UNKNOWN_EVENT => {
            NotYetKnown::new(error).into()
        }
        _ if error.is_left_to_newer() => NotYetKnown::new(error).into(),
        _ if error.went_back() => DatabaseWentBack::new(error).into(),
        _ => error.into(),
    }
}

impl ClientCallbacks for Service {
    fn events(&self) -> Option<Events> {
        Some(self.application.events())
    }

    async fn identify_database(&self) -> Result<Option<String>, CallbackError> {
        if !self.has_consumer {
            return Ok(None);
        }
        self.drive(self.marks.identify(), &[]).await.0.map_err(callback_error)
    }

    async fn fingerprint(
        &self,
        partition: PartitionId,
    ) -> Result<Option<Fingerprint>, CallbackError> {
        self.drive(self.marks.fingerprint(partition), &[]).await.0.map_err(callback_error)
    }

    async fn store_fingerprint(
        &self,
        partition: PartitionId,
        new: Option<Fingerprint>,
    ) -> Result<(), CallbackError> {
        self.drive(self.marks.store_fingerprint(partition, new), &[])
            .await
            .0
            .map_err(callback_error)
    }

    fn on_backlog(&self, partition: PartitionId, end: Option<Mark>) {
        self.marks.on_backlog(partition, end);
    }

    fn new_server(&self, partition: PartitionId) -> Option<u64> {
        self.marks.new_server(partition)
    }

    fn on_log_end(&self, partition: PartitionId, server: u64, end: Mark) {
        self.marks.on_log_end(partition, server, end);
    }

    fn take_skipped_hook_count(&self) -> u64 {
        self.marks.take_skipped_hook_count()
    }

    fn trials(&self) -> Option<TrialSettings> {
        let events = self.application.events();
        let settings = TrialSettings { service: events.service_name(), events };
        (self.application.trials() != Trials::Off).then_some(settings)
    }

    async fn run_trial(&self, trial: Trial) -> Result<(), CallbackError> {
        let mut operation = self.marks.trial(trial.partition(), trial.applied(), true);
        let guard = operation.guard().clone();
        let backend = operation.backend().clone();
        let interrupted = backend.clone();
        trial.on_interrupt(move || interrupted.interrupt());
        let mut connection = None;
        let began = Instant::now();
        let now = || Time::ZERO + began.elapsed();
        let mut next = operation.resume(now(), Reply::Done);
        loop {
            next = match next {
                TrialStep::Database(step) => {
                    let record = |index| trial.record(index);
                    let reply =
                        self.perform(step, &mut connection, (&guard, &backend), record).await;
                    operation.resume(now(), reply)
                }
                TrialStep::Ask(request) => {
                    match (request, connection.clone()) {
                        (TrialRequest::Decide, Some(connection)) => {
                            trial.offer(Arc::new(Lease { connection, guard: guard.clone() }))
                        }
                        // Another instance can then lock the mark while the append is in flight.
                        (TrialRequest::Append, Some(open)) if self.database.strikes(8) => {
                            open.close()
                        }
                        _ => {}
                    }
                    let reply = trial.answer(request).await;
                    operation.answer(now(), reply)
                }
                TrialStep::Reject(error) => {
                    trial.reject(callback_error(error));
                    operation.resume(now(), Reply::Done)
                }
                TrialStep::End(result) => return result.map_err(callback_error),
            };
        }
    }

    fn imports_to_skip(&self) -> Vec<String> {
        self.marks.imports_to_skip()
    }

    async fn settle_import(&self, id: &str, step: ImportStep) -> Result<bool, CallbackError> {
        let marks = &self.marks;
        let id = id.to_owned();
        let operation = match step {
            ImportStep::Starting => marks.may_start(id),
            ImportStep::Searched(rows) => {
                marks.import_searched(id, rows).map(|result| result.map(|()| true))
            }
            ImportStep::Importing => marks.importing(id).map(|result| result.map(|()| true)),
        };
        self.drive(operation, &[]).await.0.map_err(callback_error)
    }

    fn read_model_kinds(&self) -> Vec<String> {
        Vec::from_iter(
            matches!(self.application, Application::ReadModel { .. })
                .then(|| Numbers::KIND.to_owned()),
        )
    }

    fn changes_to_skip(&self) -> Vec<SkippedChange> {
        self.marks.changes_to_skip()
    }

    fn rejection(
        &self,
        partition: PartitionId,
        first: TransactionId,
    ) -> Option<(TransactionId, Option<String>)> {
        self.marks.rejection(partition, first)
    }

    fn is_observing(&self, partition: PartitionId) -> bool {
        self.marks.is_observing(partition)
    }

    fn hurry(&self, partition: PartitionId, mark: Mark) {
        self.marks.hurry(partition, mark);
    }

    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        self.drive(self.marks.mark(partition), &[]).await.0.map_err(callback_error)
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        let (position, _) = self.drive(self.marks.position(partition), &[]).await;
        let Position { mark, log } = position.map_err(callback_error)?;
        Ok(FeedStart { start: mark.into(), log })
    }

    async fn stored_mark(&self, partition: PartitionId) -> Result<Option<Mark>, CallbackError> {
        self.drive(self.marks.stored_mark(partition), &[]).await.0.map(Some).map_err(callback_error)
    }

    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        self.drive(self.marks.follow(partition, log), &[]).await.0.map_err(callback_error)
    }

    async fn follow_fork(
        &self,
        partition: PartitionId,
        fork: &LogFork,
    ) -> Result<(), CallbackError> {
        self.drive(self.marks.follow_fork(partition, *fork), &[]).await.0.map_err(callback_error)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.apply_batch(std::slice::from_ref(transaction)).await.1
    }

    async fn apply_batch(&self, batch: &[Transaction]) -> (usize, Result<(), CallbackError>) {
        // The simulated table lists every transaction that the mark has passed, so skipped imports get rows too.
        let imports = batch.iter().filter_map(Transaction::import_id).map(str::to_owned).collect();
        if let (Err(error), _) = self.drive(self.marks.skipped_imports(imports), &[]).await {
            return (0, Err(error.into()));
        }
        let mut applied = 0;
        while let Some(left) = NonZeroUsize::new(batch.len() - applied) {
            let left =
                self.marks.admit(batch[applied].partition(), batch[applied].id(), left).await;
            let rest = &batch[applied..applied + left.get()];
            let failovers = self.database.failovers();
            let partition = rest[0].partition();
            let first = rest[0].id();
            self.database.begin_batch(self.instance, partition);
            let contents = Vec::from_iter(rest.iter().map(|one| self.application.content(one)));
            let (selection, chosen) = self.marks.select(&BTreeSet::new(), &contents);
            let selected = Vec::from_iter(chosen.iter().map(|it| rest[it.offset].clone()));
            let repairs = repairs_of_resolved(rest.iter().map(Transaction::event));
            let selection = selection.with_repairs(repairs);
            let operation = self.marks.apply_selected(partition, first, left, selection);
            let (Applied { count, error }, _) = self.drive(operation, &selected).await;
            let is_missing = |id: &TransactionId| !self.database.has_applied(partition, *id);
            let missing = rest[..count].iter().map(Transaction::id).find(is_missing);
            if let Some(id) = missing.filter(|_| failovers == self.database.failovers()) {
                self.database
                    .report(format!("{partition} {id} is reported as applied, and is not"));
            }
            applied += count;
            if let Some(error) = error {
                return (applied, Err(callback_error(error)));
            }
        }
        (applied, Ok(()))
    }
}

struct CountRows {
    service: Service,
    partition: PartitionId,
}

impl TransactionContext for CountRows {
    fn partition(&self, _: u32) -> PartitionId {
        self.partition
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let partition = self.partition;
        let query = |open: Arc<Connection>| async move { open.count_rows(partition).await };
        let (mark, count) =
            self.service.read_snapshot(partition, builder.high_water_mark(), query).await?;
        builder.note_database_read();
        builder.computed_at(mark).data_bytes(count.to_string());
        builder.lock(LockKind::Write, rows_lock());
        Ok(true)
    }
}
