//! Tests of the callbacks on SQLite that need no node.

use bytes::BytesMut;
use sqlx::sqlite::SqlitePoolOptions;
use sqlx::{Sqlite, SqlitePool};
use waltz_client::{
    AppendRequest, CallbackError, ClientCallbacks, ClientId, Mark, PartitionId, ReqId, Transaction,
    TransactionId,
};
use waltz_protocol::id::Generation;
use waltz_protocol::limits::Limits;
use waltz_protocol::record::{Labels, NewRecord, RecordView, append_with_id};

use crate::{Connection, Events, SqlApply, SqlCallbacks, SqlError, SqlOptions};

/// Has found a way around the checks of statements.
struct Cheating(&'static str);

impl SqlApply<Sqlite> for Cheating {
    fn events(&self) -> Events {
        Events::all()
    }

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
    fn events(&self) -> Events {
        Events::all()
    }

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
        let insert = sqlx::query("INSERT INTO stored SELECT value, 'together' FROM json_each(?)");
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

#[tokio::test]
async fn only_the_named_import_is_skipped_and_live_transactions_in_between_are_applied() {
    let imports = [Some("old"), None, Some("old"), Some("other"), Some("old")];
    let batch = (0..).zip(imports).map(|(id, import)| {
        let imported = |request: AppendRequest, import: &str| {
            let lock = waltz_client::PartitionLocalLock::keyed("waltz-import", import);
            request.label("waltz-import", import).write_lock(lock)
        };
        // The live transaction has copied the label of a row.
        let live = AppendRequest::new("").label("waltz-import", "old");
        let request = import.into_iter().fold(live, imported);
        Transaction::new(PartitionId(0), TransactionId(id), request).unwrap()
    });
    let batch: Vec<_> = batch.collect();
    let pool = memory().await;
    sqlx::query("CREATE TABLE stored (id, how)").execute(&pool).await.unwrap();
    sqlx::query("INSERT INTO stored VALUES (-1, 0)").execute(&pool).await.unwrap();
    let options = SqlOptions::default().skip_import("old:confirmed");
    let callbacks = SqlCallbacks::with_options(pool.clone(), AtOnce { answer: Ok(false) }, options);
    callbacks.migrate().await.unwrap();
    callbacks.apply_batch(&batch).await.1.unwrap();
    let stored: Vec<(i64,)> =
        sqlx::query_as("SELECT id FROM stored ORDER BY id").fetch_all(&pool).await.unwrap();
    assert_eq!(stored, [(-1,), (1,), (3,)]);
    assert_eq!(callbacks.stored_mark(PartitionId(0)).await.unwrap(), Some(TransactionId(4).mark()));
}

#[tokio::test]
async fn records_of_waltz_reach_neither_apply_nor_apply_together_and_the_mark_passes_them() {
    let events = [
        "waltz-jobs",
        "charged",
        "waltz-checkpoint",
        "waltz-timer",
        "waltz-timer-cancelled",
        "waltz-message",
        "waltz-delivery",
        "waltz-erased",
        "waltz-repair",
        "waltz-lessons-booked",
        "waltz-layout",
        "waltz-claim",
        "waltz-snapshot",
        "waltz-jobs",
    ];
    let batch = (0..).zip(events).map(|(id, event)| {
        Transaction::new(PartitionId(0), TransactionId(id), AppendRequest::new("").event(event))
            .unwrap()
    });
    let batch: Vec<_> = batch.collect();
    // With a limit of one, some database transactions only move the mark.
    for (answer, most, how) in [(true, 256, "together"), (false, 256, "alone"), (true, 1, "alone")]
    {
        let pool = memory().await;
        sqlx::query("CREATE TABLE stored (id, how)").execute(&pool).await.unwrap();
        let options = SqlOptions::default().max_transactions(most.try_into().unwrap());
        let callbacks =
            SqlCallbacks::with_options(pool.clone(), AtOnce { answer: Ok(answer) }, options);
        callbacks.migrate().await.unwrap();
        assert_eq!(callbacks.stored_mark(PartitionId(0)).await.unwrap(), Some(Mark::NONE));
        let (applied, ended) = callbacks.apply_batch(&batch).await;
        assert_eq!((applied, ended.is_ok()), (batch.len(), true));
        let stored: Vec<(i64, String)> =
            sqlx::query_as("SELECT * FROM stored ORDER BY id").fetch_all(&pool).await.unwrap();
        assert_eq!(stored, [1, 9].map(|id| (id, how.to_owned())));
        let mark = callbacks.stored_mark(PartitionId(0)).await.unwrap();
        assert_eq!(mark, Some(TransactionId(13).mark()));
    }
}

fn transaction(id: u64) -> Transaction {
    let generation = Generation(1);
    let partition = PartitionId(0);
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
async fn a_transaction_that_was_ended_stops_the_partition_for_every_instance() {
    for cheat in ["COMMIT", "ROLLBACK", "RELEASE waltz_batch"] {
        let file = tempfile::NamedTempFile::new().unwrap();
        let pool = SqlitePool::connect(&file.path().to_string_lossy()).await.unwrap();
        let callbacks = SqlCallbacks::new(pool.clone(), Cheating(cheat));
        callbacks.migrate().await.expect("the table is made");
        let error = callbacks.apply_transaction(&transaction(0)).await.expect_err(cheat);
        let error = error.downcast_ref::<SqlError>();
        assert!(matches!(error, Some(SqlError::TransactionEnded { .. })), "{cheat}: {error:?}");

        let repaired = SqlCallbacks::new(pool.clone(), Cheating("SELECT 1"));
        let error = repaired.apply_transaction(&transaction(0)).await.expect_err(cheat);
        assert!(error.to_string().contains("from transaction 0 on"), "{cheat}: {error}");
        repaired.feed_start(PartitionId(0)).await.expect_err(cheat);
        sqlx::query("UPDATE waltz_marks SET next_id = 0 WHERE partition_id = 0")
            .execute(&pool)
            .await
            .unwrap();
        repaired.apply_transaction(&transaction(0)).await.expect("an operator has reset the row");
    }
}
