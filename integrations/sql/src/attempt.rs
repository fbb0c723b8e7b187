//! One database transaction: it moves the mark and applies what the mark moves over, or leaves
//! nothing behind.

use sqlx::pool::PoolConnection;
use sqlx::{Connection as _, SqlSafeStr, Transaction as Sql};
use waltz_client::{CallbackError, Mark, Transaction};

use crate::callbacks::{Shared, SqlApply};
use crate::connection::{Connection, Unsound};
use crate::database::SqlDatabase;
use crate::error::SqlError;
use crate::marks::MarkError;

/// What came of a database transaction.
pub(crate) enum Attempt {
    /// All is applied.
    Applied,
    /// The mark is elsewhere: another instance has moved it, or there is no row yet.
    Elsewhere(Option<Mark>),
    /// The application refused one of the transactions; nothing was applied.
    Rejected { index: usize, error: CallbackError },
    /// The database refused to commit, for a reason that one of the transactions is.
    NotCommitted(sqlx::Error),
    /// Nothing was applied, unless the connection was lost while it was being committed. The mark
    /// tells.
    Transient(String),
    /// Trying again does not help.
    Failed(SqlError),
}

/// Applies a batch of consecutive transactions of a partition, if the mark is right before them.
pub(crate) async fn attempt<DB: SqlDatabase, A: SqlApply<DB>>(
    shared: &Shared<DB, A>,
    batch: &[Transaction],
) -> Attempt {
    let mut connection = match shared.pool.acquire().await {
        Ok(connection) => connection,
        Err(error) => return failed::<DB>("connect", error),
    };
    let (attempt, state) = on_connection(shared, &mut connection, batch).await;
    if state == ConnectionState::Unknown {
        connection.close_on_drop();
    }
    attempt
}

/// In what state a database transaction left its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    Reusable,
    Unknown,
}

async fn on_connection<DB: SqlDatabase, A: SqlApply<DB>>(
    shared: &Shared<DB, A>,
    connection: &mut PoolConnection<DB>,
    batch: &[Transaction],
) -> (Attempt, ConnectionState) {
    let mut sql = match connection.begin_with(DB::BEGIN.into_sql_str()).await {
        Ok(sql) => sql,
        Err(error) => {
            return (not_begun::<DB>(error), ConnectionState::Unknown);
        }
    };
    match in_transaction(shared, &mut sql, batch).await {
        Ok(()) => match sql.commit().await {
            Ok(()) => (Attempt::Applied, ConnectionState::Reusable),
            Err(error) if DB::is_transient(&error) => {
                (Attempt::Transient(error.to_string()), ConnectionState::Unknown)
            }
            Err(error) => (Attempt::NotCommitted(error), ConnectionState::Unknown),
        },
        Err(attempt) => match sql.rollback().await {
            Ok(()) => (attempt, ConnectionState::Reusable),
            // The database rolls back by itself what was never committed.
            Err(_) => (attempt, ConnectionState::Unknown),
        },
    }
}

/// Moves the mark and applies the batch; or why that must not be committed.
async fn in_transaction<DB: SqlDatabase, A: SqlApply<DB>>(
    shared: &Shared<DB, A>,
    sql: &mut Sql<'_, DB>,
    batch: &[Transaction],
) -> Result<(), Attempt> {
    let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return Ok(()) };
    let (partition, first, last) = (first.partition(), first.id(), last.id());
    if DB::ONE_WRITER {
        // A busy instance may never let this one write, and needs not: it applies the same transactions.
        let mark = shared.marks.read::<DB>(sql, partition).await.map_err(mark_failed::<DB>)?;
        if mark != Some(Mark::before(first)) {
            return Err(Attempt::Elsewhere(mark));
        }
    }
    let log = shared.followed(partition);
    let advanced = shared.marks.advance::<DB>(sql, partition, (first, last), log).await;
    if !advanced.map_err(mark_failed::<DB>)? {
        let mark = shared.marks.read::<DB>(sql, partition).await.map_err(mark_failed::<DB>)?;
        return Err(Attempt::Elsewhere(mark));
    }
    // What can't be released has ended together with the transaction that it was made in.
    let ended = |error: sqlx::Error| match DB::is_transient(&error) {
        true => Attempt::Transient(error.to_string()),
        false => Attempt::Failed(SqlError::TransactionEnded { partition, first, last }),
    };
    let mut savepoint = sql.begin().await.map_err(ended)?;
    match apply_together(shared, &mut savepoint, batch).await? {
        Together::Applied => return savepoint.commit().await.map_err(ended),
        Together::Declined => {
            apply_each(shared, &mut savepoint, batch).await?;
            return savepoint.commit().await.map_err(ended);
        }
        Together::GivenUp => savepoint.rollback().await.map_err(ended)?,
    }
    let mut savepoint = sql.begin().await.map_err(ended)?;
    apply_each(shared, &mut savepoint, batch).await?;
    savepoint.commit().await.map_err(ended)
}

