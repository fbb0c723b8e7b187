//! The smallest service with a read model. The guide shows its code.

use std::time::Duration;

use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{Sqlite, SqlitePool};
use waltz_client::{CallbackError, Client, Entity};
use waltz_sql::{ApplyChange, Connection, ReadModel, SqlCallbacks};
use waltz_test_node::TestNode;

const TABLE: &str = "CREATE TABLE balances (account TEXT PRIMARY KEY, cents BIGINT NOT NULL)";
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Default)]
struct Account;

impl Entity for Account {
    const KIND: &str = "account";
    type Change = i64;

    fn apply(&mut self, _: &i64) {}
}

struct Balances;

impl ApplyChange<Sqlite> for Balances {
    type Entity = Account;

    async fn apply(
        &self,
        key: &str,
        cents: &i64,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        let add = "INSERT INTO balances VALUES (?, ?)
                   ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents";
        connection.execute(sqlx::query(add).bind(key).bind(cents)).await?;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_after_the_wait_shows_the_decision() -> Result<(), CallbackError> {
    let (node, folder) = (TestNode::start(1), tempfile::tempdir()?);
    let file = SqliteConnectOptions::new().filename(folder.path().join("balances.db"));
    let pool = SqlitePool::connect_with(file.create_if_missing(true)).await?;
    sqlx::query(TABLE).execute(&pool).await?;
    let config = node.config();

    let database = SqlCallbacks::new(pool.clone(), ReadModel::new(Balances));
    let client = Client::connect(config, database).await?;
    let accounts = client.entities::<Account>(1).with_timeout(TIMEOUT);
    accounts.decide("ada", |_| Ok::<_, String>((vec![100, -30], ()))).await?;
    accounts.wait_until_applied("ada", TIMEOUT).await?;

    let cents: i64 = sqlx::query_scalar("SELECT cents FROM balances").fetch_one(&pool).await?;
    assert_eq!(cents, 70);
    Ok(())
}
