//! Performs the steps of the `waltz-marks` state machine with `sqlx`. It decides nothing.

use std::ops::Range;

use futures_util::TryStreamExt;
use futures_util::future::join_all;
use sqlx::{AssertSqlSafe, Connection as _, Either, SqlSafeStr, SqlStr};
use tokio::time::{Instant, sleep};
use waltz_client::{CallbackError, FetchError, Transaction};
use waltz_marks::{
    Cell, Failure, FailureKind, Layout, Mode, Next, Operation, Purpose, Reply, Rows, Step,
};
use waltz_protocol::time::Time;

use crate::callbacks::{Shared, SqlApply};
use crate::connection::Connection;
use crate::database::{SqlDatabase, describe};
use crate::error::Cause;
use crate::statement::Statement;

/// Drives one operation to its end.
pub(crate) struct Driver<'a, DB: SqlDatabase, A, T> {
    shared: &'a Shared<DB, A>,
    operation: Operation<T, Cause>,
    began: Instant,
    /// The transactions to apply, and those of them whose data is loaded.
    batch: &'a [&'a Transaction],
    loaded: Vec<Transaction>,
    /// The read transaction that a snapshot leaves open.
    snapshot: Option<sqlx::Transaction<'static, DB>>,
}

impl<'a, DB: SqlDatabase, A: SqlApply<DB>, T: Send> Driver<'a, DB, A, T> {
    pub(crate) fn new(
        shared: &'a Shared<DB, A>,
        operation: Operation<T, Cause>,
        batch: &'a [&'a Transaction],
    ) -> Self {
        Self { shared, operation, began: Instant::now(), batch, loaded: Vec::new(), snapshot: None }
    }

    pub(crate) async fn run(&mut self) -> T {
        let mut next = self.resume(Reply::Done);
        loop {
            let reply = match next {
                Next::End(result) => return result,
                Next::Step(Step::Begin { mode: Mode::Read, statements }) => {
                    next = self.read(&statements).await;
                    continue;
                }
                Next::Step(Step::Begin { mode, statements }) => {
                    next = self.write(mode, &statements).await;
                    continue;
                }
                Next::Step(Step::Load(range)) => self.load(range).await,
                Next::Step(Step::Sleep(pause)) => {
                    sleep(pause).await;
                    Reply::Done
                }
                Next::Step(Step::Warn(text)) => {
                    tracing::warn!("{text}");
                    Reply::Done
                }
                // The connection has gone back to the pool already.
                Next::Step(Step::Release { .. }) => Reply::Done,
                Next::Step(step) => unreachable!("{step:?} only follows a successful begin"),
            };
            next = self.resume(reply);
        }
    }

    pub(crate) fn into_snapshot(self) -> Option<sqlx::Transaction<'static, DB>> {
        self.snapshot
    }

    fn resume(&mut self, reply: Reply<Cause>) -> Next<T> {
        self.operation.resume(Time::ZERO + self.began.elapsed(), reply)
    }

    /// Opens a snapshot, and keeps it if the operation ends within it.
    async fn read(&mut self, begin: &[String]) -> Next<T> {
        let mut snapshot = match self.shared.pool.begin_with(joined(begin)).await {
            Ok(snapshot) => snapshot,
            Err(error) => return self.resume(failed::<DB>(error)),
        };
        let next = self.use_connection(&mut snapshot).await;
        self.snapshot = matches!(next, Next::End(_)).then_some(snapshot);
        next
    }

    /// Holds a connection from a begin to its release.
    async fn write(&mut self, mode: Mode, begin: &[String]) -> Next<T> {
        let _turn = self.shared.turn().await;
        let mut connection = match self.shared.pool.acquire().await {
            Ok(connection) => connection,
            Err(error) => return self.resume(failed::<DB>(error)),
        };
        let (next, is_clean) = match mode {
            Mode::Autocommit => (self.use_connection(&mut connection).await, true),
            _ => self.in_transaction(&mut connection, begin).await,
        };
        if !is_clean || matches!(next, Next::Step(Step::Release { discard: true })) {
            connection.close_on_drop();
        }
        next
    }

    /// Also returns whether the connection is known to be outside of a transaction afterwards.
    async fn in_transaction(
        &mut self,
        connection: &mut DB::Connection,
        begin: &[String],
    ) -> (Next<T>, bool) {
        let mut transaction = match connection.begin_with(joined(begin)).await {
            Ok(transaction) => transaction,
            Err(error) => return (self.resume(failed::<DB>(error)), false),
        };
        match self.use_connection(&mut transaction).await {
            Next::Step(Step::Commit) => match transaction.commit().await {
                Ok(()) => (self.resume(Reply::Done), true),
                Err(error) => (self.resume(failed::<DB>(error)), false),
            },
            next => (next, transaction.rollback().await.is_ok()),
        }
    }

    /// Confirms the begin, and performs steps until one needs more than the connection.
    async fn use_connection(&mut self, connection: &mut DB::Connection) -> Next<T> {
        let (application, guard) = (&self.shared.application, self.operation.guard().clone());
        let mut next = self.resume(Reply::Done);
        loop {
            let reply = match next {
                Next::Step(Step::Execute(statement)) => execute::<DB>(connection, statement)
                    .await
                    .map_or_else(failed::<DB>, Reply::Rows),
                Next::Step(Step::Apply(index)) => {
                    let mut lent = Connection::new(&mut *connection, &guard);
                    let applied = application.apply(&self.loaded[index], &mut lent).await;
                    lent.report_abandoned_statement();
                    applied.map_or_else(rejected, |()| Reply::Done)
                }
                Next::Step(Step::ApplyTogether(range)) => {
                    let mut lent = Connection::new(&mut *connection, &guard);
                    let applied = application.apply_together(&self.loaded[range], &mut lent).await;
                    lent.report_abandoned_statement();
                    match applied {
                        Ok(true) => Reply::Done,
                        Ok(false) => Reply::Declined,
                        Err(error) => rejected(error),
                    }
                }
                other => return other,
            };
            next = self.resume(reply);
        }
    }

    /// Loads the data of several transactions concurrently, and replies with those before the first
    /// failure.
    async fn load(&mut self, range: Range<usize>) -> Reply<Cause> {
        let (application, mut sizes) = (&self.shared.application, Vec::new());
        let loads: Vec<_> = self.batch[range].iter().map(|it| load(application, it)).collect();
        for loaded in join_all(loads).await {
            match loaded {
                Ok((transaction, size)) => {
                    sizes.push(waltz_marks::Loaded {
                        bytes: size,
                        group_continues: transaction.group_continues(),
                    });
                    self.loaded.push(transaction);
                }
                Err(error) if sizes.is_empty() => return rejected(error.into()),
                Err(_) => break,
            }
        }
        Reply::Loaded(sizes)
    }
}