/// What came of applying a batch at once.
enum Together {
    Applied,
    /// No statement was executed.
    Declined,
    /// Whatever was executed must be rolled back.
    GivenUp,
}

async fn apply_together<DB: SqlDatabase, A: SqlApply<DB>>(
    shared: &Shared<DB, A>,
    connection: &mut DB::Connection,
    batch: &[Transaction],
) -> Result<Together, Attempt> {
    if batch.len() == 1 {
        return Ok(Together::Declined);
    }
    let mut connection = Connection::<DB>::new(connection);
    let applied = shared.application.apply_together(batch, &mut connection).await;
    let reason = match (connection.soundness(), applied) {
        (Ok(()), Ok(true)) => return Ok(Together::Applied),
        (Ok(()), Ok(false)) if connection.is_used() => return Ok(Together::GivenUp),
        (Ok(()), Ok(false)) => return Ok(Together::Declined),
        (Err(Unsound::Transient(reason)), _) => return Err(Attempt::Transient(reason)),
        (_, Err(error)) => error.to_string(),
        (Err(Unsound::Failed(reason)), Ok(_)) => reason,
    };
    let (partition, first) = (batch[0].partition(), batch[0].id());
    tracing::warn!(%partition, %first, reason, "transactions can't be applied together; they go one by one");
    Ok(Together::GivenUp)
}

async fn apply_each<DB: SqlDatabase, A: SqlApply<DB>>(
    shared: &Shared<DB, A>,
    connection: &mut DB::Connection,
    batch: &[Transaction],
) -> Result<(), Attempt> {
    let mut connection = Connection::<DB>::new(connection);
    for (index, transaction) in batch.iter().enumerate() {
        let applied = shared.application.apply(transaction, &mut connection).await;
        let error = match (connection.soundness(), applied) {
            (Ok(()), Ok(())) => continue,
            (Ok(()) | Err(Unsound::Failed(_)), Err(error)) => error,
            (Err(Unsound::Failed(reason)), Ok(())) => SqlError::StatementFailed(reason).into(),
            (Err(Unsound::Transient(reason)), _) => return Err(Attempt::Transient(reason)),
        };
        return Err(Attempt::Rejected { index, error });
    }
    Ok(())
}

fn not_begun<DB: SqlDatabase>(source: sqlx::Error) -> Attempt {
    match DB::may_begin_later(&source) {
        true => Attempt::Transient(source.to_string()),
        false => Attempt::Failed(SqlError::Database { action: "begin a transaction", source }),
    }
}

fn failed<DB: SqlDatabase>(action: &'static str, source: sqlx::Error) -> Attempt {
    match DB::is_transient(&source) {
        true => Attempt::Transient(source.to_string()),
        false => Attempt::Failed(SqlError::Database { action, source }),
    }
}

fn mark_failed<DB: SqlDatabase>(error: MarkError) -> Attempt {
    match error {
        MarkError::Database(error) => failed::<DB>("move the high-water mark", error),
        MarkError::Certain(error) => Attempt::Failed(error),
    }
}

#[cfg(all(test, feature = "sqlite"))]
mod tests {
    use bytes::BytesMut;
    use sqlx::sqlite::SqlitePoolOptions;
    use sqlx::{Sqlite, SqlitePool};
    use waltz_client::{ClientCallbacks, ClientId, PartitionId, ReqId, TransactionId};
    use waltz_core::id::Generation;
    use waltz_core::limits::Limits;
    use waltz_core::record::{Labels, NewRecord, RecordView, append_with_id};

    use super::*;
    use crate::SqlCallbacks;

