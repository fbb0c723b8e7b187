//! The Replay and Locks checks on each database. The example `store` has the usual mistakes, and this file the rest.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use sqlx::{AssertSqlSafe, Sqlite};
use waltz_client::prelude::*;
use waltz_client::testing::TestCluster;
use waltz_client::{RequestName, Utf8};
use waltz_marks::Dialect;
use waltz_sql::testing::{Checked, Checks};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks, SqlOptions};

use crate::support::{P, TestDatabase, generated_id};

crate::on_every_database!(
    fixtures_and_other_tables_raise_no_alarm_and_stay_unchanged,
    a_generated_id_is_found,
    only_the_id_of_a_link_table_may_be_generated,
    a_clock_of_seconds_or_days_is_found,
    a_date_that_is_computed_from_today_is_found,
    a_dependence_on_an_undeclared_table_is_found,
    a_row_of_another_partition_is_found,
    equal_calls_that_overdraw_together_are_found,
);

const WALLET: &str = "CREATE TABLE wallets (id BIGINT PRIMARY KEY, cents BIGINT NOT NULL);
    INSERT INTO wallets VALUES (7, 100)";
const BALANCE: &str = "SELECT cents FROM wallets WHERE id = 7";
const DEBIT: &str = "UPDATE wallets SET cents = cents - 30 WHERE id = 7";

/// The data of each transaction is the statement that applies it.
struct Statements;

impl<DB: TestDatabase> SqlApply<DB> for Statements {
    fn events(&self) -> Events {
        Events::all()
    }

    async fn apply(
        &self,
        one: &Transaction,
        rows: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        rows.execute(AssertSqlSafe(one.data(&Utf8).await?)).await?;
        Ok(())
    }

    /// It takes only a batch that asks for it, and then forgets all but the first transaction.
    async fn apply_together(
        &self,
        batch: &[Transaction],
        rows: &mut Connection<'_, DB>,
    ) -> Result<bool, CallbackError> {
        self.apply(&batch[0], rows).await?;
        Ok(batch[0].data(&Utf8).await?.ends_with("-- batch"))
    }
}

struct Service<DB: TestDatabase> {
    client: Client,
    database: SqlCallbacks<DB, Statements>,
    _running: (TestCluster, DB::Place),
}

impl<DB: TestDatabase> Service<DB> {
    fn start(schema: &str) -> impl Future<Output = Self> {
        Self::owning(&[], schema)
    }

    async fn owning(tables: &[&str], schema: &str) -> Self {
        let place = DB::place().await;
        let cluster = TestCluster::with_partitions(4);
        let options = SqlOptions::default().without_trials().owned_tables(tables);
        let database = SqlCallbacks::with_options(DB::connect(&place).await, Statements, options);
        database.migrate().await.unwrap();
        DB::execute(database.pool(), schema).await;
        Self {
            client: cluster.client(database.clone()).await,
            database,
            _running: (cluster, place),
        }
    }

    async fn append(&self, partition: PartitionId, sql: &str) {
        let request = AppendRequest::new(sql.to_owned()).event("changed");
        self.client.append(partition, request).await.unwrap();
        self.client.flush().await.unwrap();
    }

    /// Submits a decision that gets the balance, and returns whether it appends.
    async fn decide(
        &self,
        decide: impl Fn(i64, &mut TransactionBuilder) -> bool + Clone + Send + 'static,
    ) {
        self.decide_on(BALANCE, decide).await;
    }

    /// Like [`Self::decide`], with the number that a query returns.
    async fn decide_on(
        &self,
        query: &'static str,
        decide: impl Fn(i64, &mut TransactionBuilder) -> bool + Clone + Send + 'static,
    ) {
        let database = self.database.clone();
        let deciding = self.client.submit_fn(P, move |mut builder| {
            let database = database.clone();
            let decide = decide.clone();
            async move {
                let row = database.read(&mut builder).await?.fetch_optional(query).await?;
                let number = DB::integer(&row.expect("the query has a row"));
                let appends = decide(number, builder.event("debited").data_bytes(DEBIT));
                Ok(if appends { builder.commit(()) } else { builder.decline(()) })
            }
        });
        deciding.await.unwrap();
    }