async fn load<DB: SqlDatabase>(
    application: &impl SqlApply<DB>,
    transaction: &Transaction,
) -> Result<(Transaction, usize), FetchError> {
    if !application.needs_data(transaction) {
        return Ok((transaction.clone(), 0));
    }
    let loaded = transaction.load().await?;
    let size = loaded.loaded_bytes().map_or(0, <[u8]>::len);
    Ok((loaded, size))
}

async fn execute<DB: SqlDatabase>(
    connection: &mut DB::Connection,
    statement: waltz_marks::Statement,
) -> Result<Rows, sqlx::Error> {
    let sql = AssertSqlSafe(statement.sql).into_sql_str();
    let mut steps = DB::fetch_many(connection, Statement::own(sql));
    // The text may have several statements, of which the last one counts.
    let (mut rows, mut last) = (Vec::new(), (0, Vec::new()));
    while let Some(step) = steps.try_next().await? {
        match step {
            Either::Left(result) => last = (DB::rows_affected(&result), std::mem::take(&mut rows)),
            Either::Right(row) => rows.push(row),
        }
    }
    let ((changed, rows), mut first) = (last, Vec::new());
    if let (Purpose::Read { .. }, Some(row)) = (statement.purpose, rows.first()) {
        first.push(Cell::Number(DB::first_integer(row)?));
        if statement.layout == Layout::Current {
            first.push(DB::second_text(row)?.map_or(Cell::Null, Cell::Text));
        }
    }
    Ok(Rows { count: changed.max(rows.len() as u64), first })
}

/// Joins statements, so that they take one round trip.
fn joined(statements: &[String]) -> SqlStr {
    AssertSqlSafe(statements.join("; ")).into_sql_str()
}

fn failed<DB: SqlDatabase>(error: sqlx::Error) -> Reply<Cause> {
    Reply::Failed(describe::<DB>(&error), Cause::Database(error))
}

/// The guard has seen the errors of the application's statements already.
fn rejected(error: CallbackError) -> Reply<Cause> {
    Reply::Failed(Failure::new(FailureKind::Application, &error), Cause::Application(error))
}
