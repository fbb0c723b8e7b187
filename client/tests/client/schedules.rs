//! Tests schedules: their calendars, deployments that change them, and operators' actions.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use jiff::Timestamp;
use tokio::time::sleep;
use waltz_client::errors::AppendError;
use waltz_client::operator::OperatorRequest;
use waltz_client::schedules::{ScheduleAction, ScheduleOptions, ScheduleState, ScheduleStatus};
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::workers::{Timer, Unpark, WorkerError, WorkerOptions, WorkerStart};
use waltz_client::{
    AppendRequest, Client, Mark, NoDatabase, PartitionId, PartitionLocalLock, Query,
};

use crate::workers::{P, SECOND};

const HOUR: Duration = Duration::from_secs(3600);
const NEW_YEAR: &str = "2100-01-01T00:00:00Z";

fn time(text: &str) -> SystemTime {
    UNIX_EPOCH + text.parse::<Timestamp>().unwrap().as_duration().unsigned_abs()
}

fn hour(number: u32) -> SystemTime {
    time(NEW_YEAR) + number * HOUR
}

fn every(hours: u32) -> ScheduleOptions {
    ScheduleOptions::every("s", hours * HOUR)
}

fn function(hours: u32) -> ScheduleOptions {
    let step = (hours * HOUR).as_secs();
    ScheduleOptions::function("s", move |time| {
        UNIX_EPOCH
            + Duration::from_secs(
                (time.duration_since(UNIX_EPOCH).unwrap().as_secs() / step + 1) * step,
            )
    })
}

/// A log whose clock begins ten minutes after [`NEW_YEAR`].
struct Log {
    cluster: TestCluster,
    client: Client,
}

impl Log {
    async fn new(partitions: u32) -> Self {
        let cluster =
            TestCluster::start_with(TestClusterConfig { partitions, ..Default::default() })
                .unwrap();
        cluster.advance_clock(hour(0).duration_since(SystemTime::now()).unwrap() + HOUR / 6).await;
        Self { client: cluster.client(NoDatabase::newest()).await, cluster }
    }

    async fn pass(&self, hours: u32) {
        sleep(SECOND).await;
        self.cluster.advance_clock(hours * HOUR).await;
        sleep(15 * SECOND).await;
    }

    /// The hour of each run.
    async fn runs(&self) -> Vec<u64> {
        let runs = self.client.history(P, &Query::new().event("s")).await.unwrap().transactions;
        let times =
            runs.iter().map(|run| time(str::from_utf8(run.loaded_bytes().unwrap()).unwrap()));
        times.map(|time| time.duration_since(hour(0)).unwrap().as_secs() / 3600).collect()
    }

    async fn status(&self) -> ScheduleStatus {
        self.client.schedules().await.unwrap().remove(0)
    }

    async fn act(&self, action: ScheduleAction) {
        self.client.change_schedule("s", None, action).await.unwrap();
    }

