//! Tests partitions of one database that apply at the same time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use sqlx::{MySql, Pool, Postgres, Sqlite};
use tokio::sync::Barrier;
use waltz_client::{CallbackError, ClientCallbacks, PartitionId, Transaction};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks, SqlOptions};

use crate::ledger::{Books, follow};
use crate::support::{P, TestDatabase, transaction, transactions};

fn without_trials<DB: TestDatabase, A: SqlApply<DB>>(
    pool: Pool<DB>,
    application: A,
) -> SqlCallbacks<DB, A> {
    SqlCallbacks::with_options(pool, application, SqlOptions::default().without_trials())
}

/// Has both partitions in the middle of their database transactions at the same time.
struct Meeting {
    barrier: Barrier,
    calls: AtomicU64,
}

impl<DB: TestDatabase> SqlApply<DB> for Meeting {
    fn events(&self) -> Events {
        Events::all()
    }

    async fn apply(
        &self,
        _: &Transaction,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        connection.execute("SELECT 1").await?;
        // Once one of them has failed, nobody comes to meet the other.
        if self.calls.fetch_add(1, Ordering::Relaxed) < 2 {
            self.barrier.wait().await;
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_partitions_do_not_fail_each_other() {
    waltz_databases::needs!(waltz_databases::Kind::Postgres.programs());
    check::<Postgres>("ANALYZE waltz_marks").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_partitions_do_not_fail_each_other() {
    waltz_databases::needs!(waltz_databases::Kind::MariaDb.programs());
    check::<MySql>("ANALYZE TABLE waltz_marks").await;
}

async fn check<DB: TestDatabase>(analyze: &str) {
    let books = Books::<DB>::new().await;
    let one = PartitionId(1);
    let other = PartitionId(2);
    let meeting = Meeting { barrier: Barrier::new(2), calls: AtomicU64::new(0) };
    let callbacks = without_trials(DB::connect(&books.place).await, meeting);
    for partition in [one, other] {
        callbacks.high_water_mark(partition).await.expect("it is made");
    }
    // From now on the database knows how small the table is.
    books.execute(analyze).await;
    let one = transaction(one, 0, "");
    let other = transaction(other, 0, "");
    let applied =
        tokio::join!(callbacks.apply_transaction(&one), callbacks.apply_transaction(&other));
    applied.0.expect("it is applied");
    applied.1.expect("it is applied");
    assert_eq!(callbacks.application().calls.load(Ordering::Relaxed), 2, "nothing was tried again");
}

/// Reads a whole table and then adds to it, so that any two concurrent database transactions conflict.
#[derive(Default)]
struct Colliding {
    calls: AtomicU64,
}

impl<DB: TestDatabase> SqlApply<DB> for Colliding {
    fn events(&self) -> Events {
        Events::all()
    }

    async fn apply(
        &self,
        _: &Transaction,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        connection.execute("SELECT COUNT(*) FROM entries").await?;
        tokio::time::sleep(Duration::from_millis(8)).await;
        connection.execute("INSERT INTO entries VALUES (0, 0, 0, 0)").await?;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_partitions_that_collide_take_turns() {
    waltz_databases::needs!(waltz_databases::Kind::Postgres.programs());
    take_turns::<Postgres>().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_partitions_that_collide_take_turns() {
    waltz_databases::needs!(waltz_databases::Kind::MariaDb.programs());
    take_turns::<MySql>().await;
}

/// Each partition has an instance of its own, so only the database can make them take turns.
async fn take_turns<DB: TestDatabase>() {
    let books = Books::<DB>::new().await;
    let apply = async |partition| {
        let callbacks = without_trials(DB::connect(&books.place).await, Colliding::default());
        callbacks.high_water_mark(partition).await.expect("its row is inserted");
        for transaction in transactions(partition, 0..20) {
            callbacks.apply_transaction(&transaction).await.expect("it is applied");
        }
        callbacks.application().calls.load(Ordering::Relaxed)
    };
    let calls = join_all((0..4).map(PartitionId).map(apply)).await;
    assert!(calls.iter().all(|calls| *calls <= 20 + 2), "apply was called {calls:?} times");
    assert_eq!(books.integers("SELECT COUNT(*) FROM entries").await, [[80]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_applications_have_their_settings() {
    waltz_databases::needs!(waltz_databases::Kind::Postgres.programs());
    struct Settings;
    impl SqlApply<Postgres> for Settings {
        fn events(&self) -> Events {
            Events::all()
        }

        async fn apply(
            &self,
            _: &Transaction,
            connection: &mut Connection<'_, Postgres>,
        ) -> Result<(), CallbackError> {
            let sql = "SELECT (current_setting('enable_seqscan') = 'on')::int::bigint, \
                (current_setting('transaction_isolation') = 'serializable')::int::bigint";
            let row = connection.fetch_one(sql).await?;
            let settings: (i64, i64) = sqlx::FromRow::from_row(&row)?;
            if settings == (1, 1) { Ok(()) } else { Err(format!("{settings:?}").into()) }
        }
    }
    let books = Books::<Postgres>::new().await;
    let callbacks = without_trials(books.pool.clone(), Settings);
    callbacks.high_water_mark(PartitionId(0)).await.expect("it is made");
    for id in 0..8 {
        let transaction = transaction(PartitionId(0), id, "");
        callbacks.apply_transaction(&transaction).await.expect("the settings are as they were");
    }
}

/// An instance that applies one partition after the other hardly ever leaves the one writer's place.
#[tokio::test(flavor = "multi_thread")]
async fn a_sqlite_instance_passes_over_what_is_applied_while_another_one_writes() {
    let books = Books::<Sqlite>::new().await;
    let busy = books.instance(1).await;
    let other = books.instance_with(2, SqlOptions::default().patience(Duration::ZERO)).await;
    let applied = transactions(P, 0..3);
    let next = transaction(P, 3, "wait");
    follow(&busy, &applied, 3).await;
    let meanwhile = async {
        busy.application().waits.notified().await;
        let (_, passed) = other.apply_batch(&applied).await;
        busy.application().go_on.send_replace(true);
        passed
    };
    let (written, passed) = tokio::join!(busy.apply_transaction(&next), meanwhile);
    written.expect("it is applied");
    passed.expect("it needs no lock");
    books.assert_applied(P, 4).await;
}
