//! Tests a rolling upgrade: an old and a new version of a service share a database, and the new one writes
//! events that the old one does not know. Both get every event, so the old one has to fail with `NotYetKnown`.

use std::time::Duration;

use sqlx::AssertSqlSafe;
use waltz_client::errors::AppendError;
use waltz_client::{
    AppendRequest, CallbackError, Client, NoDatabase, NotYetKnown, PartitionId, Transaction,
};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks};
use waltz_test_node::TestNode;

use crate::support::TestDatabase;

crate::on_every_database!(new_events_are_left_to_the_version_that_knows_them);

const P: PartitionId = PartitionId(0);

/// Counts events, by the version that applied them.
struct Version {
    number: i64,
    knows: &'static [&'static str],
}

impl<DB: TestDatabase> SqlApply<DB> for Version {
    fn events(&self) -> Events {
        Events::all()
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        let event = transaction.event().unwrap_or_default();
        if event == "of another service" {
            return Ok(());
        }
        if !self.knows.contains(&event) {
            return Err(NotYetKnown::new(format!("event {event}")).into());
        }
        let id = transaction.id().0;
        let version = self.number;
        let sql = format!("INSERT INTO events VALUES ({id}, {version})");
        connection.execute(AssertSqlSafe(sql)).await?;
        Ok(())
    }
}

async fn new_events_are_left_to_the_version_that_knows_them<DB: TestDatabase>() {
    let node = TestNode::start(1);
    let place = DB::place().await;
    let pool = DB::connect(&place).await;
    DB::execute(&pool, "CREATE TABLE events (id BIGINT PRIMARY KEY, version BIGINT)").await;
    let start = async |number, knows| {
        let callbacks = SqlCallbacks::new(DB::connect(&place).await, Version { number, knows });
        callbacks.migrate().await.expect("the table is made");
        let config = node.config().mount_timeout(Duration::from_secs(1));
        Client::connect(config, callbacks).await.expect("it connects")
    };
    let append = async |client: &Client, event: &str, count: u64| {
        for _ in 0..count {
            let append = client.append(P, AppendRequest::new("").event(event));
            append.await.expect("it is committed");
        }
    };

    let old = start(1, &["deposited"]).await;
    append(&old, "deposited", 2).await;
    append(&old, "of another service", 1).await;
    old.flush().await.expect("everything is applied");
    assert!(old.standstills().is_empty());
    let writer = Client::connect(node.config(), NoDatabase::newest()).await.expect("it connects");
    append(&writer, "refunded", 100).await;

    // Nobody knows them yet.
    let error = old.flush().await.expect_err("it can't apply them").to_string();
    assert!(error.contains("left to a newer version") && error.contains("refunded"), "{error}");
    assert!(old.standstills()[&P].contains("transaction 3 is left"), "{:?}", old.standstills());
    let refused = old.append(P, AppendRequest::new("").event("deposited")).await;
    assert!(matches!(refused, Err(AppendError::TimedOut { .. })), "{refused:?}");
    assert_eq!(
        DB::integers(&pool, "SELECT next_id FROM waltz_marks WHERE partition_id = 0").await,
        [[3]]
    );

    let new = start(2, &["deposited", "refunded"]).await;
    new.flush().await.expect("everything is applied");
    old.flush().await.expect("it follows");
    append(&old, "deposited", 1).await;
    assert!(old.standstills().is_empty());
    let sql = "SELECT COUNT(*) FROM events WHERE version = 2 AND id >= 3 AND id < 103";
    assert_eq!(DB::integers(&pool, sql).await, [[100]]);
    for client in [old, new, writer] {
        client.close().await;
    }
    assert_eq!(DB::integers(&pool, "SELECT COUNT(*) FROM events").await, [[103]]);
}
