//! Tests deployments that change a worker, and what operators see of its jobs and do to them.

use tokio::time::{Instant, sleep};
use waltz_client::operator::{NodeId, OperatorRequest};
use waltz_client::workers::{
    Job, JobError, JobState, Timer, Unpark, WorkerError, WorkerOptions, message,
};
use waltz_client::{
    AppendRequest, Client, NoDatabase, PartitionId, PartitionLocalLock, Partitions,
};

use crate::workers::{P, SECOND, done, expect, expect_none, options, order, results, start};

async fn refund(client: &Client, data: &'static str) {
    client.append(P, AppendRequest::new(data).event("refund").label("k", data)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_added_event_makes_jobs_from_then_on_and_an_older_process_does_not_revert_it() {
    let (_cluster, client, old) = start(options()).await;
    order(&client, "a", "finished").await;
    refund(&client, "early").await;
    order(&client, "b", "unfinished").await;
    expect(&old, "finished").await.complete(None).await.unwrap();
    let id = expect(&old, "unfinished").await.id();
    old.close().await;
    let refusal = client.worker(options().event("refund")).await.unwrap_err().to_string();
    assert!(refusal.contains("set the worker's version to 1"), "{refusal}");
    assert_eq!(client.worker_status("w").await.unwrap().events, ["order"]);
    let newer = || options().event("refund").version(1);
    client.worker(newer()).await.unwrap().close().await;

    let old = client.worker(options()).await.unwrap();
    refund(&client, "late").await;
    sleep(2 * SECOND).await;
    let again = expect(&old, "unfinished").await;
    assert_eq!(again.id(), id);
    again.complete(None).await.unwrap();
    expect_none(&old).await;
    assert!(matches!(old.problems()[&P], WorkerError::Outdated { .. }));
    let new = client.worker(newer()).await.unwrap();
    let waiting = tokio::spawn(async move { old.next().await });
    expect(&new, "late").await.complete(None).await.unwrap();
    for key in 0..20 {
        order(&client, &key.to_string(), "").await;
        expect(&new, "").await.complete(None).await.unwrap();
    }
    assert!(!waiting.is_finished());
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_job_of_a_removed_event_is_parked() {
    let (_cluster, client, _) = start(options().event("refund")).await;
    refund(&client, "before").await;
    let worker = client.worker(options().version(1)).await.unwrap();
    refund(&client, "after").await;
    expect_none(&worker).await;
    let status = client.worker_status("w").await.unwrap();
    assert_eq!((status.backlog, status.version), (1, 1));
    assert!(status.parked_jobs[0].error.contains("no longer has the event"));
}

#[tokio::test(start_paused = true)]
async fn a_stopped_process_hands_over_the_slots_in_which_no_job_runs() {
    let (cluster, client, first) = start(options()).await;
    order(&client, "long", "long").await;
    let long = expect(&first, "long").await;
    first.stop();
    let second = cluster.client(NoDatabase::newest()).await.worker(options()).await.unwrap();
    let began = Instant::now();
    for key in 0..8 {
        order(&client, &key.to_string(), "").await;
        expect(&second, "").await.complete(None).await.unwrap();
    }
    assert!(began.elapsed() < SECOND);
    long.complete(Some(done())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn every_job_is_listed_and_can_be_parked_or_discarded() {
    use JobState::{Ready, Retrying, Running, Scheduled, Waiting};
    let (_cluster, client, worker) = start(options().backoff(100 * SECOND)).await;
    let running = order(&client, "a", "a1").await;
    order(&client, "a", "a2").await;
    let retrying = order(&client, "b", "b1").await;
    let timer = client.append(P, Timer::new("w", "t").after(900 * SECOND, "")).await.unwrap();
    let job = expect(&worker, "a1").await;
    expect(&worker, "b1").await.fail("declined").await.unwrap();
    let keyless = client.append(P, AppendRequest::new("").event("order")).await.unwrap();
    sleep(2 * SECOND).await;
    let jobs = client.worker_jobs("w", None, 10).await.unwrap();
    let rows: Vec<_> = jobs
        .iter()
        .map(|job| (job.state, job.key.as_deref().unwrap(), job.next.is_some()))
        .collect();
    let expected = [
        (Running, "a", false),
        (Retrying, "b", true),
        (Ready, "", false),
        (Waiting, "a", false),
        (Scheduled, "t", true),
    ];
    assert_eq!(rows, expected);
    assert_eq!((jobs[1].attempts, jobs[1].error.as_deref()), (1, Some("declined")));
    assert_eq!(client.worker_status("w").await.unwrap().without_key, 1);

    for id in [retrying, timer, keyless] {
        assert_eq!(client.unpark("w", Some((P, id)), Unpark::Discard).await, Ok(1));
    }
    // The job does not start a second time while its attempt runs.
    client.park("w", P, running).await.unwrap();
    client.unpark("w", None, Unpark::Retry).await.unwrap();
    expect_none(&worker).await;
    client.unpark("w", Some((P, running)), Unpark::Discard).await.unwrap();
    assert_eq!(job.complete(Some(done())).await, Err(JobError::Lost));
    expect(&worker, "a2").await.complete(None).await.unwrap();
    assert_eq!((client.worker_jobs("w", None, 10).await, results(&client).await), (Ok(vec![]), 0));
}

#[tokio::test(start_paused = true)]
async fn workers_are_listed_while_their_partition_changes_its_server() {
    let (cluster, client, _) = start(options()).await;
    client.append(P, Timer::new("later", "t").after(9000 * SECOND, "due")).await.unwrap();
    sleep(SECOND).await;
    cluster.set_latency(SECOND / 1000);
    for node in [1, 2, 3].map(NodeId) {
        let prefer = |preferred| OperatorRequest::Prefer { node, partitions: vec![P], preferred };
        client.operate(prefer(true)).await.unwrap();
        let began = Instant::now();
        while began.elapsed() < 2 * SECOND {
            assert_eq!(Vec::from_iter(client.workers().await.unwrap()), ["later", "w"]);
        }
        client.operate(prefer(false)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_the_metadata_does_not_make_workers_or_marks_look_empty() {
    let (cluster, writer, _) = start(options()).await;
    writer.append(P, Timer::new("later", "t").after(9000 * SECOND, "due")).await.unwrap();
    sleep(SECOND).await;
    for node in [1, 2, 3].map(NodeId) {
        cluster.stop_node(node).await;
    }
    cluster.start_node(NodeId(1));
    let config = cluster.client_config().partitions(Partitions::none());
    let client = cluster.connect(config, NoDatabase::newest()).await.unwrap();
    assert_eq!(client.cluster().await.unwrap().partitions, []);

    let results = tokio::join!(client.workers(), client.end_marks(), client.consumer_marks("a"));
    assert!(matches!(results, (Err(_), Err(_), Err(_))), "{results:?}");

    cluster.start_node(NodeId(2));
    cluster.start_node(NodeId(3));
    assert_eq!(client.worker_jobs("later", None, 10).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_timers_of_a_worker_that_never_started_are_retained_and_overdue() {
    let (cluster, client, _) = start(options()).await;
    client.append(P, Timer::new("later", "t").after(9000 * SECOND, "due")).await.unwrap();
    sleep(SECOND).await;
    assert!(client.workers().await.unwrap().contains("later"));
    assert_eq!(
        client.consumer_marks("worker-state.later").await.unwrap().partitions().collect::<Vec<_>>(),
        [P]
    );
    let status = client.worker_status("later").await.unwrap();
    assert_eq!((status.has_started, status.timers, status.backlog), (false, 1, 0));
    cluster.advance_clock(9001 * SECOND).await;
    let status = client.worker_status("later").await.unwrap();
    assert_eq!((status.timers, status.backlog, status.oldest.is_some()), (0, 1, true));
    expect(&client.worker(WorkerOptions::new("later")).await.unwrap(), "due").await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_is_removed_only_when_no_process_is_alive() {
    let (cluster, client, worker) = start(options()).await;
    let operator = cluster.client(NoDatabase::newest()).await;
    operator.set_partitions(Partitions::none()).await.unwrap();
    let refused = async || {
        assert!(matches!(operator.remove_worker("w").await, Err(WorkerError::Running(_))));
        assert_eq!(client.workers().await.unwrap().len(), 1);
    };
    // A process that asks for no jobs is in no roster.
    assert_eq!(client.worker_status("w").await.unwrap().processes, 0);
    refused().await;
    tokio::select! {
        _ = worker.next() => unreachable!("the log is idle"),
        () = async { sleep(SECOND).await; refused().await } => {}
    }

    // A killed process stays in the roster.
    drop(worker);
    assert_eq!(client.worker_status("w").await.unwrap().processes, 1);
    operator.remove_worker("w").await.unwrap();
    assert!(client.workers().await.unwrap().is_empty());

    client.worker(WorkerOptions::new("closed")).await.unwrap().close().await;
    client.remove_worker("closed").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_lost_its_state_or_has_never_started_can_start_after_its_removal() {
    let (_cluster, client, worker) = start(options()).await;
    worker.close().await;
    let start = order(&client, "a", "").await.mark();
    client.operate(OperatorRequest::trim_by_force(P, start)).await.unwrap();
    client.append(P, Timer::new("late", "t").after(SECOND, "")).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(client.worker_status("w").await, Err(WorkerError::StateTrimmed(P)));
    for (name, options) in [("w", options()), ("late", WorkerOptions::new("late"))] {
        client.remove_worker(name).await.unwrap();
        client.worker(options).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_an_unreadable_record_can_be_removed() {
    let (_cluster, client, worker) = start(options()).await;
    worker.close().await;
    let lock = PartitionLocalLock::keyed("waltz-worker", "w");
    client
        .append(P, AppendRequest::new("damaged").event("waltz-jobs").append_lock(lock))
        .await
        .unwrap();
    assert!(matches!(client.worker_status("w").await, Err(WorkerError::Unreadable { .. })));
    client.remove_worker("w").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn waiting_for_jobs_includes_the_jobs_that_they_cause_and_reports_a_failure() {
    let (cluster, client, worker) = start(options()).await;
    tokio::spawn(async move {
        let handler = async |job: &Job| {
            sleep(SECOND).await;
            match job.data() {
                b"first" => {
                    Ok(Some(done().followed_by(message("w", PartitionId(1), "k", "second"))))
                }
                b"second" => Ok(Some(message("w", P, "k", "third"))),
                b"third" => {
                    Ok(Some(done().followed_by(Timer::new("w", "k").after(600 * SECOND, ""))))
                }
                _ => Err("declined".into()),
            }
        };
        worker.run(1, handler).await;
    });
    order(&client, "a", "first").await;
    let late = client.wait_for_jobs(SECOND / 2).await.unwrap_err();
    assert_eq!(
        late.to_string().split(" of ").nth(1),
        Some("worker \"w\" is still ready after 500ms")
    );
    client.wait_for_jobs(60 * SECOND).await.unwrap();
    assert_eq!(results(&client).await, 2);

    cluster.advance_clock(600 * SECOND).await;
    let failed = client.wait_for_jobs(60 * SECOND).await.unwrap_err();
    assert!(failed.to_string().ends_with("has failed: declined"), "{failed}");
}
