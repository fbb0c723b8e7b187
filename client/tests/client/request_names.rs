//! Tests named requests whose mark the log or the client has not reached.

use waltz_client::classify::{Classify, ErrorKind};
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, AppendedOnce, Client, LockId, Mark, NoDatabase, OnceError, RequestName,
    TransactionId,
};

use crate::gated::P;

async fn pay(client: &Client, at: Mark, since: u64) -> Result<AppendedOnce, OnceError> {
    let name = RequestName::new("payment-17").since(TransactionId(since).mark());
    let request = AppendRequest::new("25").write_lock(LockId(7)).at(at);
    client.append_once(P, request, name, None).await
}

#[tokio::test(start_paused = true)]
async fn a_request_is_refused_until_the_log_reaches_its_mark_and_then_commits_once() {
    let cluster = TestCluster::start();
    let client = cluster.client(NoDatabase::newest()).await;
    let grow = async || client.append(P, AppendRequest::new("other")).await.expect("it commits");
    let first = grow().await.mark();
    let refused = pay(&client, first, 1).await.expect_err("the log ends at 0");
    assert_eq!(refused.kind(), ErrorKind::OtherLog, "{refused}");

    assert_eq!(grow().await, TransactionId(1));
    let id = TransactionId(2);
    assert_eq!(pay(&client, first, 1).await, Ok(AppendedOnce { id, is_repeated: false }));
    assert_eq!(pay(&client, id.mark(), 1).await, Ok(AppendedOnce { id, is_repeated: true }));
}
