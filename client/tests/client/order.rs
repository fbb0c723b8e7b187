//! Tests that plain appends, and contexts with an order key, are committed in the order of their calls.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, Client, Deciding, NoDatabase, PartitionId, SubmitOptions, TransactionId,
};

use crate::gated::{P, SECOND};

fn keyed(key: u64) -> SubmitOptions {
    SubmitOptions::default().order_key(key)
}

/// Submits a decision that takes some time, and then commits or declines.
fn submit(
    client: &Client,
    partition: PartitionId,
    options: SubmitOptions,
    (takes, commits): (Duration, bool),
) -> Deciding<()> {
    client.submit_fn_with(partition, options, move |builder| async move {
        sleep(takes).await;
        Ok(if commits { builder.commit(()) } else { builder.decline(()) })
    })
}

async fn id_of(deciding: Deciding<()>) -> Option<u64> {
    Some(deciding.await.ok()?.id?.0)
}

#[tokio::test(start_paused = true)]
async fn contexts_with_one_key_execute_concurrently_and_keep_their_order() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    client.flush().await.expect("all partitions are mounted");
    let began = Instant::now();
    let takes = |index: u32| SECOND * (index * 7 % 10) / 10;
    let all = (0..200).map(|index| submit(&client, P, keyed(1), (takes(index), true)));
    let ids = join_all(all.map(id_of)).await;
    assert_eq!(ids, (0..200).map(Some).collect::<Vec<_>>());
    assert!(began.elapsed() < 10 * SECOND, "one after the other they take 90 s");
}

#[tokio::test(start_paused = true)]
async fn a_slow_context_holds_up_only_its_own_key_and_partition() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let began = Instant::now();
    let quick = (Duration::ZERO, true);
    let slow = submit(&client, P, keyed(1), (60 * SECOND, true));
    let behind = submit(&client, P, keyed(1), quick);
    assert_eq!(id_of(submit(&client, P, keyed(2), quick)).await, Some(0));
    assert_eq!(id_of(submit(&client, P, SubmitOptions::default(), quick)).await, Some(1));
    assert_eq!(id_of(submit(&client, PartitionId(1), keyed(1), quick)).await, Some(0));
    assert!(began.elapsed() < 60 * SECOND);
    assert_eq!((id_of(slow).await, id_of(behind).await), (Some(2), Some(3)));
}

#[tokio::test(start_paused = true)]
async fn a_context_that_declines_times_out_or_is_withdrawn_lets_later_ones_pass() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    client.flush().await.expect("all partitions are mounted");
    let began = Instant::now();
    let quick = (Duration::ZERO, true);
    let slow = (60 * SECOND, true);
    let declined = submit(&client, P, keyed(1), (SECOND, false));
    let late = submit(&client, P, keyed(1).timeout(3 * SECOND), slow);
    let held_too_long = submit(&client, P, keyed(1).timeout(2 * SECOND), quick);
    let withdrawn = submit(&client, P, keyed(1), slow);
    let last = submit(&client, P, keyed(1), quick);
    assert_eq!(join_all([declined, late, held_too_long].map(id_of)).await, [None; 3]);
    drop(withdrawn);
    assert_eq!(id_of(last).await, Some(0));
    assert!(began.elapsed() < 4 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn resent_appends_keep_their_order() {
    for lost in 1..=5 {
        let cluster = TestCluster::with_partitions(4);
        let client = cluster.client(NoDatabase::newest()).await;
        client.flush().await.expect("all partitions are mounted");
        cluster.lose_appends(lost);
        let appends = (0..5).map(|_| client.append(P, AppendRequest::new("x").retries(3)));
        let ids: Vec<_> = (0..5).map(|id| Ok(TransactionId(id))).collect();
        assert_eq!(join_all(appends).await, ids, "{lost} were lost");
    }
}
