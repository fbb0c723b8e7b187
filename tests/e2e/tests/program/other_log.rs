//! Tests that a service whose database outlives the node's data directory does not follow the new log in its place.

use std::path::Path;

use waltz_client::errors::{AppendError, FeedError};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientConfig, CreationId, FeedOptions, Mark, PartitionId,
    Partitions, Transaction, TransactionId,
};
use waltz_sql::sqlx::sqlite::SqliteConnectOptions;
use waltz_sql::sqlx::{self, Row, Sqlite, SqlitePool};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks};

use super::support::Node;

const P: PartitionId = PartitionId(0);

/// Writes each order down.
struct Orders;

impl SqlApply<Sqlite> for Orders {
    fn events(&self) -> Events {
        Events::new(["(none)"])
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        let order = transaction.bytes().await?.to_vec();
        connection.execute(sqlx::query("INSERT INTO orders VALUES (?)").bind(order)).await?;
        Ok(())
    }
}

async fn database(directory: &Path) -> SqlitePool {
    let file = SqliteConnectOptions::new().filename(directory.join("orders.db"));
    let pool = SqlitePool::connect_with(file.create_if_missing(true)).await.unwrap();
    sqlx::query("CREATE TABLE IF NOT EXISTS orders (text BLOB)").execute(&pool).await.unwrap();
    pool
}

async fn service(node: &Node, pool: &SqlitePool) -> Client {
    let callbacks = SqlCallbacks::new(pool.clone(), Orders);
    callbacks.migrate().await.unwrap();
    let config = ClientConfig::new([node.address.clone()]).partitions(Partitions::from_iter([P]));
    Client::connect(config, callbacks).await.unwrap()
}

async fn orders(pool: &SqlitePool) -> i64 {
    sqlx::query("SELECT COUNT(*) FROM orders").fetch_one(pool).await.unwrap().get(0)
}

fn append(node: &Node, lines: &str) {
    let appended = node.run_with_input(["append", "--partition=0", "-"], lines);
    assert!(appended.status.success(), "{appended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_does_not_follow_the_log_that_takes_the_place_of_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("node");
    let pool = database(directory.path()).await;
    let mut node = Node::start(&data, &["--partitions=1"]);
    append(&node, "1\n2\n3\n");
    let client = service(&node, &pool).await;
    client.flush().await.unwrap();
    client.close().await;
    assert_eq!(orders(&pool).await, 3);
    assert_eq!(node.stop(), Some(0));
    std::fs::remove_dir_all(&data).unwrap();

    let node = Node::start(&data, &["--partitions=1"]);
    append(&node, "a\nb\nc\nd\ne\nf\n");
    let client = service(&node, &pool).await;
    let refused = client.append(P, AppendRequest::new("4")).await;
    let Err(AppendError::TimedOut { partition: P, reason }) = refused else {
        panic!("it follows another log: {refused:?}");
    };
    assert!(reason.contains("its database follows log"), "{reason}");
    assert_eq!(orders(&pool).await, 3, "nothing of the other log is applied");

    // Whoever reads the log by itself can tell, too.
    let options = FeedOptions::new().log(CreationId(7));
    let mut feed = client.feed_with(P, Mark::at(TransactionId(2)), options);
    let ended = feed.next().await.unwrap();
    assert!(matches!(ended, Err(FeedError::OtherLog { .. })), "{ended:?}");
    client.close().await;
}
