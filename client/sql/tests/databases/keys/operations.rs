//! Tests the key store through crashes, migrations and silent connections, and behind PgBouncer.

use std::time::Duration;

use futures_util::future::join_all;
use sqlx::postgres::PgPoolOptions;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode};
use sqlx::{AssertSqlSafe, Executor, MySql, PgPool, Postgres, SqlitePool};
use tokio::time::{sleep, timeout};
use waltz_client::erasure::KeyStore;
use waltz_databases::{Kind, needs};
use waltz_sql::SqlKeyStore;
use waltz_test_proxy::Proxy;

use crate::pgbouncer::{PORT, PgBouncer};
use crate::support::{OnServer, TestDatabase};

const LIMIT: Duration = Duration::from_secs(50);

async fn value(store: &impl KeyStore, name: &str) -> String {
    store.get(name).await.unwrap().unwrap_or_else(|| "missing".to_owned())
}

async fn crash(place: &OnServer) {
    let server = place.server.clone();
    let crash = move || server.kill().and_then(|()| server.restart());
    tokio::task::spawn_blocking(crash).await.unwrap().unwrap();
}

async fn one_connection(place: &OnServer, setting: &'static str) -> PgPool {
    let url = place.server.url(&place.name);
    let options = PgPoolOptions::new().max_connections(1).after_connect(move |connection, _| {
        Box::pin(async move { connection.execute(setting).await.map(drop) })
    });
    options.connect(&url).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_erasures_survive_a_crash_of_postgres_with_asynchronous_commits() {
    needs!(Kind::Postgres.programs());
    let place = OnServer::alone(Kind::Postgres).await;
    let admin = Postgres::connect(&place).await;
    SqlKeyStore::open(admin.clone()).await.unwrap().insert("old", "key").await.unwrap();
    admin.execute("ALTER SYSTEM SET wal_writer_delay = '10s'").await.unwrap();
    admin.execute("SELECT pg_reload_conf()").await.unwrap();
    admin.close().await;

    for (name, written) in [("new", "key"), ("old", "erased")] {
        let pool = one_connection(&place, "SET synchronous_commit = off").await;
        let store = SqlKeyStore::open(pool.clone()).await.unwrap();
        match name {
            "new" => _ = store.insert_entries(&[(name.into(), written.into())]).await.unwrap(),
            _ => store.update(name, written).await.unwrap(),
        }
        let changed = "SELECT name || '=' || setting FROM pg_settings WHERE source = 'session'";
        let changed: Vec<String> = sqlx::query_scalar(changed).fetch_all(&pool).await.unwrap();
        assert_eq!(changed, ["synchronous_commit=off"]);
        crash(&place).await;
        assert_eq!(value(&store, name).await, written);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_sqlite_keep_no_destroyed_key() {
    for mode in [SqliteJournalMode::Wal, SqliteJournalMode::Delete] {
        let folder = tempfile::tempdir().unwrap();
        let options = SqliteConnectOptions::new().filename(folder.path().join("keys"));
        let options = options.journal_mode(mode).create_if_missing(true);
        let store =
            SqlKeyStore::open(SqlitePool::connect_with(options).await.unwrap()).await.unwrap();
        let key = |person: u32| format!("secret-{person:057}");
        for person in 0..200 {
            store.insert(&person.to_string(), &key(person)).await.unwrap();
        }
        let erased = || (0..200).step_by(3);
        for person in erased() {
            store.update(&person.to_string(), "erased").await.unwrap();
        }
        let files = std::fs::read_dir(folder.path()).unwrap();
        let bytes = Vec::from_iter(files.flat_map(|it| std::fs::read(it.unwrap().path()).unwrap()));
        let stored = String::from_utf8_lossy(&bytes);
        assert!(stored.contains(&key(1)));
        let remaining = Vec::from_iter(erased().filter(|person| stored.contains(&key(*person))));
        assert!(remaining.is_empty(), "{mode:?}: {remaining:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_without_fsync_takes_only_disposable_keys() {
    needs!(Kind::Postgres.programs());
    let place = OnServer::alone(Kind::Postgres).await;
    let admin = Postgres::connect(&place).await;
    admin.execute("ALTER SYSTEM SET fsync = off").await.unwrap();
    admin.close().await;
    crash(&place).await;

    let store = SqlKeyStore::open(Postgres::connect(&place).await).await.unwrap();
    let refusal = store.insert("a", "key").await.unwrap_err().to_string();
    assert!(refusal.contains("`fsync = on`"), "{refusal}");
    assert_eq!(value(&store, "a").await, "missing");
    let pool = one_connection(&place, "SET waltz.disposable_keys = on").await;
    SqlKeyStore::open(pool).await.unwrap().insert("a", "key").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_survive_a_crash_of_mariadb_and_are_refused_with_lazy_flushes() {
    needs!(Kind::MariaDb.programs());
    let place = OnServer::alone(Kind::MariaDb).await;
    let pool = MySql::connect(&place).await;
    let store = SqlKeyStore::open(pool.clone()).await.unwrap();
    store.insert("a", "key").await.unwrap();
    crash(&place).await;
    assert_eq!(value(&store, "a").await, "key");

    for lazy in [0, 2] {
        let sql = format!("SET GLOBAL innodb_flush_log_at_trx_commit = {lazy}");
        pool.execute(AssertSqlSafe(sql)).await.unwrap();
        let refusal = store.insert("b", "key").await.unwrap_err().to_string();
        assert!(refusal.contains("`innodb_flush_log_at_trx_commit = 1`"), "{refusal}");
        assert_eq!(value(&store, "b").await, "missing");
    }
}

/// Commits the migration once the call waits for it.
async fn during<T>(admin: &PgPool, migration: &str, call: impl Future<Output = T>) -> T {
    let mut open = admin.begin().await.unwrap();
    open.execute(AssertSqlSafe(migration)).await.unwrap();
    let commit = async {
        let waiting = "SELECT 1::BIGINT FROM pg_stat_activity \
                       WHERE datname = current_database() AND wait_event_type = 'Lock'";
        while Postgres::integers(admin, waiting).await.is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
        open.commit().await.unwrap();
    };
    timeout(LIMIT, async { tokio::join!(call, commit).0 }).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_hides_no_key_from_a_read_or_an_erasure() {
    needs!(Kind::Postgres.programs());
    let place = Postgres::place().await;
    let admin = Postgres::connect(&place).await;
    let rewrite =
        |to: &str| format!("ALTER TABLE waltz_keys ALTER content TYPE {to} USING content || ''");
    let copy =
        "WITH old AS (DELETE FROM waltz_keys RETURNING *) INSERT INTO waltz_keys SELECT * FROM old";
    for (name, setting) in [
        ("a", "SET default_transaction_isolation = 'repeatable read'"),
        ("b", "SET default_transaction_isolation = 'serializable'"),
        ("c", "SET default_transaction_isolation = 'read committed'"),
    ] {
        let store = SqlKeyStore::open(one_connection(&place, setting).await).await.unwrap();
        store.insert(name, "key").await.unwrap();
        for to in ["VARCHAR(80)", "TEXT"] {
            assert_eq!(during(&admin, &rewrite(to), value(&store, name)).await, "key");
        }
        for (migration, written) in [(&*rewrite("VARCHAR(80)"), "other"), (copy, "erased")] {
            during(&admin, migration, store.update(name, written)).await.unwrap();
            assert_eq!(value(&store, name).await, written);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_get_their_own_keys_behind_pgbouncer_in_transaction_mode() {
    needs!(&[("postgres", "postgresql"), ("pgbouncer", "pgbouncer")]);
    let place = OnServer::alone(Kind::Postgres).await;
    let settings = "pool_mode = transaction\ndefault_pool_size = 2\nignore_startup_parameters = extra_float_digits";
    let _bouncer = PgBouncer::start(&place, settings);
    let url = place.server.url(&place.name).replace(":5432/", &format!(":{PORT}/"));
    let store = SqlKeyStore::open(PgPool::connect(&url).await.unwrap()).await.unwrap();
    join_all((0..100).map(async |number| {
        let name = format!("it's \\ $1 {number}");
        let key = format!("key {number}");
        store.insert_entries(&[(name.clone(), key.clone())]).await.unwrap();
        assert_eq!(value(&store, &name).await, key);
        store.update(&name, "erased").await.unwrap();
        assert_eq!(value(&store, &name).await, "erased");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_are_replaced() {
    needs!(Kind::Postgres.programs());
    let place = Postgres::place().await;
    let proxy = Proxy::start(place.server.socket());
    let url = place.server.url_at(proxy.port(), &place.name);
    let mut stores = Vec::new();
    for pings in [false, true] {
        let options = PgPoolOptions::new().max_connections(1).test_before_acquire(pings);
        stores.push(SqlKeyStore::open(options.connect(&url).await.unwrap()).await.unwrap());
    }
    stores[0].insert("a", "key").await.unwrap();
    proxy.silence();
    let values = join_all(stores.iter().map(|store| value(store, "a")));
    assert_eq!(timeout(LIMIT, values).await.unwrap(), ["key", "key"]);
}
