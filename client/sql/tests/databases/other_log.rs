//! Tests that a database that has applied one log's transactions refuses those of another log or cluster.

use std::time::Duration;

use waltz_client::errors::AppendError;
use waltz_client::{
    AppendRequest, Client, ClientCallbacks, CreationId, FeedStart, LogFork, Mark, NoDatabase,
    PartitionId, TransactionId,
};
use waltz_sql::{SqlError, SqlOptions};
use waltz_test_node::TestNode;

use crate::ledger::{Books, follow};
use crate::support::{P, TestDatabase, mark, transactions};

crate::on_every_database!(
    a_longer_log_in_the_place_of_the_one_that_was_followed_is_refused,
    a_table_of_a_former_release_is_refused_until_it_is_migrated,
    a_table_that_cannot_get_the_log_id_is_refused,
    a_mark_goes_over_to_what_its_log_was_recovered_as,
    instances_on_two_clusters_do_not_share_a_database,
);

const LOG: CreationId = CreationId(0xa1);

fn position(to: Mark, log: Option<CreationId>) -> FeedStart {
    FeedStart { start: to.into(), log }
}

async fn a_longer_log_in_the_place_of_the_one_that_was_followed_is_refused<DB: TestDatabase>() {
    let partition = PartitionId(0);
    let books = Books::<DB>::new().await;
    let append = |client: Client, records: u64| async move {
        for id in 0..records {
            let append = client.append(partition, AppendRequest::new("write")).await;
            assert_eq!(append, Ok(TransactionId(id)));
        }
        client.flush().await.expect("everything is applied");
        client.close().await;
    };
    let former = TestNode::start(1);
    let client = Client::connect(former.config(), books.instance(1).await).await;
    append(client.expect("it connects"), 3).await;
    drop(former);
    let node = TestNode::start(1);
    let client = Client::connect(node.config(), NoDatabase::newest()).await;
    append(client.expect("it connects"), 5).await;

    let client = Client::connect(node.config(), books.instance(2).await).await;
    let client = client.expect("it connects");
    let refused = client.append(partition, AppendRequest::new("write")).await;
    assert!(matches!(refused, Err(AppendError::TimedOut { .. })), "{refused:?}");
    client.close().await;
    books.assert_applied(partition, 3).await;

    // Its operator has decided that it goes on with this log.
    books.execute("UPDATE waltz_marks SET log_id = NULL WHERE partition_id = 0").await;
    let client = Client::connect(node.config(), books.instance(3).await).await;
    let client = client.expect("it connects");
    let appended = client.append(partition, AppendRequest::new("write")).await;
    assert_eq!(appended, Ok(TransactionId(5)), "what was refused is not in the log");
    client.close().await;
    books.assert_applied(partition, 6).await;
}

async fn a_table_of_a_former_release_is_refused_until_it_is_migrated<DB: TestDatabase>() {
    let books = Books::<DB>::new().await;
    books.execute("DROP TABLE waltz_marks").await;
    books.execute(DB::FORMER_TABLE).await;
    books.execute(&format!("INSERT INTO waltz_marks VALUES ({}, 6)", P.0)).await;
    let early = books.instance(1).await;
    let error = early.feed_start(P).await.expect_err("it would not notice another log");
    assert!(error.to_string().contains("ADD COLUMN log_id"), "{error}");

    let mut migrations = Vec::new();
    for instance in 2..=5 {
        let callbacks = books.instance(instance).await;
        migrations.push(async move { callbacks.migrate().await });
    }
    for migration in futures_util::future::join_all(migrations).await {
        migration.expect("one of them adds the column");
    }
    assert_eq!(early.feed_start(P).await.expect("it is read"), position(mark(5), None));
    early.follow(P, LOG).await.expect("it is stored");
    assert_eq!(early.feed_start(P).await.expect("it is read"), position(mark(5), Some(LOG)));
}

async fn a_table_that_cannot_get_the_log_id_is_refused<DB: TestDatabase>() {
    let books = Books::<DB>::new().await;
    books.execute("DROP TABLE waltz_marks").await;
    books.execute(DB::FORMER_TABLE).await;
    // No role can add a column to a view.
    books.execute("ALTER TABLE waltz_marks RENAME TO former_marks").await;
    books.execute("CREATE VIEW waltz_marks AS SELECT * FROM former_marks").await;
    let error = books.instance(1).await.migrate().await.expect_err("it lacks the column");
    assert!(error.to_string().contains("ADD COLUMN log_id"), "{error}");
}

async fn a_mark_goes_over_to_what_its_log_was_recovered_as<DB: TestDatabase>() {
    let books = Books::<DB>::new().await;
    let all = transactions(P, 0..5);
    let impatient = SqlOptions::default().patience(Duration::ZERO);
    let one = books.instance(1).await;
    let late = books.instance_with(2, impatient).await;
    one.feed_start(P).await.expect("it is read");
    one.follow(P, LOG).await.expect("it is the first");
    late.feed_start(P).await.expect("it is read");
    follow(&one, &all[..3], 2).await;

    let log = CreationId(u64::MAX);
    let fork = |applied| LogFork { former: LOG, log, shared: mark(applied) };
    one.follow_fork(P, &fork(1)).await.expect_err("it has applied more than is left");
    assert_eq!(one.feed_start(P).await.expect("it is read"), position(mark(2), Some(LOG)));
    one.follow_fork(P, &fork(2)).await.expect("nothing that it has applied is lost");
    one.follow_fork(P, &fork(2)).await.expect("it is stored already");
    assert_eq!(one.feed_start(P).await.expect("it is read"), position(mark(2), Some(log)));
    // It has not heard of the fork, and still has a transaction of the former log.
    let (applied, result) = late.apply_batch(&all[3..4]).await;
    assert_eq!((applied, result.is_err()), (0, true));
    follow(&one, &all, 2).await;
    books.assert_applied(P, 5).await;
}

async fn instances_on_two_clusters_do_not_share_a_database<DB: TestDatabase>() {
    let books = Books::<DB>::new().await;
    let one = books.instance(1).await;
    let other = books.instance(2).await;
    for instance in [&one, &other] {
        let start = instance.feed_start(P).await.expect("it is read");
        assert_eq!(start, position(Mark::NONE, None));
    }
    one.follow(P, LOG).await.expect("it is the first");
    one.follow(P, LOG).await.expect("it is stored already");
    let log = CreationId(u64::MAX);
    let error = other.follow(P, log).await.expect_err("another one is stored");
    let error = error.downcast_ref::<SqlError>();
    assert!(
        matches!(error, Some(SqlError::OtherLog { stored: LOG, log: new, .. }) if *new == log),
        "{error:?}"
    );
    assert_eq!(other.feed_start(P).await.expect("it is read"), position(Mark::NONE, Some(LOG)));
    books.execute("UPDATE waltz_marks SET log_id = 'orders' WHERE partition_id = 3").await;
    let error = one.feed_start(P).await.expect_err("it names no log");
    assert!(matches!(error.downcast_ref(), Some(SqlError::NotALog { .. })), "{error}");
}
