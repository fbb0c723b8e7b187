//! Tests that contexts and jobs run again after a `StaleSnapshot`, and that checks can replace a context's outcome.

use std::future::ready;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Mutex;

use tokio::time::{Instant, timeout};
use waltz_client::errors::StaleSnapshot;
use waltz_client::testing::TestCluster;
use waltz_client::{CallbackError, Mark, NoDatabase, SubmitOptions, TransactionBuilder};

use crate::workers::{P, SECOND, done, options, order, results, start};

const CAUSE: &str = "the table accounts was rewritten";

fn stale<T>() -> Result<T, CallbackError> {
    Err(StaleSnapshot::new(CAUSE).into())
}

#[test]
fn the_builder_keeps_its_auto_traits() {
    fn has_them<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
    has_them::<TransactionBuilder>();
}

#[tokio::test(start_paused = true)]
async fn a_failed_check_discards_a_transaction_a_refusal_and_an_error() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let mut execution = 0;
    let decided = client.submit_fn(P, move |mut builder| {
        execution += 1;
        builder.check_afterwards(move |_| {
            Box::pin(ready(if execution < 4 { stale() } else { Ok(()) }))
        });
        builder.check_afterwards(move |error| {
            assert_eq!(error.is_some(), execution == 3);
            Box::pin(ready(Ok(())))
        });
        ready(match execution {
            2 => Ok(builder.decline(execution)),
            3 => Err("there is no such account".into()),
            _ => Ok(builder.commit(execution)),
        })
    });
    assert_eq!(decided.await.unwrap().value, 4);
    assert_eq!(client.end_of(P).await.map(Mark::count), Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_context_that_stays_stale_fails_with_the_cause_at_its_limit() {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    client.flush().await.unwrap();
    let plain = SubmitOptions::default();
    for (options, seconds) in [(plain.retries(3), 0), (plain.timeout(2 * SECOND), 2), (plain, 30)] {
        let began = Instant::now();
        let decided = client.submit_fn_with::<(), _, _>(P, options, |_| ready(stale()));
        let error = decided.await.unwrap_err().to_string();
        assert!(error.contains(CAUSE), "{error}");
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn stale_snapshots_of_a_job_count_like_conflicts() {
    let (_cluster, client, worker) = start(options().attempts(1)).await;
    order(&client, "a", "recovers").await;
    order(&client, "b", "stays stale").await;
    let failures = Mutex::new(0..3);
    let running = worker.run(1, async |job| match job.data() {
        b"recovers" if failures.lock().unwrap().next().is_none() => Ok(Some(done())),
        _ => stale(),
    });
    timeout(10 * SECOND, running).await.unwrap_err();
    assert_eq!(results(&client).await, 1);
    let parked = client.worker_status("w").await.unwrap().parked_jobs;
    assert!(matches!(&parked[..], [job] if job.error.contains(CAUSE)), "{parked:?}");
}
