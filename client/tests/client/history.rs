//! Tests reads by lock and event, conditions, and feeds with a query.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use waltz_client::errors::{AppendError, FeedError};
use waltz_client::operator::{NodeId, OperatorRequest};
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    AppendRequest, Client, CreationId, FeedOptions, HistoryOptions, LockId, Mark, Marks,
    NoDatabase, PartitionId, Query, Transaction, TransactionId,
};

const P: PartitionId = PartitionId(0);

fn account(number: u64) -> LockId {
    LockId::new("account", number)
}

fn mark(id: u64) -> Mark {
    Mark::at(TransactionId(id))
}

fn ids(transactions: &[Transaction]) -> Vec<u64> {
    transactions.iter().map(|one| one.id().0).collect()
}

/// Record `n` changes account `n % 1000`, and has the event `even` or `odd` by its thousand.
async fn fill(client: &Client, count: u64, bytes: usize) {
    let append = |n: u64| {
        let request = AppendRequest::new(vec![n as u8; bytes]).append_lock(account(n % 1000));
        client.append(P, request.event(["even", "odd"][(n / 1000 % 2) as usize]))
    };
    for append in (0..count).map(append).collect::<Vec<_>>() {
        append.await.expect("nothing fails here");
    }
}

#[tokio::test(start_paused = true)]
async fn a_history_is_the_same_on_whichever_node_serves() {
    let config =
        TestClusterConfig { nodes: 3, replicas: 3, partitions: 4, ..TestClusterConfig::default() };
    let cluster = TestCluster::start_with(config).expect("it can be");
    let client = cluster.client(NoDatabase::newest()).await;
    fill(&client, 6000, 100).await;
    let seven = Query::new().lock(account(7));
    for node in (1..=3).map(NodeId) {
        let history = client.history(P, &seven).await.expect("it is read");
        assert_eq!(ids(&history.transactions), [7, 1007, 2007, 3007, 4007, 5007]);
        assert_eq!((history.after, history.mark), (Mark::NONE, mark(5999)));
        assert_eq!(history.transactions[0].bytes().await.expect("it rode along"), vec![7; 100]);
        cluster.start_node(NodeId(node.0.max(2) - 1));
        tokio::time::sleep(std::time::Duration::from_secs(30)).await;
        cluster.stop_node(node).await;
    }

    let read = async |query: &Query, options| client.history_with(P, query, options).await;
    let last =
        read(&seven.clone().event("even"), HistoryOptions::new().newest_first().limit(2)).await;
    assert_eq!(ids(&last.expect("it is read").transactions), [4007, 2007]);
    let either = seven.clone().or(Query::new().event("odd").lock(account(8)));
    let some = read(&either, HistoryOptions::new().after(mark(1007)).upto(mark(3007))).await;
    assert_eq!(ids(&some.expect("it is read").transactions), [1008, 2007, 3007]);
    // Several pages.
    let all = read(&Query::new().event("odd"), HistoryOptions::new()).await.expect("it is read");
    assert!(ids(&all.transactions).into_iter().eq((0..6000).filter(|n| n / 1000 % 2 == 1)));
}

#[tokio::test(start_paused = true)]
async fn a_history_that_would_lack_something_fails() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    fill(&client, 2000, 1).await;
    let seven = Query::new().lock(account(7));
    let read = async |options| {
        client.history_with(P, &seven, options).await.map(|it| ids(&it.transactions))
    };
    let ahead = read(HistoryOptions::new().after(mark(2000))).await;
    assert_eq!(
        ahead,
        Err(FeedError::AheadOfLog { partition: P, client: mark(2000), log: mark(1999) })
    );
    let other = read(HistoryOptions::new().log(CreationId(1))).await;
    assert!(matches!(other, Err(FeedError::OtherLog { .. })), "{other:?}");
    let long = client.history(P, &(0..9000).map(account).fold(Query::new(), Query::lock)).await;
    assert!(long.expect_err("it is too long").to_string().contains("the limit is 8192"));

    client.operate(OperatorRequest::Trim { partition: P, start: mark(500) }).await.expect("it can");
    let trimmed = Err(FeedError::Trimmed { partition: P, client: Mark::NONE, start: mark(500) });
    assert_eq!(read(HistoryOptions::new()).await, trimmed);
    assert_eq!(read(HistoryOptions::new().newest_first()).await, trimmed);
    assert_eq!(read(HistoryOptions::new().newest_first().limit(1)).await, Ok(vec![1007]));
    let unknown =
        client.append_unless(P, AppendRequest::new(""), &Query::new().event("x"), Mark::NONE).await;
    assert!(matches!(unknown, Err(AppendError::Conflict { exact: false, .. })), "{unknown:?}");
}

