//! Tests workers whose handlers hang, crash or conflict, and messages that can't be delivered.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use waltz_client::operator::OperatorRequest;
use waltz_client::workers::{JobError, JobState, Timer, Unpark, message};
use waltz_client::{AppendRequest, LockId, NoDatabase, PartitionId};

use crate::workers::{P, SECOND, done, expect, expect_none, options, order, results, start};

#[tokio::test(start_paused = true)]
async fn a_job_that_hangs_occupies_two_handlers_and_is_parked() {
    let (_cluster, client, worker) = start(options().timeout(SECOND).backoff(Duration::ZERO)).await;
    order(&client, "a", "hangs").await;
    let stuck = [expect(&worker, "hangs").await, expect(&worker, "hangs").await];
    expect_none(&worker).await;
    let parked = &client.worker_status("w").await.unwrap().parked_jobs[0];
    assert!(parked.attempts == 10 && parked.error.contains("still run"), "{parked:?}");
    assert_eq!((worker.stuck(), client.health().is_healthy()), (2, false));
    drop(stuck);
    sleep(SECOND).await;
    assert_eq!((worker.stuck(), client.health().is_healthy()), (0, true));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_kills_its_process_is_parked_and_no_other() {
    let (cluster, client, _) = start(options()).await;
    for key in 0..21 {
        order(&client, &key.to_string(), if key == 3 { "kills" } else { "" }).await;
    }
    let mut kills = 0;
    loop {
        let process = cluster.client(NoDatabase::newest()).await;
        let worker = process.worker(options().attempts(2)).await.unwrap();
        let run = worker.run(8, async |job| {
            sleep(SECOND / if job.data() == b"kills" { 100 } else { 10 }).await;
            if job.data() == b"kills" {
                process.clone().close().await;
            }
            Ok(Some(done()))
        });
        if timeout(60 * SECOND, run).await.is_err() {
            break;
        }
        kills += 1;
        assert!(kills <= 4);
    }
    let status = client.worker_status("w").await.unwrap();
    assert_eq!((kills, results(&client).await, status.backlog), (4, 20, 1));
    assert!(status.parked_jobs[0].error.contains("the process ended"), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_result_that_keeps_conflicting_backs_off_and_fails() {
    let (_cluster, client, worker) = start(options().attempts(2)).await;
    let lock = LockId::new("stock", 1);
    let began = Instant::now();
    let mut attempts = Vec::new();
    order(&client, "a", "a1").await;
    for _ in 0..32 {
        let job = expect(&worker, "a1").await;
        attempts.push(job.attempt());
        client.append(P, AppendRequest::new("").append_lock(lock)).await.unwrap();
        let ending = job.complete(Some(done().read_lock(lock))).await;
        assert!(matches!(ending, Err(JobError::Conflict(_))));
    }
    assert!(began.elapsed() > 2 * SECOND);
    assert_eq!(attempts, [[1; 16], [2; 16]].concat());
    expect_none(&worker).await;
    assert_eq!(client.worker_status("w").await.unwrap().parked, 1);
}

#[tokio::test(start_paused = true)]
async fn a_result_with_a_timer_that_can_never_fire_fails_its_attempt() {
    let (_cluster, client, worker) = start(options()).await;
    order(&client, "a", "a1").await;
    for timer in [Timer::new("w", "t").after(Duration::MAX, ""), done().event("waltz-timer")] {
        let ending = expect(&worker, "a1").await.complete(Some(timer)).await;
        assert!(matches!(ending, Err(JobError::Refused(_))), "{ending:?}");
    }
    assert_eq!(expect(&worker, "a1").await.attempt(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_message_that_is_too_large_is_parked_and_holds_up_only_its_key() {
    let (_cluster, client, worker) = start(options()).await;
    let to = PartitionId(1);
    let mut size = 1 << 20;
    let large = loop {
        match client.append(P, message("w", to, "a", vec![0; size])).await {
            Ok(id) => break id,
            Err(_) => size -= 10,
        }
    };
    for (key, data) in [("a", "a2"), ("b", "b1"), ("a", "a3")] {
        client.append(P, message("w", to, key, data)).await.unwrap();
    }
    expect(&worker, "b1").await.complete(None).await.unwrap();
    expect_none(&worker).await;
    let jobs = client.worker_jobs("w", None, 10).await.unwrap();
    let states: Vec<_> = jobs.iter().map(|job| job.state).collect();
    assert_eq!(
        (jobs[0].id, states),
        (large, vec![JobState::Parked, JobState::Waiting, JobState::Waiting])
    );
    client.unpark("w", Some((P, large)), Unpark::Discard).await.unwrap();
    client.append(P, message("w", to, "a", "a4")).await.unwrap();
    for data in ["a2", "a3", "a4"] {
        expect(&worker, data).await.complete(None).await.unwrap();
    }
    expect_none(&worker).await;
}

#[tokio::test(start_paused = true)]
async fn a_seal_is_not_taken_for_a_result_that_is_too_large() {
    let (_cluster, client, worker) = start(options().attempts(1)).await;
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    client.operate(OperatorRequest::Seal { sealed: true }).await.unwrap();
    while client.append(P, AppendRequest::new("")).await.is_ok() {}
    let completion = job.complete(Some(done()));
    sleep(SECOND).await;
    client.operate(OperatorRequest::Seal { sealed: false }).await.unwrap();
    completion.await.unwrap();
    assert_eq!(results(&client).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_message_to_a_missing_partition_is_parked_and_the_log_stays_idle() {
    let (cluster, client, first) = start(options()).await;
    let second = cluster.client(NoDatabase::newest()).await.worker(options()).await.unwrap();
    for worker in [first, second] {
        tokio::spawn(async move { worker.run(1, async |_| Ok(None)).await });
    }
    client.append(P, message("w", PartitionId(9), "a", "")).await.unwrap();
    sleep(5 * SECOND).await;
    let end = client.end_of(P).await;
    sleep(20 * SECOND).await;
    assert_eq!(client.end_of(P).await, end);
    assert!(
        client.worker_status("w").await.unwrap().parked_jobs[0].error.contains("no partition 9")
    );
    assert_eq!(client.unpark("w", None, Unpark::Discard).await, Ok(1));
    assert_eq!(client.worker_status("w").await.unwrap().backlog, 0);
}
