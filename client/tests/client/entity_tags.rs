//! Tests that a tag alone is no change once a partition's layout record says so, and that earlier history keeps its meaning.

use waltz_client::errors::{AppendError, EntityError};
use waltz_client::legacy::Batch;
use waltz_client::testing::TestCluster;
use waltz_client::{AppendRequest, Client, LockId, LockKind, PartitionId, Query, partition_of};

use crate::combined::tag;
use crate::entity_support::{
    Accounts, P, balance, bare_lock, change, foreign_change, instance, start,
};

/// An event that only mentions an account, although its data could be a change.
fn tagged(key: &str) -> AppendRequest {
    let mention = tag(&format!("account={key}"));
    AppendRequest::new("500").event("audited").tag(LockKind::Append, &mention)
}

/// Checks the cached state, and the state that a new instance loads.
async fn assert_balance(cluster: &TestCluster, cached: &Accounts, key: &str, expected: i64) {
    assert_eq!(balance(cached, key).await, Ok(expected), "cached");
    let loaded = instance(cluster).await.entities(2);
    assert_eq!(balance(&loaded, key).await, Ok(expected), "loaded");
}

fn key_in(partition: PartitionId) -> String {
    let mut keys = (0..).map(|number: u32| number.to_string());
    keys.find(|key| partition_of(key, 2) == partition).unwrap()
}

/// The label `changes` of each layout record in a partition.
async fn layouts(client: &Client, partition: PartitionId) -> Vec<Option<String>> {
    let history = client.history(partition, &Query::new().event("waltz-layout")).await.unwrap();
    history.transactions.iter().map(|it| it.label("changes").map(str::to_owned)).collect()
}

#[tokio::test(start_paused = true)]
async fn in_each_partition_a_tag_is_a_change_only_before_the_first_decision() {
    let (cluster, client, _) = start().await;
    let accounts: Accounts = client.entities(2);
    let other: Accounts = instance(&cluster).await.entities(2);
    for partition in [P, PartitionId(1)] {
        let key = &key_in(partition);
        client.append(partition, tagged(key)).await.unwrap();
        client.append(partition, bare_lock(key, 20)).await.unwrap();
        assert_balance(&cluster, &other, key, 520).await;

        change(&accounts, key, 1).await.unwrap();
        client.append(partition, tagged(key)).await.unwrap();
        assert_balance(&cluster, &accounts, key, 521).await;
        // This instance was reading before the record was there.
        assert_eq!(balance(&other, key).await, Ok(521));
        change(&other, key, 1).await.unwrap();
        assert_eq!(layouts(&client, partition).await, [Some("declared".to_owned())]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_layout_record_of_0_1_5_keeps_tags_as_changes_until_the_next_decision() {
    let (cluster, client, _) = start().await;
    let layout = AppendRequest::new(Batch::new()).event("waltz-layout");
    let layout = layout.append_lock(LockId::keyed("waltz-layout", b"account"));
    client.append(P, layout.label("kind", "account").label("partitions", "2")).await.unwrap();
    let (accounts, key) = (client.entities(2), &key_in(P));
    client.append(P, tagged(key)).await.unwrap();
    assert_balance(&cluster, &accounts, key, 500).await;

    change(&accounts, key, 1).await.unwrap();
    client.append(P, tagged(key)).await.unwrap();
    assert_balance(&cluster, &accounts, key, 501).await;
    assert_eq!(layouts(&client, P).await, [None, Some("declared".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_has_to_say_that_it_is_a_change() {
    let (cluster, client, _) = start().await;
    let (accounts, key) = (client.entities(2), &key_in(P));
    change(&accounts, key, 1).await.unwrap();
    let mut expected = 1;
    for (request, amount) in [
        (foreign_change(key, 2), 2),
        (bare_lock(key, 4).event("account"), 4),
        (bare_lock(key, 8).label("waltz-changes", "account"), 8),
        (tagged(key).label("key.0", key).forwarded(), 500),
        (tagged(key).event("account"), 500),
        (tagged(key).event("account").label("key.0", "another").forwarded(), 0),
        (bare_lock(key, 16).label("waltz-changes", "none"), 0),
    ] {
        client.append(P, request).await.unwrap();
        expected += amount;
        assert_balance(&cluster, &accounts, key, expected).await;
    }

    let id = client.append(P, bare_lock(key, 32)).await.unwrap();
    let blocked = balance(&accounts, key).await.unwrap_err();
    assert!(matches!(blocked, EntityError::Unreadable { id: its, .. } if its == id), "{blocked}");
    assert!(blocked.to_string().contains("no label key."), "{blocked}");
    accounts.repair(key, id, vec![32], "it had no key").await.unwrap();
    assert_balance(&cluster, &accounts, key, expected + 32).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_key_7_conflicts_with_the_lock_of_the_number_7() {
    let (_cluster, client, accounts) = start().await;
    let before = client.end_of(P).await.unwrap();
    change(&accounts, "7", 1).await.unwrap();
    let stale = AppendRequest::new("").read_lock(LockId::new("account", 7)).at(before);
    assert!(matches!(client.append(P, stale).await, Err(AppendError::Conflict { .. })));
}
