//! Tests workers whose state is in a format of an older release.

use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};

use super::WorkerOptions;
use super::store::Store;
use crate::connection::client::Client;
use crate::import::{ImportOptions, ImportRow};
use crate::testing::TestCluster;
use crate::values::envelope::STATE_CONSUMER;
use crate::workers::Worker;
use crate::{AppendRequest, NoDatabase};
use waltz_workers::queue::checkpoint::Checkpoint;
use waltz_workers::queue::definitions::Definitions;

const P: PartitionId = PartitionId(0);
/// How long a worker is watched for a job that it must not have.
const QUIET: Duration = Duration::from_secs(5);

fn options() -> WorkerOptions {
    WorkerOptions::new("charge").event("order")
}

/// Creates the worker as 0.1.2 wrote it.
async fn create_old_worker(client: &Client, options: WorkerOptions) {
    let store = Store::new(client, &options, P);
    let definitions =
        Definitions { original: options.definition.clone(), ..Definitions::default() };
    store.hold(STATE_CONSUMER, Mark::NONE).await.unwrap();
    let checkpoint = Checkpoint::empty(definitions, Mark::NONE, Mark::NONE);
    store.write_checkpoint(checkpoint, client.partitions()).await.unwrap();
}

/// Checks that these transactions are the next jobs, have these keys, and run one at a time.
async fn assert_runs_in_order(worker: &Worker, jobs: [(TransactionId, &str); 2]) {
    for (id, key) in jobs {
        let job = worker.next().await.unwrap();
        assert_eq!((job.transaction().id(), job.key().as_deref()), (id, Some(key)));
        assert!(tokio::time::timeout(QUIET, worker.next()).await.is_err());
        job.complete(None).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn opening_a_worker_upgrades_it_and_its_unfinished_jobs_keep_their_keys_and_order() {
    let cluster = TestCluster::start();
    let client = cluster.client(NoDatabase::newest()).await;
    let options = options().key("customer.id");
    create_old_worker(&client, options.clone()).await;
    let order = || AppendRequest::new(r#"{"customer": {"id": 7}}"#).event("order");
    let before = client.append(P, order()).await.unwrap();
    assert!(client.worker_status("charge").await.unwrap().needs_upgrade);

    let worker = client.worker(options).await.unwrap();
    assert!(!client.worker_status("charge").await.unwrap().needs_upgrade);
    let after = client.append(P, order()).await.unwrap();
    assert_runs_in_order(&worker, [(before, ""), (after, "7")]).await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_of_format_2_gets_exact_keys_and_its_unfinished_jobs_keep_theirs() {
    let cluster = TestCluster::start();
    let client = cluster.client(NoDatabase::newest()).await;
    let options = options().key("k");
    create_old_worker(&client, options.clone()).await;
    client.upgrade_worker("charge").await.unwrap();
    let order = || AppendRequest::new(r#"{"k": 7, "x": NaN}"#).event("order");
    let before = client.append(P, order()).await.unwrap();
    let worker = client.worker(options).await.unwrap();
    let after = client.append(P, order()).await.unwrap();
    assert_runs_in_order(&worker, [(before, ""), (after, "7")]).await;
}

#[tokio::test(start_paused = true)]
async fn rows_that_are_imported_while_a_worker_has_format_1_are_not_run() {
    let cluster = TestCluster::start();
    let client = cluster.client(NoDatabase::newest()).await;
    create_old_worker(&client, options()).await;
    let mut import = client.import(ImportOptions::new("orders")).await.unwrap();
    let row = ImportRow::new("1", P, AppendRequest::new("imported").event("order"));
    import.add([row]).await.unwrap();

    // Format 1 counts the row as a job, which the worker finishes without its handler.
    assert_eq!(client.worker_status("charge").await.unwrap().backlog, 1);
    client.append(P, AppendRequest::new("live").event("order")).await.unwrap();
    let worker = client.worker(options()).await.unwrap();
    let job = worker.next().await.unwrap();
    assert_eq!(job.data(), b"live");
    job.complete(None).await.unwrap();
    assert!(tokio::time::timeout(QUIET, worker.next()).await.is_err());
    assert_eq!(client.worker_status("charge").await.unwrap().backlog, 0);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_parked_in_format_1_stays_parked_after_the_upgrade() {
    let cluster = TestCluster::start();
    let client = cluster.client(NoDatabase::newest()).await;
    create_old_worker(&client, options()).await;
    let id = client.append(P, AppendRequest::new("live").event("order")).await.unwrap();
    client.park("charge", P, id).await.unwrap();

    let worker = client.worker(options()).await.unwrap();
    assert!(tokio::time::timeout(QUIET, worker.next()).await.is_err());
    assert_eq!(client.worker_status("charge").await.unwrap().parked, 1);
}