    /// Appends what version 0.1.3 does for the run of hour 0.
    async fn old_chain(&self, next: u32) {
        self.client.worker(WorkerOptions::new("s")).await.unwrap().close().await;
        let run = AppendRequest::new("2100-01-01T00:00:00+00:00").event("s");
        self.client
            .append(P, Timer::new("s", "next").at(hour(next), "").followed_by(run))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_time_of_day_occurs_once_when_summer_time_begins_or_ends() {
    for (expression, times) in [
        ("30 2 * * *", ["03-27T02:30+01", "03-28T03:00+02", "03-29T02:30+02"]),
        ("30 2 * * *", ["10-30T02:30+02", "10-31T02:30+02", "11-01T02:30+01"]),
        ("30 2 * * *", ["10-31T02:10+01", "11-01T02:30+01", "11-02T02:30+01"]),
        ("30 2,14 * * *", ["10-31T02:29:59.5+02", "10-31T02:30+02", "10-31T14:30+01"]),
        ("30 * * * *", ["10-31T02:30+02", "10-31T02:30+01", "10-31T03:30+01"]),
    ] {
        let options = ScheduleOptions::cron("s", expression).zone("Europe/Berlin");
        for pair in times.map(|text| time(&format!("2027-{text}"))).windows(2) {
            assert_eq!(options.next_after(pair[0]).await, Ok(pair[1]), "{times:?}");
        }
    }
}

#[tokio::test]
async fn an_offset_after_utc_has_its_usual_sign() {
    for (zones, expected) in [
        (
            &["UTC+2", "UTC+02:00", "GMT+2", "utc+2", "UT+2", "+02:00", "Etc/GMT-2", "EET-2"][..],
            "04:00",
        ),
        (&["UTC-3:30", "GMT-03:30:00"], "09:30"),
        (&["UTC", "UTC+0", "GMT-0"], "06:00"),
    ] {
        for zone in zones {
            let options = ScheduleOptions::cron("s", "0 6 * * *").zone(*zone);
            let expected = time(&format!("2100-01-01T{expected}Z"));
            assert_eq!(options.next_after(hour(0)).await, Ok(expected), "{zone}");
        }
    }
    for zone in ["UTC+", "UTC+0020", "UTC+5.5", "UTC+26", "UTC+2:60"] {
        let options = ScheduleOptions::cron("s", "0 6 * * *").zone(zone);
        assert!(options.next_after(hour(0)).await.is_err(), "{zone}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_corrected_zone_is_a_new_definition_and_the_stored_one_keeps_its_meaning() {
    let log = Log::new(1).await;
    let definition = r#"{"rule":{"cron":{"expression":"0 6 * * *","zone":"UTC+2","dialect":"unix"}},"skips_missed":false}"#;
    let state = format!(
        r#"{{"v1":{{"definition":{definition},"time_format":"zulu","phase":"active","after":4102444800000000,"author":0,"deployed":[],"owed":[],"challenge":null}}}}"#
    );
    log.client.worker(WorkerOptions::new("s")).await.unwrap().close().await;
    let timer = Timer::new("s", "next").at(hour(8), "").label("schedule", state);
    let timer = timer.append_lock(PartitionLocalLock::keyed("waltz-schedule", "s"));
    log.client.append(P, timer).await.unwrap();
    log.pass(40).await;
    let options = ScheduleOptions::cron("s", "0 6 * * *").zone("UTC+2");
    let _schedule = log.client.schedule(options).await.unwrap();
    log.pass(24).await;
    assert_eq!(log.runs().await, [8, 24 + 8, 48 + 4]);
    assert_eq!(log.status().await.definition, "0 6 * * * in +02:00");
}

#[tokio::test(start_paused = true)]
async fn invalid_options_append_nothing() {
    let log = Log::new(1).await;
    for (options, expected) in [
        (every(0), "positive"),
        (every(u32::MAX), "1,000 years"),
        (every(1).zone("UTC"), "only a cron"),
        (ScheduleOptions::cron("s", "61 * * * *"), "invalid"),
        (ScheduleOptions::cron("s", "é"), "invalid"),
        (ScheduleOptions::cron("s", "@daily").zone("Berlin"), "unknown"),
        (ScheduleOptions::cron("waltz-jobs", "@daily"), "can't begin"),
        (ScheduleOptions::function("s", |time| time), "later"),
    ] {
        let error = log.client.schedule(options).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(log.client.end_of(P).await.unwrap(), Mark::NONE);
}

#[tokio::test(start_paused = true)]
async fn only_a_client_that_mounts_its_partition_creates_a_schedule() {
    let log = Log::new(2).await;
    let other = log.cluster.client(NoDatabase::newest()).await;
    other.set_partitions([PartitionId(1)].into_iter().collect()).await.unwrap();
    for _new_then_removed in 0..2 {
        let end = log.client.end_of(P).await.unwrap();
        assert_eq!(other.schedule(every(1)).await.err(), Some(AppendError::NotMounted(P).into()));
        assert_eq!(log.client.end_of(P).await.unwrap(), end);
        log.client.schedule(every(1)).await.unwrap().close().await;
        other.schedule(every(1)).await.unwrap().close().await;
        log.client.remove_schedule("s").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_is_declared_again_soon_after_its_removal_holds_retention() {
    let log = Log::new(1).await;
    log.client.schedule(every(1)).await.unwrap().close().await;
    log.client.remove_schedule("s").await.unwrap();
    log.client.schedule(every(1)).await.unwrap().close().await;
    let holds = log.client.consumer_marks("worker-state.s").await.unwrap();
    assert_eq!(Vec::from_iter(holds.partitions()), [P]);
}

#[tokio::test(start_paused = true)]
async fn a_new_definition_holds_beside_the_old_one_until_it_is_rolled_back() {
    for (old, new) in [
        (every(24), every(1)),
        (function(24), function(1)),
        (every(24), function(1)),
        (function(24), every(1)),
    ] {
        let log = Log::new(1).await;
        let _old = log.client.schedule(old).await.unwrap();
        log.pass(3).await;
        let new = log.client.schedule(new).await.unwrap();
        log.pass(5).await;
        assert_eq!(log.runs().await, [4, 5, 6, 7, 8]);
        drop(new);
        sleep(60 * SECOND).await;
        log.pass(17).await;
        assert_eq!(log.runs().await, [4, 5, 6, 7, 8, 24]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_old_process_reverts_a_definition_only_if_it_is_alone() {
    let log = Log::new(1).await;
    log.client.schedule(every(24)).await.unwrap().close().await;
    let new = log.client.schedule(every(1)).await.unwrap();
    sleep(SECOND).await;
    let old = log.client.schedule(every(24)).await.unwrap();
    assert_eq!(log.status().await.next, Some(hour(1)));
    let before = log.client.end_of(P).await.unwrap().count();
    sleep(100 * SECOND).await;
    assert!(log.client.end_of(P).await.unwrap().count() - before < 20);
    assert_eq!(log.status().await.definition, "every 1h");
    tokio::join!(old.close(), new.close());
    let _old = log.client.schedule(every(24)).await.unwrap();
    assert_eq!(log.status().await.next, Some(hour(24)));
}

#[tokio::test(start_paused = true)]
async fn missed_runs_follow_the_definition_of_their_time() {
    for (old, new, expected) in [
        (every(4), every(1), &[4, 8, 11][..]),
        (every(3), every(24), &[3, 6, 9]),
        (function(8), function(1), &[8, 11]),
        (function(3), every(3), &[3, 6, 9]),
        (every(1), every(1).make_up(false), &[1, 11]),
    ] {
        let log = Log::new(1).await;
        log.client.schedule(old).await.unwrap().close().await;
        log.pass(10).await;
        assert_eq!(log.status().await.state, ScheduleState::Due);
        let _new = log.client.schedule(new).await.unwrap();
        log.pass(1).await;
        assert_eq!(log.runs().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_does_not_postpone_a_function_with_jitter_or_a_clock() {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let jitter = |_| {
        ScheduleOptions::function("s", |time| {
            time + HOUR + CALLS.fetch_add(1, Ordering::Relaxed) * SECOND
        })
    };
    let clock = |now| ScheduleOptions::function("s", move |time| time.max(hour(now)) + HOUR);
    for options in [jitter, clock] {
        let log = Log::new(1).await;
        let _first = log.client.schedule(options(1)).await.unwrap();
        let next = log.status().await.next;
        let _second = log.client.schedule(options(2)).await.unwrap();
        sleep(10 * SECOND).await;
        assert_eq!(log.status().await.next, next);
    }
}

#[tokio::test(start_paused = true)]
async fn a_chain_of_version_0_1_3_is_continued_or_changed() {
    for (next, expected) in [(1, &[0, 1, 2, 3, 4][..]), (2, &[0, 2, 4]), (8760, &[0, 4])] {
        let log = Log::new(1).await;
        log.old_chain(next).await;
        log.pass(3).await;
        assert_eq!(log.status().await.definition, "not recorded");
        let _new = log.client.schedule(every(1)).await.unwrap();
        log.pass(1).await;
        assert_eq!(log.runs().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_timer_from_a_fast_clock_loses_no_runs() {
    let log = Log::new(1).await;
    log.cluster.advance_clock(48 * 60 * SECOND).await;
    log.client.worker(WorkerOptions::new("s")).await.unwrap().close().await;
    log.client.append(P, Timer::new("s", "next").at(hour(2), "")).await.unwrap();
    log.pass(4).await;
    let _new = log.client.schedule(every(1)).await.unwrap();
    log.pass(0).await;
    assert_eq!(log.runs().await, [2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_pause_outlasts_a_deployment_and_is_not_made_up() {
    for options in [every, function] {
        let log = Log::new(1).await;
        let old = log.client.schedule(options(2)).await.unwrap();
        log.act(ScheduleAction::Pause).await;
        old.close().await;
        let _new = log.client.schedule(options(1)).await.unwrap();
        let paused = log.client.end_of(P).await.unwrap();
        log.pass(3).await;
        let timer = log.client.worker_jobs("s", None, 1).await.unwrap().remove(0);
        assert!(!paused.includes(timer.id), "an old timer would hold back retention");
        log.act(ScheduleAction::Trigger).await;
        log.pass(3).await;
        assert_eq!(log.status().await.state, ScheduleState::Paused);
        log.act(ScheduleAction::Resume).await;
        log.pass(2).await;
        assert_eq!(log.runs().await, [3, 7, 8]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_discarded_timer_pauses_a_schedule_and_a_new_timer_resumes_it() {
    let log = Log::new(1).await;
    let _schedule = log.client.schedule(every(1)).await.unwrap();
    let timer = log.client.worker_jobs("s", None, 1).await.unwrap().remove(0);
    log.client.unpark("s", Some((P, timer.id)), Unpark::Discard).await.unwrap();
    log.pass(3).await;
    assert_eq!(log.status().await.state, ScheduleState::Paused);
    log.client.append(P, Timer::new("s", "next").after(Duration::ZERO, "")).await.unwrap();
    log.pass(1).await;
    assert_eq!(log.runs().await, [3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_removed_schedule_retains_nothing_and_begins_anew() {
    for is_trimmed in [false, true] {
        let log @ Log { client, .. } = &Log::new(2).await;
        let schedule = client.schedule(every(1)).await.unwrap();
        assert!(matches!(client.remove_schedule("s").await, Err(WorkerError::Running(_))));
        assert_eq!(log.status().await.state, ScheduleState::Active);
        let start = client.end_of(P).await.unwrap();
        schedule.close().await;
        log.pass(3).await;
        client.remove_schedule("s").await.unwrap();
        assert!(client.workers().await.unwrap().is_empty());
        let resumed = client.change_schedule("s", None, ScheduleAction::Resume).await;
        assert!(matches!(resumed, Err(WorkerError::NotFound(_))));
        if is_trimmed {
            client.operate(OperatorRequest::Trim { partition: P, start }).await.unwrap();
        }
        log.pass(3).await;
        let _schedule = client.schedule(every(1)).await.unwrap();
        assert_eq!(log.status().await.next, Some(hour(7)));
        log.pass(1).await;
        assert_eq!(log.status().await.next, Some(hour(8)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_is_removed_as_a_worker_makes_nothing_up() {
    let log @ Log { client, .. } = &Log::new(2).await;
    let schedule = client.schedule(every(1)).await.unwrap();
    assert!(matches!(client.remove_worker("s").await, Err(WorkerError::Running(_))));
    schedule.close().await;
    client.remove_worker("s").await.unwrap();
    assert!(client.workers().await.unwrap().is_empty());
    log.pass(6).await;
    let _schedule = client.schedule(every(1)).await.unwrap();
    log.pass(1).await;
    assert_eq!(log.runs().await, [7]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_starts_at_the_end_gets_the_next_run() -> Result<(), WorkerError> {
    let log @ Log { client, .. } = &Log::new(1).await;
    let _earlier = client.schedule(ScheduleOptions::cron("nightly", "@daily")).await?;
    log.pass(30 * 24).await;

    let fee = WorkerOptions::new("fee").event("nightly").start(WorkerStart::End);
    let fee = client.worker(fee).await?;
    let nightly = ScheduleOptions::cron("nightly", "30 2 * * *").zone("Europe/Berlin");
    let nightly = client.schedule(nightly).await?; // It runs until it is closed or dropped.

    log.pass(2).await;
    assert_eq!(client.worker_status("fee").await?.backlog, 1);
    assert_eq!(fee.next().await.unwrap().data(), b"2100-01-31T01:30:00Z");
    nightly.close().await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn two_hundred_schedules_run_with_their_handlers() {
    let is_long = std::env::var("WALTZ_TEST_LONG").is_ok_and(|value| value == "1");
    let Log { client, cluster } = &Log::new(if is_long { 4 } else { 1 }).await;
    let started = join_all((0..200).map(async |number| {
        let name = format!("schedule-{number}");
        let worker = client
            .worker(WorkerOptions::new(format!("handler-{number}")).event(&name))
            .await
            .unwrap();
        (client.schedule(ScheduleOptions::every(name, HOUR)).await.unwrap(), worker)
    }))
    .await;
    cluster.advance_clock(HOUR).await;
    join_all(started.iter().map(async |(_, worker)| {
        crate::workers::expect(worker, "2100-01-01T01:00:00Z").await.complete(None).await.unwrap();
    }))
    .await;
    let listed = client.schedules().await.unwrap();
    assert_eq!(listed.iter().filter(|status| status.next == Some(hour(2))).count(), 200);
}

/// Each line is a state that users' logs may have. Add lines, and never change one.
#[tokio::test(start_paused = true)]
async fn stored_states_keep_their_format() {
    for state in include_str!("schedules.jsonl").lines() {
        let log = Log::new(1).await;
        let timer = Timer::new("s", "next").at(hour(1), "").label("schedule", state);
        log.client
            .append(P, timer.append_lock(PartitionLocalLock::keyed("waltz-schedule", "s")))
            .await
            .unwrap();
        log.client.declare_schedule(every(1)).await.unwrap();
        let timers = log.client.history(P, &Query::new().event("waltz-timer")).await.unwrap();
        let written = timers.transactions[1].label("schedule").unwrap();
        assert!(
            written.starts_with(r#"{"v1":{"definition":{"rule":{"every":3600000000},"#),
            "{written}"
        );
        assert!(
            written.contains(r#""deployed":[2827015218]"#),
            "the fingerprint has changed: {written}"
        );
    }
}
