//! Writes the log `jobs`: a worker with jobs in every state, and schedules.

use std::time::{Duration, SystemTime};

use serde_json::json;
use waltz_client::workers::{Timer, Worker, message};
use waltz_client::{AppendRequest, PartitionId};

use crate::application::charge_worker;
use crate::{FIRST, client_of, save, until_event};

fn order(data: &str, customer: &str) -> AppendRequest {
    AppendRequest::new(data.to_owned()).event("ordered").label("customer", customer)
}

async fn complete(worker: &Worker, count: usize) {
    for _ in 0..count {
        let job = worker.next().await.unwrap();
        let result = AppendRequest::new(job.data().to_vec()).event("charged");
        job.complete(Some(result)).await.unwrap();
    }
}

/// Returns while the job `interrupted` runs, and keeps that job until the process exits.
pub(crate) async fn run_worker() {
    let client = client_of("jobs").await;
    let append = async |request| client.append(FIRST, request).await.unwrap();
    // With `tiny`, these few jobs are enough for checkpoints that have a backlog, a failure and a timer.
    let worker = client.worker(charge_worker().tiny()).await.unwrap();

    append(order("parked", "bo")).await;
    append(order("behind parked", "bo")).await;
    worker.next().await.unwrap().fail("the card is blocked").await.unwrap();
    let job = worker.next().await.unwrap();
    let parked = job.id();
    job.fail("the card is blocked").await.unwrap();

    let year_2900 = SystemTime::UNIX_EPOCH + Duration::from_secs(29_348_006_400);
    append(Timer::new("charge", "distant").at(year_2900, "distant timer")).await;
    append(Timer::new("charge", "fired").after(Duration::ZERO, "fired timer")).await;
    append(message("charge", PartitionId(1), "ada", "delivered message")).await;
    complete(&worker, 2).await;
    for number in 0..40 {
        append(order(&format!("order {number}"), "ada")).await;
        complete(&worker, 1).await;
    }
    until_event(&client, "waltz-checkpoint", 2).await;

    append(order("interrupted", "cy")).await;
    let job = worker.next().await.unwrap();
    save("job-ids", &json!({ "parked": parked, "interrupted": job.id() }));
    // A worker records that a job is running only after a second.
    tokio::time::sleep(Duration::from_secs(2)).await;
    std::mem::forget((job, worker, client));
}

/// Appends jobs that no process runs.
pub(crate) async fn fall_behind() {
    let client = client_of("jobs").await;
    let append = async |request| client.append(FIRST, request).await.unwrap();
    let second = Duration::from_secs(1);
    append(order("waiting", "ada")).await;
    append(message("charge", PartitionId(1), "ada", "undelivered message")).await;
    append(Timer::new("charge", "overdue").after(second, "overdue timer")).await;
    let cancelled = Timer::new("charge", "cancelled");
    let set = append(cancelled.after(second, "cancelled timer")).await;
    append(cancelled.cancel().at(set.mark())).await;
    client.close().await;
}

/// Runs the schedule `tick`, which is due each second, and declares `yearly`.
#[cfg(feature = "since-0-1-4")]
pub(crate) async fn run_schedules() {
    use waltz_client::schedules::ScheduleOptions;

    let client = client_of("jobs").await;
    let yearly = ScheduleOptions::cron("yearly", "0 6 1 7 *").zone("UTC+2");
    client.schedule(yearly).await.unwrap().close().await;
    let tick = ScheduleOptions::every("tick", Duration::from_secs(1));
    let tick = client.schedule(tick).await.unwrap();
    until_event(&client, "tick", 2).await;
    tick.close().await;
    client.close().await;
}

/// Runs the schedule `tick`. In 0.1.3, only Python and Java have schedules. This makes the calls of `_recurring.py`.
#[cfg(all(feature = "since-0-1-3", not(feature = "since-0-1-4")))]
pub(crate) async fn run_schedules() {
    use waltz_client::workers::WorkerOptions;

    let client = client_of("jobs").await;
    let (timer, second) = (Timer::new("tick", "next"), Duration::from_secs(1));
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let mut due = SystemTime::UNIX_EPOCH + Duration::from_secs(now.as_secs() + 1);
    client.append(FIRST, timer.at(due, "")).await.unwrap();
    let worker = client.worker(WorkerOptions::new("tick")).await.unwrap();
    for _ in 0..2 {
        let deadline = humantime::format_rfc3339(due).to_string().replace('Z', "+00:00");
        due += second;
        let result = timer.at(due, "").followed_by(AppendRequest::new(deadline).event("tick"));
        worker.next().await.unwrap().complete(Some(result)).await.unwrap();
    }
    worker.close().await;
    client.close().await;
}
