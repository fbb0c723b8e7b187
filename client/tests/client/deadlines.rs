//! Tests that deadlines fire while application code runs, and that a late decision is never appended.

use std::future::pending;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use waltz_client::errors::SubmitError;
use waltz_client::testing::TestCluster;
use waltz_client::{
    CallbackError, Client, ClientConfig, Mark, NoDatabase, Outcome, PartitionId, SubmitOptions,
    TransactionBuilder, TransactionContext, TransactionId,
};

use crate::gated::{Gated, Mode, P, SECOND};

/// A context whose execution awaits or blocks in a function, and that records its last callback.
struct Slow<F> {
    work: F,
    told: watch::Sender<&'static str>,
}

fn slow<F>(work: F) -> (Slow<F>, watch::Receiver<&'static str>) {
    let (told, listener) = watch::channel("nothing");
    (Slow { work, told }, listener)
}

impl<F, Fut> TransactionContext for Slow<F>
where
    F: FnMut() -> Fut + Send + 'static,
    Fut: Future<Output = ()> + Send,
{
    fn partition(&self, _: u32) -> PartitionId {
        P
    }

    async fn execute(&mut self, _: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        (self.work)().await;
        Ok(true)
    }

    fn on_application(&mut self) {
        self.told.send_replace("applied");
    }

    fn on_exception(&mut self, _: &SubmitError) {
        self.told.send_replace("failed");
    }
}

async fn mounted(cluster: &TestCluster, database: Gated) -> Client {
    let client = cluster.client(database).await;
    client.flush().await.expect("all partitions are mounted");
    client
}

async fn assert_log_is_empty(client: &Client) {
    client.flush().await.expect("all calls are decided");
    assert_eq!(client.end_of(P).await, Ok(Mark::NONE));
}

#[tokio::test(start_paused = true)]
async fn a_deadline_fires_while_the_context_awaits() {
    let cluster = TestCluster::with_partitions(4);
    let client = mounted(&cluster, Gated::new(Mode::Applies)).await;
    let (context, mut told) = slow(|| sleep(4 * SECOND));
    let began = Instant::now();
    let outcome = client.submit_with(context, SubmitOptions::default().timeout(SECOND)).await;
    assert!(matches!(outcome, Outcome::Failed(SubmitError::Deadline)), "{outcome:?}");
    assert!(began.elapsed() < 2 * SECOND, "{:?}", began.elapsed());
    assert_eq!(client.pending(), 0);

    told.changed().await.expect("the context is called back when it has returned");
    assert_eq!(*told.borrow(), "failed");
    assert_log_is_empty(&client).await;
}

#[tokio::test]
async fn a_context_that_blocks_the_runtime_beyond_its_deadline_is_not_appended() {
    let cluster = TestCluster::with_partitions(4);
    let client = mounted(&cluster, Gated::new(Mode::Applies)).await;
    let (context, _) = slow(|| async { std::thread::sleep(SECOND / 10) });
    let outcome = client.submit_with(context, SubmitOptions::default().timeout(SECOND / 20)).await;
    assert!(matches!(outcome, Outcome::Failed(SubmitError::Deadline)), "{outcome:?}");
    assert_log_is_empty(&client).await;
}

#[tokio::test(start_paused = true)]
async fn contexts_that_never_return_do_not_pile_up_without_bound() {
    let cluster = TestCluster::with_partitions(4);
    let config = ClientConfig { max_pending: 2, ..cluster.client_config() };
    let client = cluster.connect(config, NoDatabase::newest()).await.expect("it connects");
    client.flush().await.expect("all partitions are mounted");
    let submit = || client.submit_with(slow(pending).0, SubmitOptions::default().timeout(SECOND));
    for ends_on_time in [true, true, false, false] {
        assert_eq!(timeout(2 * SECOND, submit()).await.is_ok(), ends_on_time);
    }
    let outcome = submit().await;
    assert!(matches!(outcome, Outcome::Failed(SubmitError::TooManyPending(2))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_timeout_that_covers_apply_ends_a_commit_in_or_behind_a_batch_that_hangs() {
    let cluster = TestCluster::with_partitions(4);
    let database = Gated::new(Mode::Hangs);
    let client = mounted(&cluster, database.clone()).await;
    let options = SubmitOptions::default().timeout(SECOND);
    let mut listeners = Vec::new();
    for id in [0, 1].map(TransactionId) {
        let (context, told) = slow(|| async {});
        let submission = client.submit_with(context, options.timeout_covers_apply());
        let outcome = timeout(2 * SECOND, submission).await.expect("it ends at its deadline");
        assert!(matches!(outcome, Outcome::Committed(its) if its == id), "{outcome:?}");
        assert!(!client.is_applied(P, id));
        listeners.push(told);
    }
    let mut waiting = client.submit_with(slow(|| async {}).0, options);
    timeout(5 * SECOND, &mut waiting).await.expect_err("by default a commit waits for apply");

    database.set(Mode::Applies);
    assert!(matches!(waiting.await, Outcome::Committed(TransactionId(2))));
    assert!(listeners.iter().all(|told| *told.borrow() == "applied"));
    assert_eq!(client.pending(), 0);
}

#[tokio::test(start_paused = true)]
async fn closing_interrupts_a_context_and_a_batch_that_hang() {
    let cluster = TestCluster::with_partitions(4);
    let client = mounted(&cluster, Gated::new(Mode::Hangs)).await;
    let (context, told) = slow(pending);
    let hanging = client.submit(context);
    let committed = client.submit(slow(|| async {}).0);
    sleep(SECOND).await;
    timeout(15 * SECOND, client.close()).await.expect("closing has a bound");
    assert!(matches!(hanging.await, Outcome::Failed(SubmitError::Closed)));
    assert_eq!(*told.borrow(), "failed");
    assert!(matches!(committed.await, Outcome::Committed(_)));
}
