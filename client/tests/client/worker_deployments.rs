//! Tests workers whose processes are replaced or broken, or that start while a partition is down.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use waltz_client::operator::NodeId;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::workers::{
    Bookkeeping, FinalFailure, JobError, JobFailures, JobState, Worker, WorkerError, WorkerOptions,
    WorkerStart,
};
use waltz_client::{AppendRequest, Client, NoDatabase, PartitionId};

use crate::workers::{P, SECOND, done, expect, expect_none, options, order, results, start};

/// Runs a handler in the background that always succeeds, or always fails with `error`.
async fn serve(client: &Client, options: WorkerOptions, error: Option<&'static str>) -> Worker {
    let worker = client.worker(options).await.unwrap();
    let running = worker.clone();
    tokio::spawn(async move {
        while let Some(job) = running.next().await {
            drop(match error {
                Some(error) => job.fail(error),
                None => job.complete(Some(done())),
            });
        }
    });
    worker
}

#[tokio::test(start_paused = true)]
async fn a_close_during_a_job_is_no_crash_even_if_the_process_is_then_killed() {
    let (_cluster, client, _) = start(options()).await;
    order(&client, "a", "long").await;
    for round in 0..6 {
        let worker = client.worker(options()).await.unwrap();
        let job = expect(&worker, "long").await;
        sleep(2 * SECOND).await;
        assert_eq!((job.attempt(), worker.problems().len()), (1, 0));
        if round < 3 {
            worker.stop();
            sleep(SECOND).await;
        } else {
            assert!(!worker.close_within(Duration::ZERO).await);
            assert_eq!(client.worker_status("w").await.unwrap().processes, 0);
        }
        drop(worker);
        sleep(SECOND).await;
        assert_eq!(job.complete(Some(done())).await, Err(JobError::Lost));
    }
}

