//! Tests that a W3C trace context travels with a transaction.

use waltz_client::testing::TestCluster;
use waltz_client::{NoDatabase, PartitionId, TraceContext};

const TRACE: &str = "5f1c0a7e9b3d4c21a8e6f0d2b4c69713";
const SPAN: &str = "7d2e91c4b0a35f68";

#[tokio::test(start_paused = true)]
async fn a_trace_context_is_carried_in_the_labels_that_other_languages_read() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let traceparent = format!("00-{TRACE}-{SPAN}-01");
    let trace = TraceContext::new(&traceparent, "shop=7").expect("it is valid");
    let given = trace.clone();
    let decided = client.submit_fn(PartitionId(0), move |mut builder| {
        builder.trace_context(&given);
        async { Ok(builder.commit(())) }
    });
    let id = decided.await.expect("it ends").id.expect("it is committed");
    let transaction = client.fetch(PartitionId(0), id).await.expect("it is there");
    let labels: Vec<_> = transaction.labels().collect();
    assert_eq!(labels, [("traceparent", &*traceparent), ("tracestate", "shop=7")]);
    assert_eq!(transaction.trace_context(), Some(trace));
}

#[test]
fn an_invalid_traceparent_is_no_trace_context() {
    assert!(TraceContext::new(&format!("01-{TRACE}-{SPAN}-01-newer"), "").is_some());
    for invalid in [
        String::new(),
        format!("00-{TRACE}-{SPAN}"),
        format!("00-{TRACE}-{SPAN}-01-more"),
        format!("ff-{TRACE}-{SPAN}-01"),
        format!("00-{}-{SPAN}-01", TRACE.to_uppercase()),
        format!("00-{SPAN}-{TRACE}-01"),
        format!("00-{:032}-{SPAN}-01", 0),
        format!("00-{TRACE}-{:016}-01", 0),
    ] {
        assert_eq!(TraceContext::new(&invalid, ""), None, "{invalid}");
    }
}
