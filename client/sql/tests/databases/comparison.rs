//! Tests the comparison of a rebuild's copy with a database that is being written.

use std::time::Duration;

use waltz_client::{AppendRequest, Client, PartitionId, Rebuild, RebuildOptions};
use waltz_sql::{Scope, SqlOptions};
use waltz_test_node::TestNode;

use crate::ledger::Books;
use crate::support::TestDatabase;

crate::on_every_database!(
    a_copy_is_compared_while_the_service_writes,
    link_tables_are_compared_without_their_ids,
    only_owned_tables_are_compared,
);

async fn a_copy_is_compared_while_the_service_writes<DB: TestDatabase>() {
    let books = [Books::<DB>::new().await, Books::new().await];
    let node = TestNode::start(1);
    let serving = books[0].instance(1).await;
    let copy = books[1].instance(2).await;
    let client = Client::connect(node.config(), serving.clone()).await.expect("it connects");
    let rebuild = Rebuild::connect(node.config(), copy.clone(), RebuildOptions::new("v2")).await;
    let rebuild = rebuild.expect("it starts");
    let write = async || {
        client.append(PartitionId(0), AppendRequest::new("write")).await.expect("it commits");
    };
    write().await;
    client.flush().await.expect("it is applied");
    let compare = async |scope| {
        tokio::select! {
            result = copy.compare_with(&serving, scope, Duration::from_secs(120)) => result.expect("it compares"),
            never = async { loop { write().await } } => never,
        }
    };

    let equal = compare(Scope::default().ignore(["entries.instance"])).await;
    assert!(equal.is_equal() && equal.tables == 2, "{equal}");
    let found = compare(Scope::default()).await.to_string();
    assert!(found.contains("column instance: 1 in the original, but 2 in the copy"), "{found}");
    rebuild.close().await;
    client.close().await;
}

async fn only_owned_tables_are_compared<DB: TestDatabase>() {
    let books = [Books::<DB>::new().await, Books::new().await];
    let node = TestNode::start(1);
    let serving = books[0].instance(1).await;
    let copy = books[1].instance_with(2, SqlOptions::default().owned_tables(["Entries"])).await;
    books[0].execute("CREATE TABLE staff (id BIGINT PRIMARY KEY)").await;
    let rebuild = Rebuild::connect(node.config(), copy.clone(), RebuildOptions::new("v2")).await;
    let rebuild = rebuild.expect("it starts");

    let comparing = copy.compare_with(&serving, Scope::default(), Duration::from_secs(120));
    let comparison = comparing.await.expect("it compares");
    assert_eq!(comparison.tables, 1, "{comparison}");
    assert!(comparison.to_string().contains("staff (not owned)"), "{comparison}");
    rebuild.close().await;
}

async fn link_tables_are_compared_without_their_ids<DB: TestDatabase>() {
    let books = [Books::<DB>::new().await, Books::new().await];
    let node = TestNode::start(1);
    let serving = books[0].instance(1).await;
    let copy = books[1].instance(2).await;
    let schema = "CREATE TABLE people (id BIGINT PRIMARY KEY); INSERT INTO people VALUES (7), (8);
        CREATE TABLE follows (id BIGINT PRIMARY KEY, fan BIGINT REFERENCES people (id),
            star BIGINT REFERENCES people (id))";
    DB::execute(serving.pool(), &format!("{schema}; INSERT INTO follows VALUES (1, 7, 8)")).await;
    DB::execute(copy.pool(), &format!("{schema}; INSERT INTO follows VALUES (2, 7, 8)")).await;
    let rebuild = Rebuild::connect(node.config(), copy.clone(), RebuildOptions::new("v2")).await;
    let rebuild = rebuild.expect("it starts");
    let compare = async || {
        let comparing = copy.compare_with(&serving, Scope::default(), Duration::from_secs(120));
        comparing.await.expect("it compares")
    };

    let equal = compare().await;
    assert!(equal.is_equal(), "{equal}");
    assert_eq!(equal.not_compared, ["follows.id (the id of a link table)"]);
    DB::execute(copy.pool(), "UPDATE follows SET star = 7").await;
    assert!(!compare().await.is_equal());
    rebuild.close().await;
}
