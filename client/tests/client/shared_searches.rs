//! Tests named and conditional appends on a log that is longer than the lock window, where they share searches.

use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use waltz_client::errors::{AppendError, OnceError};
use waltz_client::planted::ClientBug;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, AppendedOnce, Client, ClientConfig, ConditionalAppend, Mark, NoDatabase,
    PartitionLocalLock, Planted, Query, RequestName,
};

use crate::gated::P;

const LATENCY: Duration = Duration::from_millis(10);

fn payment_name(number: u32) -> RequestName {
    RequestName::new(&format!("payment-{number}"))
}

fn payment(client: &Client, number: u32) -> ConditionalAppend<'_> {
    let name = Some(payment_name(number));
    ConditionalAppend::new(client, P, AppendRequest::new("25"), name, None).unwrap()
}

async fn pay(client: &Client, number: u32) -> AppendedOnce {
    client.append_once(P, AppendRequest::new("25"), payment_name(number), None).await.unwrap()
}

fn seat(number: u64) -> PartitionLocalLock {
    PartitionLocalLock::new("seat", number)
}

/// A client of a log in which the payments up to 20 and the sale of seat 0 have left the lock window.
async fn long_log(cluster: &TestCluster, planted: Planted) -> Client {
    long_log_with(cluster, planted, 0..20).await
}

/// Like [`long_log`], with these 20 payments.
async fn long_log_with(cluster: &TestCluster, planted: Planted, payments: Range<u32>) -> Client {
    let config = ClientConfig { planted, ..cluster.client_config() };
    let client = cluster.connect(config, NoDatabase::newest()).await.unwrap();
    for number in payments {
        pay(&client, number).await;
    }
    client.append(P, AppendRequest::new("").append_lock(seat(0))).await.unwrap();
    let group = (0..1000).map(|_| AppendRequest::new("")).reduce(AppendRequest::followed_by);
    for _ in 0..34 {
        client.append(P, group.clone().unwrap()).await.unwrap();
    }
    // The client learns where the window begins.
    pay(&client, 20).await;
    cluster.set_latency(LATENCY);
    client
}

#[tokio::test(start_paused = true)]
async fn concurrent_names_share_searches_and_keep_their_order() {
    let cluster = TestCluster::start();
    let client = long_log(&cluster, Planted::NONE).await;
    let before = cluster.traffic().requests;
    let paid = join_all((100..600).map(|number| pay(&client, number))).await;
    let requests = cluster.traffic().requests - before;
    assert!(requests < 50, "500 appends took {requests} requests");
    assert!(paid.iter().all(|one| !one.is_repeated) && paid.is_sorted_by_key(|one| one.id));
}

#[tokio::test(start_paused = true)]
async fn a_name_on_a_long_log_takes_one_search_and_one_append() {
    let cluster = TestCluster::start();
    let client = long_log(&cluster, Planted::NONE).await;
    let began = tokio::time::Instant::now();
    pay(&client, 100).await;
    assert!(began.elapsed() < 5 * LATENCY, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_shared_search_refuses_only_the_append_whose_condition_matches() {
    let cluster = TestCluster::start();
    let client = long_log(&cluster, Planted::NONE).await;
    let sell = async |number| {
        let sale = AppendRequest::new("").append_lock(seat(number));
        client.append_unless(P, sale, &Query::new().lock(seat(number)), Mark::NONE).await
    };
    let sold = join_all([1, 0, 2, 1].map(sell)).await;
    let conflict = |result: &Result<_, _>| match result {
        Err(AppendError::Conflict { id, exact: true, .. }) => Some(*id),
        _ => None,
    };
    assert!(sold[0].is_ok() && sold[2].is_ok(), "{sold:?}");
    assert_eq!(conflict(&sold[1]).map(|id| id.0), Some(20));
    assert_eq!(conflict(&sold[3]), sold[0].clone().ok());
}

#[tokio::test(start_paused = true)]
async fn an_append_that_is_no_longer_polled_holds_up_no_other() {
    let cluster = TestCluster::start();
    let client = long_log(&cluster, Planted::NONE).await;
    let mut parked = Box::pin(pay(&client, 100));
    assert!(parked.as_mut().now_or_never().is_none());
    let other = timeout(100 * LATENCY, pay(&client, 101)).await.expect("it does not wait");
    assert!(other.id < parked.await.id);
}

/// Whether a retry is recognized that arrives while the search of two other requests is on its way.
async fn recognizes_a_late_retry(planted: Planted) -> bool {
    let cluster = TestCluster::start();
    let client = long_log(&cluster, planted).await;
    let late = async {
        sleep(LATENCY).await;
        pay(&client, 0).await
    };
    tokio::join!(pay(&client, 100), pay(&client, 101), late).2.is_repeated
}

#[tokio::test(start_paused = true)]
async fn a_retry_does_not_rely_on_a_search_that_was_sent_without_its_name() {
    assert!(recognizes_a_late_retry(Planted::NONE).await);
    assert!(!recognizes_a_late_retry(Planted::bug(ClientBug::JoinSentSearch)).await);
}

async fn recognizes_many_retries(planted: Planted) -> bool {
    let cluster = TestCluster::start();
    let client = long_log(&cluster, planted).await;
    join_all((0..20).map(|number| pay(&client, number))).await.iter().all(|one| one.is_repeated)
}

#[tokio::test(start_paused = true)]
async fn retries_are_recognized_although_they_are_more_than_a_shared_search_returns() {
    assert!(recognizes_many_retries(Planted::NONE).await);
    assert!(!recognizes_many_retries(Planted::bug(ClientBug::TrustCutSharedSearch)).await);
}

#[tokio::test(start_paused = true)]
async fn a_list_finds_the_one_retry_and_the_one_conflict_among_its_appends() {
    let cluster = TestCluster::start();
    let client = long_log(&cluster, Planted::NONE).await;
    let sale = |number| {
        let sale = AppendRequest::new("").append_lock(seat(number)).at(Mark::NONE);
        let sold = Query::new().lock(seat(number));
        ConditionalAppend::new(&client, P, sale, None, Some(&sold)).unwrap()
    };
    // The retry and the conflict are too far apart to share a search.
    let mut list = Vec::from_iter((100..300).map(|number| payment(&client, number)));
    (list[30], list[170], list[171]) = (payment(&client, 7), sale(0), sale(1));
    let mut outcomes = ConditionalAppend::run_together(list).await;
    let conflict = outcomes.remove(170);
    assert!(
        matches!(conflict, Err(OnceError::Append(AppendError::Conflict { id, exact: true, .. })) if id.0 == 20),
        "{conflict:?}"
    );
    let mut appended = Vec::from_iter(outcomes.into_iter().map(Result::unwrap));
    let retry = appended.remove(30);
    assert_eq!((retry.id.0, retry.is_repeated), (7, true));
    assert!(appended.iter().all(|one| !one.is_repeated) && appended.is_sorted_by_key(|one| one.id));
}

#[tokio::test(start_paused = true)]
async fn a_list_with_appends_to_two_logs_searches_both() {
    let clusters = [TestCluster::start(), TestCluster::start()];
    // The logs have the same length, so their lock windows begin at the same mark.
    let other = long_log_with(&clusters[0], Planted::NONE, 50..70).await;
    let paid = long_log(&clusters[1], Planted::NONE).await;
    let list = vec![payment(&other, 100), payment(&paid, 7)];
    let outcomes = ConditionalAppend::run_together(list).await;
    let repeated = outcomes.into_iter().map(|outcome| outcome.unwrap().is_repeated);
    assert_eq!(Vec::from_iter(repeated), [false, true]);
}