    async fn passes(&self, checks: Checks, test: impl Future<Output = ()>) -> Checked {
        checks.run(&self.client, &self.database, test).await
    }

    async fn fails(&self, checks: Checks, texts: &[&str], test: impl Future<Output = ()>) {
        let error = checks.try_run(&self.client, &self.database, test).await.unwrap_err();
        assert!(texts.iter().all(|text| error.to_string().contains(text)), "{error}");
    }
}

fn replay() -> Checks {
    Checks::new().locks(false)
}

/// A correct decision, whose data differs in each execution.
fn debit(balance: i64, builder: &mut TransactionBuilder) -> bool {
    let random = RandomState::new().hash_one(());
    builder.data_bytes(format!("{DEBIT} -- {random} {}", random % 2));
    builder.write_lock(PartitionLocalLock::new("wallet", 7));
    balance >= 30
}

async fn fixtures_and_other_tables_raise_no_alarm_and_stay_unchanged<DB: TestDatabase>() {
    let (blob, bytes) = match DB::DIALECT {
        Dialect::Postgres => ("BYTEA", r"'\x00ff'"),
        _ => ("BLOB", "x'00ff'"),
    };
    let service = Service::<DB>::start(&format!(
        r"{WALLET};
        CREATE TABLE cards (id BIGINT PRIMARY KEY, wallet BIGINT REFERENCES wallets (id), note TEXT,
            photo {blob}, rate DOUBLE PRECISION, twice BIGINT GENERATED ALWAYS AS (id * 2) STORED);
        INSERT INTO cards (id, wallet, note, photo, rate)
            VALUES (1, 7, 'it''s \\ 5% ü{}', {bytes}, 0.1), (2, NULL, NULL, NULL, NULL);
        CREATE TABLE logins (wallet BIGINT REFERENCES wallets (id))",
        "x".repeat(2000)
    ))
    .await;
    let pool = service.database.pool();
    let test = async {
        DB::execute(pool, "INSERT INTO wallets VALUES (8, 5)").await;
        for _ in 0..4 {
            service.decide(debit).await;
        }
        DB::execute(pool, "INSERT INTO logins VALUES (7)").await;
        // A credit needs no lock, because it spoils no debit.
        service.append(P, "UPDATE wallets SET cents = cents + 50 WHERE id = 7").await;
        service.append(PartitionId(0), "INSERT INTO cards (id, wallet) VALUES (3, 8)").await;
        service.decide(debit).await;
    };
    let checked = service.passes(Checks::new(), test).await;
    assert_eq!((checked.transactions, checked.decisions), (6, 5));
    service.decide(debit).await;
    let state = format!("SELECT ({BALANCE}), (SELECT COUNT(*) FROM cards), COUNT(*) FROM logins");
    assert_eq!(DB::integers(pool, &state).await, [[0, 3, 1]]);
}

async fn a_generated_id_is_found<DB: TestDatabase>() {
    let id = generated_id::<DB>();
    let insert = "INSERT INTO people (name) VALUES ('Ada')";
    let schema = format!("CREATE TABLE people (id {id}, name TEXT); {insert}");
    let service = Service::<DB>::start(&schema).await;
    let texts = ["table people, row id = 2, column id", "draws a generated id"];
    service.fails(replay(), &texts, service.append(P, insert)).await;
    let service = Service::<DB>::start(&schema).await;
    service.passes(replay().ignore("people.id"), service.append(P, insert)).await;
}

async fn only_the_id_of_a_link_table_may_be_generated<DB: TestDatabase>() {
    let id = generated_id::<DB>();
    let reference = if DB::DIALECT == Dialect::Sqlite { "INTEGER" } else { "BIGINT" };
    let child = format!("; CREATE TABLE notes (link {reference} REFERENCES links (id))");
    for (columns, tables, is_link) in [
        ("", "", true),
        (", role INTEGER, UNIQUE (payer, payee)", "", true),
        (", cents INTEGER", "", false),
        ("", child.as_str(), false),
    ] {
        let service = Service::<DB>::start(&format!(
            "{WALLET}; CREATE TABLE links (id {id}, payer BIGINT REFERENCES wallets (id),
                payee BIGINT REFERENCES wallets (id) {columns}) {tables}"
        ))
        .await;
        let test = service.append(P, "INSERT INTO links (payer, payee) VALUES (7, 7)");
        match is_link {
            true => _ = service.passes(replay(), test).await,
            false => service.fails(replay(), &["table links", "generated id"], test).await,
        }
    }
}

