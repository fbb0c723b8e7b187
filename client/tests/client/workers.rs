//! Tests workers, timers and messages on a test cluster.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep, timeout};
use waltz_client::errors::AppendError;
use waltz_client::operator::OperatorRequest;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::workers::{
    Job, JobError, Timer, Unpark, Worker, WorkerError, WorkerOptions, WorkerStart, message,
};
use waltz_client::{
    AppendRequest, Client, LockId, Mark, NoDatabase, PartitionId, Query, TransactionId,
};

pub(crate) const P: PartitionId = PartitionId(0);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn options() -> WorkerOptions {
    WorkerOptions::new("w").event("order").key("k").start(WorkerStart::Beginning)
}

pub(crate) async fn start(options: WorkerOptions) -> (TestCluster, Client, Worker) {
    let config = TestClusterConfig { nodes: 3, replicas: 3, partitions: 2, ..Default::default() };
    let cluster = TestCluster::start_with(config).unwrap();
    let client = cluster.client(NoDatabase::newest()).await;
    let worker = client.worker(options).await.unwrap();
    (cluster, client, worker)
}

pub(crate) async fn order(client: &Client, key: &str, data: &str) -> TransactionId {
    client
        .append(P, AppendRequest::new(data.to_owned()).event("order").label("k", key))
        .await
        .unwrap()
}

pub(crate) async fn expect(worker: &Worker, data: &str) -> Job {
    let job = timeout(60 * SECOND, worker.next()).await.expect(data).unwrap();
    assert_eq!(String::from_utf8_lossy(job.data()), data);
    job
}

pub(crate) async fn expect_none(worker: &Worker) {
    timeout(5 * SECOND, worker.next()).await.unwrap_err();
}

pub(crate) fn done() -> AppendRequest {
    AppendRequest::new("").event("done")
}

pub(crate) async fn results(client: &Client) -> usize {
    client.history(P, &Query::new().event("done")).await.unwrap().transactions.len()
}

