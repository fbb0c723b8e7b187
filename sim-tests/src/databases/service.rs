//! An instance of the service: a driver of `waltz-marks` on the simulated database, and its decisions.

use std::num::NonZeroUsize;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use madsim::time::{Instant, sleep};
use waltz_client::errors::StaleSnapshot;
use waltz_client::{
    CallbackError, ClientCallbacks, CreationId, DatabaseWentBack, FeedStart, LockKind, LogFork,
    Mark, PartitionId, Planted, Transaction, TransactionBuilder, TransactionContext, TransactionId,
};
use waltz_core::time::Time;
use waltz_marks::{
    Applied, Backend, Error, Failure, FailureKind, Guard, Loaded, Marks, Next, Operation, Options,
    Position, Reply, Step, WATCH_AFTER,
};

use super::database::{Connection, Database};
use super::rows_lock;

#[derive(Clone)]
pub(crate) struct Service {
    database: Database,
    instance: u32,
    marks: Marks,
}

impl Service {
    pub(crate) fn new(database: Database, instance: u32, seed: u64, planted: Planted) -> Self {
        // Short enough for retries to run out now and then.
        let timeout = Duration::from_millis(20);
        let marks =
            Marks::new(Options { timeout, seed, planted, ..Options::new(database.dialect()) })
                .cleaning_up();
        Self { database, instance, marks }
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
    ) -> (T, Option<Connection>) {
        self.drive_on(None, operation, batch).await
    }

    async fn drive_on<T>(
        &self,
        mut connection: Option<Connection>,
        mut operation: Operation<T, ()>,
        batch: &[Transaction],
    ) -> (T, Option<Connection>) {
        let (guard, backend) = (operation.guard().clone(), operation.backend().clone());
        let (mut reply, began) = (Reply::Done, Instant::now());
        loop {
            let step = match operation.resume(Time::ZERO + began.elapsed(), reply) {
                Next::Step(step) => step,
                Next::End(result) => return (result, connection),
            };
            let done = |()| Reply::Done;
            let performed = match (step, &connection) {
                (Step::Load(range), None) => {
                    let loaded = |one: &Transaction| Loaded {
                        bytes: 1,
                        group_continues: one.group_continues(),
                    };
                    Ok(Reply::Loaded(batch[range].iter().map(loaded).collect()))
                }
                (Step::Sleep(pause), None) => {
                    sleep(pause).await;
                    Ok(Reply::Done)
                }
                (Step::Warn(_), _) => Ok(Reply::Done),
                (Step::Begin { mode, statements }, None) => {
                    let open = connection.insert(self.database.connect(self.instance, mode).await);
                    open.begin(&statements).map(done)
                }
                (Step::Execute(it), Some(open)) => {
                    self.wait(open, &backend, open.execute(&it.purpose)).await.map(Reply::Rows)
                }
                (Step::Apply(index), Some(open)) => {
                    self.apply(open, &guard, &backend, &batch[index]).await.map(done)
                }
                (Step::Commit, Some(open)) => {
                    self.wait(open, &backend, open.commit()).await.map(done)
                }
                (Step::Release { .. }, Some(_)) => {
                    connection = None;
                    Ok(Reply::Done)
                }
                (step, open) => panic!("{step:?} comes, and connected is {}", open.is_some()),
            };
            reply = performed.unwrap_or_else(|failure| Reply::Failed(failure, ()));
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
        let (partition, id) = (transaction.partition(), transaction.id());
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
    if error.went_back() { DatabaseWentBack::new(error).into() } else { error.into() }
}

impl ClientCallbacks for Service {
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
        let mut applied = 0;
        while let Some(left) = NonZeroUsize::new(batch.len() - applied) {
            let (rest, failovers) = (&batch[applied..], self.database.failovers());
            let (partition, first) = (rest[0].partition(), rest[0].id());
            self.database.begin_batch(self.instance, partition);
            let (Applied { count, error }, _) =
                self.drive(self.marks.apply(partition, first, left), rest).await;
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
        let snapshot =
            self.service.marks.snapshot(Some((self.partition, builder.high_water_mark())));
        let (guard, backend) = (snapshot.guard().clone(), snapshot.backend().clone());
        let (mark, connection) = self.service.drive(snapshot, &[]).await;
        builder.computed_at(mark.map_err(callback_error)?.expect("a partition was named"));
        let connection = connection.expect("a snapshot stays open");
        let count =
            self.service.wait(&connection, &backend, connection.count_rows(self.partition)).await;
        let count = count.inspect_err(|failure| guard.statement_failed(failure));
        // Like the driver for `sqlx`, some instances no longer have the connection at this point.
        let connection = self.service.instance.is_multiple_of(2).then_some(connection);
        let ending = self.service.marks.end_snapshot(&guard, &backend, connection.is_some());
        self.service.drive_on(connection, ending, &[]).await.0.map_err(StaleSnapshot::new)?;
        builder.data_bytes(count.map_err(|failure| failure.message)?.to_string());
        builder.lock(LockKind::Write, rows_lock());
        Ok(true)
    }
}