#[tokio::test(start_paused = true)]
async fn a_condition_is_exact_below_the_lock_table_too() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let old = AppendRequest::new("").event("priced").append_lock(account(5000));
    client.append(P, old).await.expect("it is committed");
    fill(&client, 33_000, 1).await;
    let unless =
        async |query: Query, request| client.append_unless(P, request, &query, Mark::NONE).await;
    let conflict =
        |id, lock| Err(AppendError::Conflict { id: TransactionId(id), lock, exact: true });
    let priced = || Query::new().event("priced");
    let none = || AppendRequest::new("");
    assert_eq!(unless(priced(), none()).await, conflict(0, LockId::of_event("priced")));
    assert_eq!(unless(priced().lock(account(7)), none()).await, Ok(TransactionId(33_001)));
    let checked = none().read_lock(account(5000));
    assert_eq!(unless(priced().lock(account(7)), checked).await, conflict(0, account(5000)));
    let appended = client.fetch(P, TransactionId(33_001)).await.expect("it is there");
    assert_eq!(appended.labels().count(), 0, "its condition is no label of the application");
}

#[tokio::test(start_paused = true)]
async fn a_feed_with_a_query_is_not_shown_what_it_skips() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    fill(&client, 3000, 1).await;
    let options = FeedOptions::new().query(Query::new().lock(account(7)));
    let mut feed = client.feed_with(P, Mark::NONE, options.clone());
    let old = feed.next_batch().await.expect("it goes on").expect("it is read");
    assert_eq!(ids(&old), [7, 1007, 2007]);
    assert_eq!(feed.mark(), Some(mark(2999)), "it has passed the others, and none was fed");
    fill(&client, 10, 1).await;
    assert_eq!(feed.next().await.expect("it goes on").expect("it is read").id().0, 3007);

    let mut all = client.feed_all(Marks::default(), options.clone().until_now());
    let mut found = Vec::new();
    while let Some(transaction) = all.next().await {
        found.push(transaction.expect("it is read"));
    }
    assert_eq!((ids(&found), all.marks().mark(P)), (vec![7, 1007, 2007, 3007], mark(3009)));

    client.operate(OperatorRequest::Trim { partition: P, start: mark(500) }).await.expect("it can");
    let ended = client.feed_with(P, Mark::NONE, options).next().await;
    assert!(matches!(ended, Some(Err(FeedError::Trimmed { .. }))), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn contexts_that_are_awaited_one_after_another_are_executed_once() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let executions = Arc::new(AtomicU32::new(0));
    for _ in 0..3000 {
        let executions = executions.clone();
        let submitted = client.submit_fn(P, move |mut builder| {
            executions.fetch_add(1, Ordering::Relaxed);
            builder.write_lock(account(7));
            async { Ok(builder.commit(())) }
        });
        submitted.await.expect("it is committed");
    }
    assert_eq!(executions.load(Ordering::Relaxed), 3000);
}

#[tokio::test(start_paused = true)]
async fn a_condition_without_alternatives_is_refused() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let empty = || Query::from_iter([]);
    let appended = client.append_unless(P, AppendRequest::new(""), &empty(), Mark::NONE).await;
    let submitted = client.submit_fn(P, move |mut builder| {
        builder.unless(&empty()).unless(&Query::new().event("sold"));
        async { Ok(builder.commit(())) }
    });
    let errors = [
        appended.expect_err("the append is refused").to_string(),
        submitted.await.expect_err("the context fails").to_string(),
    ];
    assert!(errors.iter().all(|error| error.contains("`unless` is empty")), "{errors:?}");
    assert_eq!(client.end_of(P).await, Ok(Mark::NONE));
}