#[tokio::test(start_paused = true)]
async fn a_parked_job_holds_up_only_its_key() {
    let (_cluster, client, worker) = start(options().attempts(2)).await;
    let id = order(&client, "a", "a1").await;
    order(&client, "a", "a2").await;
    let first = expect(&worker, "a1").await;
    let key = first.id();
    let failed_at = Instant::now();
    first.fail("é".repeat(1000)).await.unwrap();
    let second = expect(&worker, "a1").await;
    assert!(failed_at.elapsed() >= SECOND);
    assert_eq!((second.id(), second.attempt()), (key, 2));
    second.fail("declined").await.unwrap();
    order(&client, "b", "b1").await;
    expect(&worker, "b1").await.complete(None).await.unwrap();
    expect_none(&worker).await;
    let status = client.worker_status("w").await.unwrap();
    assert_eq!((status.backlog, status.parked, &*status.parked_jobs[0].error), (2, 1, "declined"));

    assert_eq!(client.unpark("w", None, Unpark::Retry).await, Ok(1));
    drop(expect(&worker, "a1").await);
    let too_large =
        expect(&worker, "a1").await.complete(Some(AppendRequest::new(vec![0; 2 << 20])));
    assert!(matches!(too_large.await, Err(JobError::Refused(_))));
    expect_none(&worker).await;
    assert_eq!(client.unpark("w", Some((P, id)), Unpark::Discard).await, Ok(1));
    assert!(matches!(
        client.unpark("w", Some((P, id)), Unpark::Discard).await,
        Err(WorkerError::NotFound(_))
    ));
    expect(&worker, "a2").await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_process_and_a_hung_handler_lose_their_job() {
    let (_cluster, client, worker) = start(options()).await;
    order(&client, "a", "a1").await;
    let of_dead = expect(&worker, "a1").await;
    let died_at = Instant::now();
    drop(worker);
    let worker = client.worker(options().timeout(SECOND)).await.unwrap();
    let hung = expect(&worker, "a1").await;
    assert!(died_at.elapsed() < 2 * SECOND);
    let last = expect(&worker, "a1").await;
    assert_eq!(of_dead.complete(Some(done())).await, Err(JobError::Lost));
    assert_eq!(hung.complete(Some(done())).await, Err(JobError::Lost));
    last.complete(Some(done())).await.unwrap();
    assert_eq!(results(&client).await, 1);
}

#[tokio::test(start_paused = true)]
async fn processes_share_a_partition_and_write_nothing_when_idle() {
    let (cluster, client, first) = start(options()).await;
    let other = cluster.client(NoDatabase::newest()).await;
    let second = other.worker(options()).await.unwrap();
    for worker in [first.clone(), second] {
        tokio::spawn(async move { worker.run(4, async |_| Ok(Some(done()))).await });
    }
    sleep(SECOND).await;
    for key in 0..100 {
        order(&client, &key.to_string(), "").await;
    }
    sleep(40 * SECOND).await;
    let all = client.history(P, &Query::new().event("done")).await.unwrap();
    let of_second = all.transactions.iter().filter(|one| one.req_id().client == other.id()).count();
    assert!(all.transactions.len() == 100 && (10..90).contains(&of_second), "{of_second}");
    sleep(40 * SECOND).await;
    assert_eq!(client.end_of(P).await, Ok(all.mark));
    assert_eq!(client.consumer_marks("worker.w").await.unwrap().mark(P), all.mark);
    assert!(client.consumer_marks("worker-state.w").await.unwrap().mark(P).count() > 200);
    first.close().await;
    assert_eq!(client.worker_status("w").await.unwrap().processes, 1);
}

#[tokio::test(start_paused = true)]
async fn a_conflict_runs_the_job_again() {
    let (_cluster, client, worker) = start(options().attempts(1)).await;
    let lock = LockId::new("stock", 1);
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    let rival = client.append(P, AppendRequest::new("").append_lock(lock)).await.unwrap();
    assert_eq!(job.complete(Some(done().read_lock(lock))).await, Err(JobError::Conflict(rival)));
    expect(&worker, "a1").await.complete(Some(done().read_lock(lock))).await.unwrap();
    assert_eq!(results(&client).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_lock_decides_between_cancelling_and_firing() {
    let (cluster, client, worker) = start(options()).await;
    let timers = ["a", "b", "c"].map(|key| Timer::new("w", key));
    for (timer, data) in timers.iter().zip(["a", "b", "c"]) {
        client.append(P, timer.after(9000 * SECOND, data)).await.unwrap();
    }
    client.append(P, timers[0].cancel()).await.unwrap();
    expect_none(&worker).await;
    cluster.advance_clock(9000 * SECOND).await;
    let b = expect(&worker, "b").await;
    let c = expect(&worker, "c").await;
    let before = client.append(P, timers[1].cancel()).await.unwrap().mark();
    assert_eq!(b.complete(Some(done())).await, Err(JobError::Lost));
    c.complete(Some(timers[2].at(SystemTime::UNIX_EPOCH, "again"))).await.unwrap();
    assert!(matches!(
        client.append(P, timers[2].cancel().at(before)).await,
        Err(AppendError::Conflict { .. })
    ));
    expect(&worker, "again").await;
}

#[tokio::test(start_paused = true)]
async fn messages_are_delivered_in_batches_and_in_order() {
    let (_cluster, client, worker) = start(options()).await;
    let messages = (0..50).map(|number| message("w", PartitionId(1), "a", number.to_string()));
    client.append(P, messages.reduce(AppendRequest::followed_by).unwrap()).await.unwrap();
    for number in 0..50 {
        let job = expect(&worker, &number.to_string()).await;
        let group = job.transaction().group().unwrap();
        assert_eq!((job.transaction().partition().0, group.end().0 - group.start().0), (1, 49));
        job.complete(None).await.unwrap();
    }
    client.append(P, message("w", PartitionId(9), "a", "")).await.unwrap();
    expect_none(&worker).await;
    assert_eq!(worker.problems()[&P], AppendError::NotMounted(PartitionId(9)).into());
    assert_eq!(client.worker_status("w").await.unwrap().backlog, 1);
}

#[tokio::test(start_paused = true)]
async fn a_worker_keeps_its_start_its_definition_and_its_progress() {
    let (cluster, client, worker) = start(options()).await;
    order(&client, "a", "old").await;
    let late = || WorkerOptions::new("late").event("order");
    client.worker(late().start(WorkerStart::End)).await.unwrap().close().await;
    cluster.advance_clock(9000 * SECOND).await;
    order(&client, "a", "new").await;
    expect(&client.worker(late()).await.unwrap(), "new").await;
    let timed = WorkerOptions::new("timed")
        .event("order")
        .start(WorkerStart::Time(SystemTime::now() + 4000 * SECOND));
    expect(&client.worker(timed).await.unwrap(), "new").await;
    for wrong in [
        late().key("k"),
        WorkerOptions::new("late").event("other"),
        WorkerOptions::new("a/b"),
        options().attempts(0),
    ] {
        assert!(matches!(client.worker(wrong).await, Err(WorkerError::Invalid(_))));
    }
    expect(&worker, "old").await.complete(None).await.unwrap();
    worker.close().await;
    let rebuilding = cluster.client(NoDatabase::after(Mark::NONE)).await;
    expect(&rebuilding.worker(options()).await.unwrap(), "new").await;
}

#[tokio::test(start_paused = true)]
async fn a_trim_of_its_state_is_an_error_and_no_new_start() {
    let (_cluster, client, worker) = start(options()).await;
    worker.close().await;
    let upto = order(&client, "a", "a1").await.mark();
    client.remove_consumer(P, "worker-state.w").await.unwrap();
    client.advance_consumer(P, "worker.w", upto).await.unwrap();
    client.operate(OperatorRequest::Trim { partition: P, start: upto }).await.unwrap();
    sleep(5 * SECOND).await;
    assert_eq!(client.worker(options()).await.unwrap_err(), WorkerError::StateTrimmed(P));
}

#[tokio::test(start_paused = true)]
async fn a_renamed_worker_needs_a_start_and_is_created_nowhere_without_one() {
    let named = |name| WorkerOptions::new(name).event("order");
    let (_cluster, client, worker) = start(named("old")).await;
    client.append(PartitionId(1), AppendRequest::new("paid").event("order")).await.unwrap();
    expect(&worker, "paid").await.complete(None).await.unwrap();
    worker.close().await;
    let ends = async || (client.end_of(P).await, client.end_of(PartitionId(1)).await);
    let before = ends().await;

    let refusal = client.worker(named("new")).await.unwrap_err();
    assert!(
        matches!(&refusal, WorkerError::Invalid(it) if it.contains("set `start`")),
        "{refusal}"
    );
    sleep(5 * SECOND).await;
    assert_eq!(ends().await, before);
    assert!(client.workers().await.unwrap().iter().eq(["old"]));

    client.worker(named("new").start(WorkerStart::End)).await.unwrap().close().await;
    for name in ["old", "new"] {
        expect_none(&client.worker(named(name)).await.unwrap()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_a_start_continues_in_a_partition_that_it_has_not_run_in() {
    let options = || WorkerOptions::new("w").event("order");
    let cluster = TestCluster::with_partitions(2);
    let client = cluster.client(NoDatabase::newest()).await;
    client.set_partitions([PartitionId(1)].into_iter().collect()).await.unwrap();
    client.worker(options()).await.unwrap().close().await;
    let other = cluster.client(NoDatabase::newest()).await;
    order(&other, "a", "a1").await;
    expect(&other.worker(options()).await.unwrap(), "a1").await;
}

#[tokio::test(start_paused = true)]
async fn a_job_has_its_exact_key_or_is_parked() {
    let (_cluster, client, worker) = start(WorkerOptions::new("w").event("order").key("k")).await;
    let orders = [
        r#"{"k": NaN}"#,
        r#"{"k": 12345678901234567890123}"#,
        r#"{"x": NaN, "s": "\ud83d", "k": 12345678901234567890123}"#,
    ];
    for data in orders {
        client.append(P, AppendRequest::new(data).event("order")).await.unwrap();
    }
    for data in &orders[1..] {
        let job = expect(&worker, data).await;
        assert_eq!(job.key().as_deref(), Some("12345678901234567890123"));
        expect_none(&worker).await;
        job.complete(None).await.unwrap();
    }
    let parked = client.worker_status("w").await.unwrap().parked_jobs;
    assert_eq!((parked.len(), &parked[0].key), (1, &None));
    assert!(parked[0].error.starts_with("its key can't be read"), "{parked:?}");
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_job_stays_out_of_the_log_and_reaches_admins() {
    const ERROR: &str = "no mailbox for ada@example.com";
    let (cluster, client, worker) = start(options().attempts(1).tiny()).await;
    order(&client, "ada", "mail").await;
    expect(&worker, "mail").await.fail(ERROR).await.unwrap();
    for _ in 0..40 {
        order(&client, "bo", "other").await;
        expect(&worker, "other").await.complete(None).await.unwrap();
    }
    let log = client.history(P, &Query::new()).await.unwrap().transactions;
    assert!(log.iter().filter(|it| it.event() == Some("waltz-checkpoint")).count() > 1);
    for record in log {
        assert!(!String::from_utf8_lossy(record.loaded_bytes().unwrap()).contains("ada@"));
    }

    // The process tells restarted nodes again, and they keep the text after it has gone.
    cluster.restart().await;
    sleep(90 * SECOND).await;
    worker.close().await;
    client.close().await;
    let admin = cluster.client(NoDatabase::newest()).await;
    assert_eq!(admin.worker_status("w").await.unwrap().parked_jobs[0].error, ERROR);
    cluster.restart().await;
    let error = admin.worker_status("w").await.unwrap().parked_jobs.remove(0).error;
    assert!(error.starts_with("the handler has failed; "), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_backlog_that_exceeds_the_window_is_finished_across_restarts() {
    let (_cluster, client, _) = start(options().tiny()).await;
    for number in 0..200 {
        order(&client, &(number % 50).to_string(), &number.to_string()).await;
    }
    for first in [0, 100] {
        let worker = client.worker(options().tiny()).await.unwrap();
        for number in first..first + 100 {
            expect(&worker, &number.to_string()).await.complete(Some(done())).await.unwrap();
        }
    }
    assert_eq!(results(&client).await, 200);
}

#[tokio::test(start_paused = true)]
async fn dropping_the_future_of_run_uses_up_no_attempt() {
    let (_cluster, client, worker) = start(options().attempts(1)).await;
    order(&client, "a", "a1").await;
    let started = tokio::sync::Notify::new();
    let handler = async |_: &Job| {
        started.notify_one();
        std::future::pending().await
    };
    tokio::select! {
        () = worker.run(4, handler) => panic!("the worker has closed"),
        () = started.notified() => {}
    }
    worker.close().await;
    let worker = client.worker(options().attempts(1)).await.unwrap();
    assert_eq!(expect(&worker, "a1").await.attempt(), 1);
}
