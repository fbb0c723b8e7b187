//! Tests the way of a table into the log and back, on SQLite. The Python client's tests cover the other databases.

use sqlx::Sqlite;
use sqlx::sqlite::SqlitePoolOptions;
use waltz_client::import::{ImportError, ImportOptions, ImportRow};
use waltz_client::{AppendRequest, CallbackError, Client, PartitionId, Transaction};
use waltz_sql::{Connection, Events, Scope, SqlApply, SqlCallbacks, SqlOptions};
use waltz_test_node::TestNode;

/// Each person but the first refers to the previous one.
const INSERT: &str = "INSERT INTO people VALUES ($1, nullif($1 - 1, 0))";

struct People;

impl SqlApply<Sqlite> for People {
    fn events(&self) -> Events {
        Events::all()
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        assert!(!transaction.group_continues(), "an import's group may be split");
        connection.execute(sqlx::query(INSERT).bind(transaction.header())).await?;
        Ok(())
    }
}

async fn database(people: u32) -> SqlCallbacks<Sqlite, People> {
    let pool =
        SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await.unwrap();
    let table = "CREATE TABLE people (id INT PRIMARY KEY, sponsor INT REFERENCES people)";
    sqlx::query(table).execute(&pool).await.unwrap();
    for id in 1..=people {
        sqlx::query(INSERT).bind(id).execute(&pool).await.unwrap();
    }
    let options = SqlOptions::default().skip_import("people");
    let callbacks = SqlCallbacks::with_options(pool, People, options);
    callbacks.migrate().await.unwrap();
    callbacks
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_and_an_empty_database_get_the_rows_that_the_original_skips() {
    let node = TestNode::start(2);
    let original = database(4).await;
    let rehearsed = database(0).await;
    let replacement = database(0).await;
    let rows = [1, 2, 3, 4].map(|id: u32| {
        ImportRow::new(id.to_string(), PartitionId(id % 2), AppendRequest::new("").header(id))
    });
    let client = Client::connect(node.config(), original.clone()).await.unwrap();
    let mut misspelt = client.import(ImportOptions::new("peple")).await.unwrap();
    assert!(matches!(misspelt.add(rows.clone()).await, Err(ImportError::Invalid(_))));

    rehearsed.compare_now(&original, Scope::default()).await.unwrap().before_rehearsal().unwrap();
    let options = ImportOptions::new("people");
    // The rows refer to rows of the other partition.
    let mut strict = client.rehearse_import(options.clone(), database(0).await).await.unwrap();
    assert!(matches!(strict.add(rows.clone()).await, Err(ImportError::BadRow { number: 2, .. })));
    let lenient = options.clone().strict(false);
    let mut rehearsal = client.rehearse_import(lenient, rehearsed.clone()).await.unwrap();
    rehearsal.add(rows.clone()).await.unwrap();
    assert_eq!(client.import(options).await.unwrap().add(rows).await.unwrap().appended, 4);
    for client in [client, Client::connect(node.config(), replacement.clone()).await.unwrap()] {
        client.flush().await.unwrap();
        client.close().await;
    }
    for copy in [rehearsed, replacement] {
        let comparison = copy.compare_now(&original, Scope::default()).await.unwrap();
        assert!(comparison.is_equal() && comparison.rows == 4, "{comparison}");
        assert!(comparison.after_rehearsal().is_ok() && comparison.before_rehearsal().is_err());
    }
}