async fn a_date_that_is_computed_from_today_is_found<DB: TestDatabase>() {
    let in_days = |days: u32| match DB::DIALECT {
        Dialect::Postgres => format!("CURRENT_DATE + {days}"),
        Dialect::MySql => format!("CURRENT_DATE + INTERVAL {days} DAY"),
        _ => format!("date('now', '{days} days')"),
    };
    let service =
        Service::<DB>::start("CREATE TABLE loans (id BIGINT PRIMARY KEY, due DATE)").await;
    // One of these dates is neither the first nor the last of a month.
    let insert = format!("INSERT INTO loans VALUES (1, {}), (2, {})", in_days(14), in_days(21));
    let texts = ["table loans", "column due", "from today's date"];
    service.fails(replay(), &texts, service.append(P, &insert)).await;
}

async fn a_dependence_on_an_undeclared_table_is_found<DB: TestDatabase>() {
    let schema = format!(
        "{WALLET}; CREATE TABLE cards (wallet BIGINT REFERENCES wallets (id), cents BIGINT);
        CREATE TABLE logins (id BIGINT); CREATE VIEW totals AS SELECT SUM(cents) AS cents FROM wallets"
    );
    let insert = |values| format!("INSERT INTO cards VALUES ({values})");
    for (values, usage) in [
        ("7, 0", "cards.wallet refers to it"),
        ("NULL, (SELECT cents FROM wallets WHERE id = 8)", "a statement reads it"),
        ("NULL, (SELECT cents FROM totals)", "when it is empty"),
    ] {
        let service = Service::<DB>::owning(&["cards"], &schema).await;
        let texts = ["depends on the table wallets", usage];
        service.fails(replay(), &texts, service.append(P, &insert(values))).await;
        assert_eq!(DB::integers(service.database.pool(), BALANCE).await, [[100]]);
    }
    let service = Service::<DB>::owning(&["cards"], &schema).await;
    service.passes(replay(), service.append(P, &insert("NULL, 5"))).await;
}

async fn a_clock_of_seconds_or_days_is_found<DB: TestDatabase>() {
    for column in ["TIMESTAMP(0) DEFAULT CURRENT_TIMESTAMP", "DATE DEFAULT (CURRENT_DATE)"] {
        let schema = format!("CREATE TABLE visits (id BIGINT PRIMARY KEY, seen {column})");
        let service = Service::<DB>::start(&schema).await;
        let texts = ["table visits, row id = 1, column seen", "reads the clock"];
        service
            .fails(replay(), &texts, service.append(P, "INSERT INTO visits (id) VALUES (1)"))
            .await;
    }
}

async fn a_row_of_another_partition_is_found<DB: TestDatabase>() {
    let deferred = if DB::DIALECT == Dialect::MySql { "" } else { "DEFERRABLE INITIALLY DEFERRED" };
    let schema =
        format!("{WALLET}; CREATE TABLE cards (wallet BIGINT REFERENCES wallets (id) {deferred})");
    for (value, text) in [
        ("8", "stops at transaction 0 of partition 3"),
        ("(SELECT id FROM wallets WHERE id = 8)", "NULL"),
    ] {
        let service = Service::<DB>::start(&schema).await;
        let test = async {
            service.append(PartitionId(0), "INSERT INTO wallets VALUES (8, 0)").await;
            service.append(P, &format!("INSERT INTO cards VALUES ({value})")).await;
        };
        service.fails(replay(), &[text, "another partition"], test).await;
    }
}

async fn equal_calls_that_overdraw_together_are_found<DB: TestDatabase>() {
    let service = Service::<DB>::start(WALLET).await;
    let texts = ["4 calls at once", "wallet:7 is of the wrong kind"];
    let deciding = service.decide(|balance, builder| {
        builder.read_lock(PartitionLocalLock::new("wallet", 7));
        balance >= 30
    });
    service.fails(Checks::new(), &texts, deciding).await;
}