async fn stop_all_nodes(cluster: &TestCluster) {
    for node in 1..=3 {
        cluster.stop_node(NodeId(node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_close_reports_whether_the_cluster_has_confirmed_all_results() {
    // The first timeout ends before the worker's lease, and the second after it.
    for limit in [SECOND, 3600 * SECOND] {
        for is_available in [true, false] {
            let (cluster, client, worker) = start(options()).await;
            order(&client, "a", "last").await;
            let job = expect(&worker, "last").await;
            if !is_available {
                stop_all_nodes(&cluster).await;
            }
            let completion = job.complete(Some(done()));
            assert_eq!(worker.close_within(limit).await, is_available, "within {limit:?}");
            assert_eq!(completion.await.is_ok(), is_available);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_close_ends_if_an_outage_leaves_a_final_decision_in_doubt() {
    let timeout = 20 * SECOND;
    let lease = 3 * SECOND;
    let (cluster, client, worker) = start(options().timeout(timeout).lease(lease)).await;
    order(&client, "a", "last").await;
    let job = expect(&worker, "last").await;
    job.finish_with(|builder| async {
        sleep(SECOND).await;
        Ok(builder.commit(()))
    });
    let completion = job.complete(None);
    let began = Instant::now();
    sleep(SECOND / 2).await;
    cluster.suspend_feeds();
    sleep(SECOND).await;
    stop_all_nodes(&cluster).await;
    assert!(!worker.close_within(3600 * SECOND).await);
    assert!(began.elapsed() < timeout + lease + SECOND, "{:?}", began.elapsed());
    assert_eq!(completion.await, Err(JobError::InDoubt));
}

#[tokio::test(start_paused = true)]
async fn restarts_of_a_node_that_hosts_a_worker_isolate_no_job() {
    let (_cluster, client, _) = start(options()).await;
    order(&client, "a", "long").await;
    for _ in 0..4 {
        let worker = client.worker(options().remote_handlers()).await.unwrap();
        let job = expect(&worker, "long").await;
        sleep(2 * SECOND).await;
        assert_eq!((job.attempt(), worker.problems().len()), (1, 0));
        drop(worker);
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn isolation_is_reported_and_other_jobs_move_to_another_process() {
    let reports = || {
        WorkerOptions::new("reports")
            .event("report")
            .start(WorkerStart::Beginning)
            .timeout(3600 * SECOND)
    };
    let (cluster, client, _) = start(reports()).await;
    client.append(P, AppendRequest::new("long").event("report")).await.unwrap();
    for _ in 0..2 {
        let crashing = cluster.client(NoDatabase::newest()).await;
        let worker = crashing.worker(reports()).await.unwrap();
        let _job = expect(&worker, "long").await;
        sleep(2 * SECOND).await;
        crashing.close().await;
        sleep(SECOND).await;
        let status = client.worker_status("reports").await.unwrap();
        assert_eq!((status.processes, status.running), (0, 0));
    }
    let blocked = serve(&client, options(), None).await;
    serve(&cluster.client(NoDatabase::newest()).await, options(), None).await;
    let worker = client.worker(reports()).await.unwrap();
    let isolated = expect(&worker, "long").await;
    for key in 0..40 {
        order(&client, &key.to_string(), "").await;
    }
    sleep(3 * SECOND).await;
    assert_eq!(results(&client).await, 40);
    assert!(client.health().workers["reports"].contains("isolation"));
    assert!(matches!(blocked.problems()[&P], WorkerError::Isolated { .. }));

    isolated.complete(None).await.unwrap();
    sleep(SECOND).await;
    assert!(client.health().is_healthy() && blocked.problems().is_empty());
    assert_eq!(client.worker_status("w").await.unwrap().processes, 2);
}

#[tokio::test(start_paused = true)]
async fn a_job_is_parked_only_if_another_process_fails_it_too() {
    for (attempts, other, parked) in [(2, None, 0), (10, None, 0), (4, Some("outage"), 100)] {
        let (_cluster, client, _) = start(options()).await;
        serve(&client, options().attempts(attempts), Some("wrong secret")).await;
        serve(&client, options().attempts(attempts), other).await;
        sleep(SECOND).await;
        for key in 0..100 {
            order(&client, &key.to_string(), "").await;
        }
        sleep(12 * SECOND).await;
        let status = client.worker_status("w").await.unwrap();
        assert_eq!((status.parked, results(&client).await), (parked, 100 - parked));
        assert!(status.parked_jobs.iter().all(|job| job.attempts == attempts));
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_roster_is_replaced_with_few_records_and_still_evicts_the_dead() {
    let (cluster, client, _) = start(options()).await;
    let mut workers = Vec::new();
    for _ in 0..20 {
        workers.push(serve(&client, options(), None).await);
    }
    sleep(SECOND).await;
    let before = client.end_of(P).await.unwrap().count();
    for worker in &mut workers {
        worker.close().await;
        *worker = serve(&client, options(), None).await;
        sleep(SECOND / 10).await;
    }
    let written = client.end_of(P).await.unwrap().count() - before;
    assert!(written < 250, "{written}");

    let crashing = cluster.client(NoDatabase::newest()).await;
    serve(&crashing, options(), None).await;
    sleep(SECOND).await;
    crashing.close().await;
    let orders =
        (0..200).map(|key| AppendRequest::new("").event("order").label("k", key.to_string()));
    client.append(P, orders.reduce(AppendRequest::followed_by).unwrap()).await.unwrap();
    sleep(5 * SECOND).await;
    assert_eq!(results(&client).await, 200);
}

#[tokio::test(start_paused = true)]
async fn many_idle_workers_stop_writing_and_still_react_at_once() {
    let config = TestClusterConfig { partitions: 1, ..Default::default() };
    let cluster = TestCluster::start_with(config).unwrap();
    let client = cluster.client(NoDatabase::newest()).await;
    for number in 0..70 {
        serve(&client, WorkerOptions::new(format!("idle-{number}")), None).await;
        sleep(SECOND / 10).await;
    }
    let worker = serve(&client, options(), None).await;
    // This traffic makes a checkpoint of every worker due.
    let traffic = (0..600).map(|_| AppendRequest::new("")).reduce(AppendRequest::followed_by);
    client.append(P, traffic.unwrap()).await.unwrap();
    let before = client.end_of(P).await.unwrap().count();
    sleep(62 * SECOND).await;
    assert_eq!(client.end_of(P).await.unwrap().count() - before, 2 * 71);

    for count in 1..=3 {
        sleep(SECOND / 4).await;
        order(&client, "a", "").await;
        sleep(SECOND / 20).await;
        assert_eq!(results(&client).await, count);
    }
    let began = Instant::now();
    worker.close().await;
    assert!(began.elapsed() < SECOND / 10);
}

/// Starts a cluster whose partitions have one replica each. Returns it with the only node that stores `partition`.
async fn unreplicated(partition: PartitionId) -> (TestCluster, Client, NodeId) {
    let config = TestClusterConfig { nodes: 3, replicas: 1, partitions: 3, ..Default::default() };
    let cluster = TestCluster::start_with(config).unwrap();
    let client = cluster.client(NoDatabase::newest()).await;
    client.flush().await.unwrap();
    let owner = client.cluster().await.unwrap().partitions[partition.0 as usize].owner;
    let served = client.status(owner).await.unwrap().partitions;
    let node = served.iter().find(|it| it.partition == partition).unwrap().replicas[0].node;
    (cluster, client, node)
}

async fn order_in(client: &Client, partition: PartitionId, data: &'static str) {
    client.append(partition, AppendRequest::new(data).event("order").retries(10)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_worker_starts_without_a_partition_that_is_down() {
    for (down, up) in [(P, PartitionId(1)), (PartitionId(1), P)] {
        let (cluster, client, node) = unreplicated(down).await;
        order_in(&client, down, "late").await;
        order_in(&client, up, "early").await;
        cluster.stop_node(node).await;
        let began = Instant::now();
        let worker = client.worker(options()).await.unwrap();
        expect(&worker, "early").await.complete(None).await.unwrap();
        assert!(began.elapsed() < 20 * SECOND && worker.problems().contains_key(&down));
        cluster.start_node(node);
        expect(&worker, "late").await;
        assert!(!worker.problems().contains_key(&down));
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_start_only_an_existing_worker_opens_while_a_partition_is_down() {
    let named = |name| WorkerOptions::new(name).event("order");
    let (cluster, client, node) = unreplicated(PartitionId(1)).await;
    client.worker(named("old")).await.unwrap().close().await;
    cluster.stop_node(node).await;
    client.worker(named("new")).await.unwrap_err();
    client.worker(named("old")).await.unwrap();
    cluster.start_node(node);
    client.end_of(PartitionId(1)).await.unwrap();
    assert!(matches!(client.worker_status("new").await, Err(WorkerError::NotFound(_))));
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_was_down_skips_no_event_since_the_workers_creation() {
    let down = PartitionId(1);
    let at_end = || options().start(WorkerStart::End);
    let (cluster, client, node) = unreplicated(down).await;
    order_in(&client, down, "before").await;
    cluster.advance_clock(10 * SECOND).await;
    cluster.stop_node(node).await;
    client.worker(at_end()).await.unwrap().close().await;
    cluster.start_node(node);
    order_in(&client, down, "after").await;
    cluster.advance_clock(10 * SECOND).await;
    expect(&client.worker(at_end()).await.unwrap(), "after").await;
}

#[tokio::test(start_paused = true)]
async fn a_changed_worker_needs_all_partitions_until_they_have_the_change() {
    let (cluster, client, node) = unreplicated(PartitionId(1)).await;
    client.worker(options()).await.unwrap().close().await;
    cluster.stop_node(node).await;
    for _ in 0..2 {
        client.worker(options().event("refund")).await.unwrap_err();
    }
    cluster.start_node(node);
    order_in(&client, PartitionId(1), "").await;
    let _confirming = client.worker(options().event("refund")).await.unwrap();
    sleep(2 * SECOND).await;
    cluster.stop_node(node).await;
    client.worker(options().event("refund")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_was_down_since_the_workers_creation_runs_no_past_event_of_a_change() {
    let refund = |data| AppendRequest::new(data).event("refund").retries(10);
    for down in [P, PartitionId(1)] {
        let (cluster, client, node) = unreplicated(down).await;
        client.append(down, refund("past")).await.unwrap();
        order_in(&client, down, "order").await;
        cluster.stop_node(node).await;
        client.worker(options()).await.unwrap().close().await;
        client.worker(options().event("refund")).await.unwrap_err();
        cluster.start_node(node);
        client.end_of(down).await.unwrap();
        let worker = client.worker(options().event("refund")).await.unwrap();
        client.append(down, refund("new")).await.unwrap();
        for data in ["order", "new"] {
            expect(&worker, data).await.complete(None).await.unwrap();
        }
        expect_none(&worker).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_has_its_own_processes_starts_with_the_current_definition() {
    let (cluster, client, _) = unreplicated(P).await;
    let own = PartitionId(1);
    let newer = || options().event("refund");
    client.append(own, AppendRequest::new("refund").event("refund")).await.unwrap();
    client.set_partitions([P].into_iter().collect()).await.unwrap();
    for release in [options(), newer()] {
        client.worker(release).await.unwrap().close().await;
    }
    let other = cluster.client(NoDatabase::newest()).await;
    other.set_partitions([own].into_iter().collect()).await.unwrap();
    expect(&other.worker(newer()).await.unwrap(), "refund").await;
}

#[tokio::test(start_paused = true)]
async fn a_final_failure_parks_its_job_and_is_decoded() {
    let (_cluster, client, worker) = start(options()).await;
    let id = order(&client, "a", "handler").await;
    order(&client, "b", "decision").await;
    expect(&worker, "handler").await.fail_with(FinalFailure::new("declined").into()).await.unwrap();
    let job = expect(&worker, "decision").await;
    job.finish_with(|_| async { Err(FinalFailure::new("expired").into()) });
    job.complete(None).await.unwrap_err();
    expect_none(&worker).await;
    assert_eq!(client.worker_status("w").await.unwrap().parked, 2);

    let records = client.history(P, &Bookkeeping::query("w")).await.unwrap().transactions;
    let entries = records.iter().flat_map(|it| Bookkeeping::decode(it).unwrap().unwrap().entries);
    let of_job: Vec<_> =
        entries.filter(|it| it.job() == Some(id)).map(|it| it.to_string()).collect();
    let parked = format!("job {id} is parked: the handler has failed finally; ");
    assert!(matches!(&of_job[..], [only] if only.starts_with(&parked)), "{of_job:?}");
}

#[tokio::test(start_paused = true)]
async fn a_test_can_expect_failures_with_or_without_their_retries() {
    let (_cluster, client, _) = start(options()).await;
    serve(&client, options().attempts(2), Some("outage")).await;
    order(&client, "a", "fails").await;
    order(&client, "a", "waits").await;
    for (failures, state, attempts) in
        [(JobFailures::Return, JobState::Retrying, 1), (JobFailures::Retry, JobState::Parked, 2)]
    {
        let failed = client.wait_for_jobs_with(60 * SECOND, failures).await.unwrap();
        let rows: Vec<_> =
            failed.iter().map(|it| (&*it.worker, it.job.state, it.job.attempts)).collect();
        assert_eq!(rows, [("w", state, attempts)]);
    }
}
