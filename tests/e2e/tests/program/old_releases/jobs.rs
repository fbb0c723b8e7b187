//! Tests a worker with jobs in every state, and schedules.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_client::schedules::{ScheduleAction, ScheduleOptions};
use waltz_client::workers::{Bookkeeping, Timer, Unpark, Worker, WorkerOptions};
use waltz_client::{AppendRequest, PartitionId};

use super::application::charge_worker;
use super::sample::{OLDEST, client_of, data_of, finish_upgrade, for_each_sample, until};

/// Completes the next job, and returns its data and its id.
async fn complete(worker: &Worker) -> (String, String) {
    loop {
        let job = worker.next().await.unwrap();
        let (data, id) = (String::from_utf8(job.data().to_vec()).unwrap(), job.id());
        // A slow machine can lose its lease, and then gets the job again.
        if job.complete(Some(AppendRequest::new(data.clone()).event("charged"))).await.is_ok() {
            return (data, id);
        }
    }
}

#[test]
fn a_worker_runs_each_unfinished_job_once_and_no_finished_one() {
    for_each_sample(OLDEST, async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "jobs").await;
        let ids = sample.json("job-ids").remove(0);
        let worker = client.worker(charge_worker()).await.unwrap();

        let unfinished = ["interrupted", "overdue timer", "undelivered message", "waiting"];
        let mut jobs = BTreeMap::new();
        for _ in unfinished {
            jobs.extend([complete(&worker).await]);
        }
        assert_eq!(jobs.keys().collect::<Vec<_>>(), unfinished);
        assert_eq!(jobs["interrupted"], ids["interrupted"], "a job keeps its idempotency key");

        let status = client.worker_status("charge").await.unwrap();
        assert_eq!((status.backlog, status.parked, status.timers), (2, 1, 1));
        let parked = &status.parked_jobs[0];
        assert_eq!((parked.key.as_deref(), parked.attempts), (Some("bo"), 2));
        // From 0.2.0 on, the log has only Waltz's own words for an error.
        let error = match sample.release {
            [0, 1, _] => "the card is blocked",
            _ => "the handler has failed",
        };
        assert!(parked.error.starts_with(error), "{}", parked.error);
        assert_eq!(client.unpark("charge", None, Unpark::Retry).await.unwrap(), 1);
        let (data, id) = complete(&worker).await;
        assert_eq!((data.as_str(), Some(id.as_str())), ("parked", ids["parked"].as_str()));
        assert_eq!(complete(&worker).await.0, "behind parked");

        // The timer of the year 2900 is still pending, so this replaces it.
        let sooner = Timer::new("charge", "distant").after(Duration::ZERO, "replaced timer");
        client.append(PartitionId(0), sooner).await.unwrap();
        assert_eq!(complete(&worker).await.0, "replaced timer");
        let status = client.worker_status("charge").await.unwrap();
        assert_eq!((status.backlog, status.timers), (0, 0));
        worker.close().await;

        let finished = ["fired timer", "delivered message"];
        let named = [&finished[..], &unfinished, &["parked", "behind parked", "replaced timer"]];
        let mut expected: Vec<_> = named.concat().into_iter().map(str::to_owned).collect();
        expected.extend((0..40).map(|number| format!("order {number}")));
        let mut results =
            [0, 1].map(|partition| data_of(&node, "jobs", partition, "charged")).concat();
        expected.sort();
        results.sort();
        assert_eq!(results, expected);
    });
}

#[test]
fn a_worker_has_exact_keys_once_the_upgrade_from_0_1_5_is_finished() {
    for_each_sample([0, 1, 5], async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "jobs").await;
        let options = WorkerOptions::new("keyed").event("measured").key("k");
        let worker = client.worker(options).await.unwrap();
        let next_key = async || {
            let event = AppendRequest::new(r#"{"k": 7, "x": NaN}"#).event("measured");
            let id = client.append(PartitionId(0), event).await.unwrap();
            loop {
                let job = worker.next().await.unwrap();
                let key = job.key().filter(|_| job.transaction().id() == id).map(String::from);
                if let (Ok(()), Some(key)) = (job.complete(None).await, key) {
                    return key;
                }
            }
        };
        let newest_format = async || {
            let records = client.history(PartitionId(0), &Bookkeeping::query("keyed")).await;
            records.unwrap().transactions.iter().map(|it| it.loaded_bytes().unwrap()[0]).max()
        };
        if sample.release == [0, 1, 5] {
            assert_eq!(
                next_key().await,
                "",
                "a process of 0.1.5 would disagree with any other key"
            );
            assert!(newest_format().await < Some(3));
            finish_upgrade(&node);
            until(async || newest_format().await == Some(3)).await;
        }
        assert_eq!(next_key().await, "7");
    });
}

#[test]
fn a_schedule_makes_up_its_missed_runs_without_a_gap_or_a_repeat() {
    for_each_sample([0, 1, 3], async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "jobs").await;
        let runs = || data_of(&node, "jobs", 0, "tick");
        let before = runs().len();
        assert!(before > 0, "the release has run the schedule");
        let tick = client.schedule(ScheduleOptions::every("tick", Duration::from_secs(1)));
        let tick = tick.await.unwrap();
        until(async || runs().len() >= before + 2).await;
        tick.close().await;

        let parse = |run: &String| humantime::parse_rfc3339(&run.replace("+00:00", "Z")).unwrap();
        let deadlines: Vec<_> = runs().iter().map(parse).collect();
        for pair in deadlines.windows(2) {
            assert_eq!(pair[1], pair[0] + Duration::from_secs(1));
        }
    });
}

/// Version 0.1.4 read the zone `UTC+2` as two hours behind UTC. Its schedules keep that meaning until a deployment.
#[test]
fn a_stored_cron_expression_and_zone_keep_their_meaning() {
    for_each_sample([0, 1, 4], async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "jobs").await;
        let next = async || {
            let status = client.schedule_status("yearly").await.unwrap().remove(0);
            humantime::format_rfc3339_seconds(status.next.unwrap()).to_string()
        };
        let listed = sample.json("schedules");
        let then =
            listed.iter().find(|it| it["name"] == "yearly").unwrap()["next"].as_str().unwrap();
        assert_eq!(next().await, then);

        // Resuming computes a deadline from the stored definition. Only its year depends on today's date.
        for action in [ScheduleAction::Pause, ScheduleAction::Resume] {
            client.change_schedule("yearly", None, action).await.unwrap();
        }
        assert_eq!(next().await[4..], then[4..]);
    });
}