#[tokio::test]
async fn a_stale_value_beside_a_random_one_is_found_unless_the_race_is_allowed() {
    let test = async |service: &Service<Sqlite>| {
        service.append(P, "UPDATE wallets SET cents = 200").await;
        let deciding = service.decide(|balance, builder| {
            builder.write_lock(PartitionLocalLock::new("wallet", 7));
            builder.data_bytes(format!("{DEBIT} -- {} {balance}", RandomState::new().hash_one(())));
            true
        });
        deciding.await;
    };
    let service = Service::start(WALLET).await;
    service.fails(Checks::new(), &["200 instead of 100"], test(&service)).await;
    let service = Service::start(WALLET).await;
    service.passes(Checks::new().allow("debited", "changed"), test(&service)).await;
}

#[tokio::test]
async fn conditions_and_request_names_protect_like_locks() {
    let protections: [fn(&mut TransactionBuilder); 2] = [
        |it| _ = it.unless(&Query::new().event("debited")),
        |it| _ = it.once(RequestName::new("a")).read_lock(PartitionLocalLock::new("wallet", 7)),
    ];
    for protect in protections {
        let service = Service::<Sqlite>::start(WALLET).await;
        let test = service.decide(move |balance, builder| {
            protect(builder);
            balance == 100
        });
        service.passes(Checks::new(), test).await;
    }
}

#[tokio::test]
async fn a_decision_may_panic_on_an_earlier_state() {
    let service = Service::<Sqlite>::start(&format!("{WALLET}; DELETE FROM wallets")).await;
    let test = async {
        service.append(P, "INSERT INTO wallets VALUES (7, 100)").await;
        service.decide(debit).await;
    };
    service.passes(Checks::new(), test).await;
}

#[tokio::test]
async fn a_current_time_from_the_event_raises_no_alarm() {
    let service = Service::<Sqlite>::start("CREATE TABLE visits (day TEXT, time TEXT)").await;
    let query = sqlx::query_scalar("SELECT CURRENT_TIMESTAMP");
    let now: String = query.fetch_one(service.database.pool()).await.unwrap();
    let insert = format!("INSERT INTO visits VALUES (date('{now}'), '{now}')");
    service.passes(replay(), service.append(P, &insert)).await;
}

#[tokio::test]
async fn dates_that_follow_from_old_dates_or_fixtures_raise_no_alarm() {
    let service = Service::<Sqlite>::start(
        "CREATE TABLE terms (start TEXT); INSERT INTO terms VALUES (date('now'));
        CREATE TABLE dates (day TEXT); INSERT INTO dates VALUES (date('now', '3 days'))",
    )
    .await;
    let query = sqlx::query_scalar("SELECT date('now', '-17 years', 'start of month', '9 days')");
    let birthday: String = query.fetch_one(service.database.pool()).await.unwrap();
    let test = async {
        service.append(P, "UPDATE dates SET day = date(day, '14 days')").await;
        service.append(P, "INSERT INTO dates SELECT date(start, '21 days') FROM terms").await;
        let of_age = format!("INSERT INTO dates VALUES (date('{birthday}', '18 years'))");
        service.append(P, &of_age).await;
    };
    service.passes(replay(), test).await;
}

#[tokio::test]
async fn a_table_that_may_be_filled_elsewhere_raises_no_alarm() {
    let schema = format!("{WALLET}; CREATE TABLE copies (cents BIGINT)");
    let cases: [(&[&str], _); 3] = [
        (&[], replay()),
        (&["copies", "wallets"], replay()),
        (&["copies"], replay().ignore("wallets")),
    ];
    for (owned, checks) in cases {
        let service = Service::<Sqlite>::owning(owned, &schema).await;
        service.passes(checks, service.append(P, &format!("INSERT INTO copies {BALANCE}"))).await;
    }
}

#[tokio::test]
async fn a_written_table_has_to_be_declared() {
    let service = Service::<Sqlite>::owning(&["walets"], WALLET).await;
    let texts = ["wallets, which is not among the owned tables"];
    service.fails(replay(), &texts, service.append(P, DEBIT)).await;
}

