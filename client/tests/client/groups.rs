//! Tests atomic groups: several transactions that are appended together or not at all.

use waltz_client::errors::AppendError;
use waltz_client::operator::OperatorRequest;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, FeedOptions, Mark, NoDatabase, PartitionId, PartitionLocalLock, Transaction,
    TransactionId,
};

const P: PartitionId = PartitionId(0);

fn group(members: u32, bytes: usize) -> AppendRequest {
    let member = |index| AppendRequest::new(vec![0; bytes]).header(index);
    (0..members).map(member).reduce(AppendRequest::followed_by).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_group_is_appended_whole_or_not_at_all() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let locked = AppendRequest::new("").write_lock(PartitionLocalLock::new("seat", 1));
    let request =
        locked.clone().at(Mark::NONE).followed_by(locked).followed_by(group(3, 5000)).retries(1);
    cluster.lose_appends(1);
    assert_eq!(client.append(P, request.clone()).await, Ok(TransactionId(4)));
    assert!(matches!(
        client.append(P, request).await,
        Err(AppendError::Conflict { id: TransactionId(1), .. })
    ));
    let too_large = client.append(P, group(3, 400_000)).await.unwrap_err();
    assert!(
        too_large.to_string().contains("bytes in an atomic group; the limit is 1048576"),
        "{too_large}"
    );
    assert_eq!(client.append(P, group(1, 0)).await, Ok(TransactionId(5)));

    let mut feed = client.feed_with(P, Mark::NONE, FeedOptions::new().credit_bytes(1));
    let mut batch = Vec::new();
    while batch.last().is_none_or(Transaction::group_continues) {
        batch.push(feed.next().await.unwrap().unwrap());
    }
    assert!(batch.iter().map(|one| one.header()).eq([0, 0, 0, 1, 2]));
    let ids = Some(TransactionId(0)..=TransactionId(4));
    assert!(batch.iter().all(|one| one.group() == ids && one.time() == batch[0].time()));
    assert_eq!(feed.next().await.unwrap().unwrap().group(), None);
}

#[tokio::test(start_paused = true)]
async fn a_trim_inside_a_group_is_refused() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    for _ in 0..3 {
        client.append(P, group(3, 0)).await.unwrap();
    }
    cluster.restart().await;
    let trim = |id| {
        client.operate(OperatorRequest::Trim { partition: P, start: TransactionId(id).mark() })
    };
    let refusal = trim(4).await.unwrap_err().to_string();
    assert!(refusal.contains("transactions 3 to 5 are an atomic group"), "{refusal}");
    assert!(client.fetch(P, TransactionId(0)).await.is_ok());
    trim(5).await.unwrap();
    assert!(client.fetch(P, TransactionId(5)).await.is_err());
}
