//! Tests that locks conflict exactly: at marks of any age, and whether a key is a number or its text.

use waltz_client::classify::{Classify, ErrorKind};
use waltz_client::errors::AppendError;
use waltz_client::operator::OperatorRequest;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, Client, LockKind, Mark, NoDatabase, PartitionId, PartitionLocalLock as Lock,
    Query, RequestName, TransactionId,
};

const P: PartitionId = PartitionId(0);
/// More transactions than the default lock window has.
const MANY: u64 = 40_000;

fn create(lock: Lock) -> AppendRequest {
    AppendRequest::new("").write_lock(lock).at(Mark::NONE)
}

/// The transaction of an exact conflict.
fn rival(result: Result<TransactionId, AppendError>) -> u64 {
    match result {
        Err(AppendError::Conflict { id, exact: true, .. }) => id.0,
        other => panic!("expected an exact conflict, got {other:?}"),
    }
}

async fn fill(client: &Client, count: u64) {
    let appends: Vec<_> = (0..count).map(|_| client.append(P, AppendRequest::new(""))).collect();
    for append in appends {
        append.await.unwrap();
    }
}

async fn history(client: &Client, query: Query) -> Vec<u64> {
    let history = client.history(P, &query).await.unwrap();
    history.transactions.iter().map(|one| one.id().0).collect()
}

#[tokio::test(start_paused = true)]
async fn a_key_is_created_once_and_in_call_order_at_any_length_of_the_log() {
    let cluster = TestCluster::with_partitions(1);
    let client = cluster.client(NoDatabase::newest()).await;
    let user = |name| create(Lock::keyed("user", name));
    client.append(P, user("ada")).await.unwrap();
    client.append(P, create(Lock::new("account", 7))).await.unwrap();
    client.append(P, create(Lock::keyed("account", "8"))).await.unwrap();
    fill(&client, MANY - 3).await;

    let client = cluster.client(NoDatabase::newest()).await;
    let requests = [user("bob"), AppendRequest::new(""), user("ada"), user("bob"), user("eve")];
    let [bob, plain, ada, bob_again, eve] = requests.map(|request| client.append(P, request));
    assert_eq!(bob.await, Ok(TransactionId(MANY)));
    assert_eq!(plain.await, Ok(TransactionId(MANY + 1)));
    assert_eq!(rival(ada.await), 0);
    assert_eq!(rival(bob_again.await), MANY);
    assert_eq!(eve.await, Ok(TransactionId(MANY + 2)));
    assert_eq!(rival(client.append(P, create(Lock::keyed("account", "7"))).await), 1);
    assert_eq!(rival(client.append(P, create(Lock::new("account", 8))).await), 2);
}

#[tokio::test(start_paused = true)]
async fn an_append_whose_history_was_trimmed_fails_without_a_conflict() {
    let cluster = TestCluster::with_partitions(1);
    let client = cluster.client(NoDatabase::newest()).await;
    fill(&client, 100).await;
    let start = TransactionId(50).mark();
    client.operate(OperatorRequest::Trim { partition: P, start }).await.unwrap();
    let request = create(Lock::keyed("user", "ada"));
    let error = client.append(P, request.clone()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Trimmed(start), "{error}");
    assert_eq!(client.append(P, request.at(start)).await, Ok(TransactionId(100)));
}

#[tokio::test(start_paused = true)]
async fn a_number_and_its_text_conflict_in_either_order() {
    let cluster = TestCluster::with_partitions(1);
    let client = cluster.client(NoDatabase::newest()).await;
    for (name, number, text) in
        [("a", 7, "7"), ("b", 0, "0"), ("c", (-7_i64).cast_unsigned(), "-7")]
    {
        let forms = [Lock::new(name, number), Lock::keyed(name, text)];
        for [first, second] in [forms, [forms[1], forms[0]]] {
            let id = client.append(P, AppendRequest::new("").append_lock(first)).await.unwrap();
            let request = |kind| AppendRequest::new("").lock(kind, second).at(Mark::before(id));
            assert_eq!(rival(client.append(P, request(LockKind::Write)).await), id.0);
            assert_eq!(rival(client.append(P, request(LockKind::Read)).await), id.0);

            // These confirm the server's conflict against the log.
            let unless = Query::new().event("closed");
            let write = request(LockKind::Write);
            assert_eq!(
                rival(client.append_unless(P, write.clone(), &unless, Mark::before(id)).await),
                id.0
            );
            let named = client.append_once(P, write, RequestName::new("7"), None).await;
            assert!(matches!(named.unwrap_err().kind(), ErrorKind::Conflict(it) if it.id == id));
        }
    }
    for text in ["07", "+7", "7.0", " 7", "-0"] {
        for name in ["a", "b"] {
            client.append(P, create(Lock::keyed(name, text))).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_number_and_its_text_keep_their_own_ids_histories_and_conditions() {
    let cluster = TestCluster::with_partitions(1);
    let client = cluster.client(NoDatabase::newest()).await;
    let (number, text) = (Lock::new("account", 7), Lock::keyed("account", "7"));
    let other = Lock::keyed("user", "ada");
    let id = client.append(P, create(text).append_lock(other)).await.unwrap();
    let stored = client.fetch(P, id).await.unwrap();
    assert_eq!(stored.locks(), [(LockKind::Write, text.id()), (LockKind::Append, other.id())]);
    assert!(stored.has_lock(text) && stored.has_lock(other) && !stored.has_lock(number));

    let request = AppendRequest::new("").append_lock(number);
    client.append_unless(P, request, &Query::new().lock(number), Mark::NONE).await.unwrap();
    // A copy has the same locks, and still conflicts with the number.
    let copy = stored.to_request().await.unwrap().at(TransactionId(1).mark());
    let copy = client.append(P, copy).await.unwrap();
    assert_eq!(client.fetch(P, copy).await.unwrap().locks(), stored.locks());
    assert_eq!(rival(client.append(P, create(number).at(Mark::before(copy))).await), copy.0);

    assert_eq!(history(&client, Query::new().lock(text)).await, [0, 2]);
    assert_eq!(history(&client, Query::new().lock(number)).await, [1]);
    assert_eq!(history(&client, Query::new().lock(number.id())).await, [1]);
}
