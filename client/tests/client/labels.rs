//! Tests that no way to append lets a label replace the event or the condition.

use waltz_client::errors::{OutcomeError, SubmitError};
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, Mark, NoDatabase, PartitionId, Query, Transaction, TransactionId,
};

const P: PartitionId = PartitionId(0);

#[tokio::test(start_paused = true)]
async fn a_label_with_a_reserved_name_is_refused() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    for (name, field) in [("", "event"), ("\0unless", "condition")] {
        let expected = format!("the label name {name:?} is reserved for the transaction's {field}");
        // A valid label after the reserved one must not hide it.
        let request = AppendRequest::new("a").event("sold").label(name, "").label("shop", "web");
        let sold = Query::new().event("sold");
        for result in [
            client.append(P, request.clone()).await,
            client.append_when_ready(P, request.clone()).await.await,
            client.append_unless(P, request.clone(), &sold, Mark::NONE).await,
        ] {
            let error = result.expect_err("it is refused").to_string();
            assert!(error.contains(&expected), "{error}");
        }
        let submitted = client.submit_fn(P, move |mut builder| {
            builder.event("sold").label(name, "").label("shop", "web");
            async { Ok(builder.commit(())) }
        });
        match submitted.await {
            Err(OutcomeError::Failed(SubmitError::Context(error))) => {
                assert!(error.to_string().contains(&expected), "{error}");
            }
            other => panic!("the context has to fail: {other:?}"),
        }
        assert!(Transaction::new(P, TransactionId(0), request).is_err());
    }
    let first = client.append(P, AppendRequest::new("a").label("\0other", "")).await;
    assert_eq!(first, Ok(TransactionId(0)), "nothing was stored, and other names are accepted");
}