    /// Has found a way around the checks of statements.
    struct Cheating(&'static str);

    impl SqlApply<Sqlite> for Cheating {
        async fn apply(
            &self,
            _: &Transaction,
            connection: &mut Connection<'_, Sqlite>,
        ) -> Result<(), CallbackError> {
            Ok(connection.cheat(self.0).await?)
        }
    }

    async fn memory() -> SqlitePool {
        let one = SqlitePoolOptions::new().max_connections(1);
        one.connect("sqlite::memory:").await.expect("it is in memory")
    }

    /// Stores all ids by one statement, and then answers as it is told.
    struct AtOnce {
        answer: Result<bool, &'static str>,
    }

    impl SqlApply<Sqlite> for AtOnce {
        async fn apply(
            &self,
            transaction: &Transaction,
            connection: &mut Connection<'_, Sqlite>,
        ) -> Result<(), CallbackError> {
            let insert = sqlx::query("INSERT INTO stored VALUES (?, 'alone')");
            connection.execute(insert.bind(transaction.id().0 as i64)).await?;
            Ok(())
        }

        async fn apply_together(
            &self,
            transactions: &[Transaction],
            connection: &mut Connection<'_, Sqlite>,
        ) -> Result<bool, CallbackError> {
            let ids: Vec<_> = transactions.iter().map(|one| one.id().0).collect();
            let insert =
                sqlx::query("INSERT INTO stored SELECT value, 'together' FROM json_each(?)");
            connection.execute(insert.bind(format!("{ids:?}"))).await?;
            Ok(self.answer?)
        }
    }

    #[tokio::test]
    async fn a_batch_is_applied_together_and_one_by_one_if_that_fails_or_is_given_up() {
        let answers = [(Ok(true), "together"), (Err("too much"), "alone"), (Ok(false), "alone")];
        for (answer, how) in answers {
            let pool = memory().await;
            sqlx::query("CREATE TABLE stored (id, how)").execute(&pool).await.unwrap();
            let callbacks = SqlCallbacks::new(pool.clone(), AtOnce { answer });
            callbacks.migrate().await.unwrap();
            let (applied, ended) = callbacks.apply_batch(&[0, 1, 2].map(transaction)).await;
            assert_eq!((applied, ended.is_ok()), (3, true));
            let stored: Vec<(i64, String)> =
                sqlx::query_as("SELECT * FROM stored ORDER BY id").fetch_all(&pool).await.unwrap();
            assert_eq!(stored, [0, 1, 2].map(|id| (id, how.to_owned())));
            let mark = callbacks.high_water_mark(PartitionId(0)).await.unwrap();
            assert_eq!(mark, TransactionId(2).mark());
        }
    }

    fn transaction(id: u64) -> Transaction {
        let (generation, partition) = (Generation(1), PartitionId(0));
        let record = NewRecord {
            req_id: ReqId { client: ClientId(1), generation, partition, sequence: 0 },
            header: 0,
            computed_at: Mark::NONE,
            locks: &[],
            labels: Labels::NONE,
            data: &[],
        };
        let mut bytes = BytesMut::new();
        record.encode(&Limits::default(), &mut bytes).expect("it is short");
        let (view, _) = RecordView::parse(&bytes).expect("it was just encoded");
        let mut numbered = BytesMut::new();
        append_with_id(&view, TransactionId(id), None, &mut numbered);
        Transaction::of_record(numbered.freeze()).expect("it was just encoded")
    }

    #[tokio::test]
    async fn a_transaction_that_was_ended_is_noticed() {
        for cheat in ["COMMIT", "ROLLBACK", "RELEASE _sqlx_savepoint_1"] {
            let callbacks = SqlCallbacks::new(memory().await, Cheating(cheat));
            callbacks.migrate().await.expect("the table is made");
            let error = callbacks.apply_transaction(&transaction(0)).await.expect_err(cheat);
            let error = error.downcast_ref::<SqlError>();
            assert!(matches!(error, Some(SqlError::TransactionEnded { .. })), "{cheat}: {error:?}");
        }
        let callbacks = SqlCallbacks::new(memory().await, Cheating("SELECT 1"));
        callbacks.migrate().await.expect("the table is made");
        callbacks.apply_transaction(&transaction(0)).await.expect("it does no harm");
    }
}