#[tokio::test]
async fn concurrent_decisions_with_equal_data_are_told_apart() {
    let service = Service::<Sqlite>::start(WALLET).await;
    let pay = |wallet| {
        service.decide(move |_, builder| {
            builder.write_lock(PartitionLocalLock::new("wallet", wallet));
            true
        })
    };
    service.passes(Checks::new(), async { _ = tokio::join!(pay(7), pay(8)) }).await;
}

const COPIES: &str = "CREATE TABLE copies (id BIGINT PRIMARY KEY, is_free BOOLEAN);
    INSERT INTO copies VALUES (1, FALSE), (2, TRUE), (3, TRUE)";

async fn lend_any_copy(service: &Service<Sqlite>, lock: fn(u64) -> PartitionLocalLock) {
    let first_free = "SELECT MIN(id) FROM copies WHERE is_free HAVING COUNT(*) > 0";
    let deciding = service.decide_on(first_free, move |copy, builder| {
        builder.data_bytes(format!("UPDATE copies SET is_free = FALSE WHERE id = {copy}"));
        builder.write_lock(lock(copy.cast_unsigned()));
        true
    });
    deciding.await;
}

#[tokio::test]
async fn a_further_choice_needs_no_lock_but_taking_the_chosen_one_does() {
    let locks: [fn(u64) -> PartitionLocalLock; 2] =
        [|copy| PartitionLocalLock::new("copy", copy), |_| PartitionLocalLock::new("title", 1)];
    for lock in locks {
        let service = Service::<Sqlite>::start(COPIES).await;
        let test = async {
            lend_any_copy(&service, lock).await;
            service.append(P, "UPDATE copies SET is_free = TRUE WHERE id = 1").await;
        };
        service.passes(Checks::new(), test).await;

        let service = Service::<Sqlite>::start(COPIES).await;
        let test = async {
            service.append(P, "UPDATE copies SET is_free = (id <> 2)").await;
            lend_any_copy(&service, lock).await;
        };
        service.fails(Checks::new(), &["1 instead of 2"], test).await;
    }
}

#[tokio::test]
async fn tables_that_only_a_trigger_writes_are_reset_and_compared() {
    for value in ["NEW.cents", "random()"] {
        let service = Service::<Sqlite>::start(WALLET).await;
        let trigger = format!(
            "CREATE TABLE history (cents BIGINT UNIQUE);
            CREATE TRIGGER keep AFTER UPDATE ON wallets BEGIN INSERT INTO history VALUES ({value}); END"
        );
        sqlx::raw_sql(AssertSqlSafe(trigger)).execute(service.database.pool()).await.unwrap();
        match value {
            "random()" => service.fails(replay(), &["table history"], service.decide(debit)).await,
            _ => _ = service.passes(Checks::new(), service.decide(debit)).await,
        }
    }
}

#[tokio::test]
async fn a_wrong_batch_and_an_edit_by_hand_are_found() {
    let service = Service::<Sqlite>::start(WALLET).await;
    let test = async {
        service.append(P, &format!("{DEBIT} -- batch")).await;
        service.append(P, DEBIT).await;
    };
    service.fails(replay(), &["column cents", "a batch at once"], test).await;

    let service = Service::<Sqlite>::start(WALLET).await;
    let test = async {
        service.append(P, DEBIT).await;
        Sqlite::execute(service.database.pool(), DEBIT).await;
    };
    service.fails(replay(), &["column cents", "outside of apply"], test).await;
}

#[tokio::test]
async fn checks_that_cannot_run_or_see_nothing_fail() {
    let service = Service::<Sqlite>::start(WALLET).await;
    service.fails(Checks::new(), &["nothing to check"], async {}).await;
    service.fails(Checks::new(), &["no submitted decision"], service.append(P, DEBIT)).await;
    service.fails(Checks::new(), &["before the first append"], service.decide(debit)).await;

    let service = Service::<Sqlite>::start(WALLET).await;
    service
        .fails(replay().ignore("wallets"), &["nothing to compare"], service.append(P, DEBIT))
        .await;

    let service = Service::<Sqlite>::start(WALLET).await;
    let calls = Arc::new(AtomicI64::new(0));
    let only_once = service.decide(move |balance, builder| {
        debit(balance, builder) && calls.fetch_add(1, Ordering::Relaxed) == 0
    });
    service.fails(Checks::new(), &["could not run", "it now declines"], only_once).await;
}
