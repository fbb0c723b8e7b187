//! Two schedules in the rolling deployments.
//!
//! `steady` has the same deadlines in every release, first by a function and then by an interval, and must get exactly one
//! run for each. `changing` gets another definition in the last release, and an operator pauses and resumes it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use futures_util::future::join;
use jiff::Timestamp;
use madsim::time::sleep;
use serde_json::Value;
use tokio::sync::Semaphore;
use waltz_client::schedules::{ScheduleAction, ScheduleOptions, ScheduleStatus};
use waltz_client::workers::Timer;
use waltz_client::{AppendRequest, Client, PartitionId, PartitionLocalLock, Query};
use waltz_core::time::Random;

use super::ROUNDS;
use crate::jobs::PAUSE;

const STEADY: &str = "steady";
const CHANGING: &str = "changing";
const PARTITION: PartitionId = PartitionId(0);
/// The intervals, in microseconds.
const STEADY_STEP: u64 = 700_000;
const NEW_STEP: u64 = 1_000_000;
const EVERY_SECOND: &str = "* * * * * *";
const NEW_DEFINITION: &str = "* * * * * * in UTC";

fn micros(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

fn following(after: u64, step: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros((after / step + 1) * step)
}

fn options(name: &str, release: usize) -> ScheduleOptions {
    match (name, release) {
        (STEADY, 0 | 1) => {
            ScheduleOptions::function(name, |time| following(micros(time), STEADY_STEP))
        }
        (STEADY, _) => ScheduleOptions::every(name, Duration::from_micros(STEADY_STEP)),
        (_, 0 | 1) => ScheduleOptions::cron(name, "@yearly"),
        _ => ScheduleOptions::cron(name, EVERY_SECOND),
    }
}

fn timers(name: &str) -> Query {
    Query::new()
        .event("waltz-timer")
        .lock(PartitionLocalLock::keyed("waltz-timer", format!("{name}/next")))
}

/// Runs both schedules until the semaphore is closed.
pub(super) async fn serve(client: &Client, release: usize, signal: &Semaphore) {
    let serve_one = async |name| {
        let attempt = async || {
            let schedule = client.schedule(options(name, release)).await?;
            drop(signal.acquire().await);
            schedule.close().await;
            anyhow::Ok(())
        };
        while attempt().await.is_err() {
            sleep(PAUSE).await;
        }
    };
    join(serve_one(STEADY), serve_one(CHANGING)).await;
}

/// The result of a timer's job as 0.1.3 wrote it, without a state.
fn old_run(name: &str, due: u64, step: u64) -> AppendRequest {
    let time = Timestamp::from_microsecond(due.cast_signed()).expect("a deadline is a valid time");
    Timer::new(name, "next")
        .at(following(due, step), "")
        .followed_by(AppendRequest::new(time.to_string()).event(name))
}

/// Pauses and resumes `changing` for ever. The checks learn from the log what was committed.
pub(super) async fn operate(client: &Client, mut random: Random) {
    for action in [ScheduleAction::Pause, ScheduleAction::Resume].into_iter().cycle() {
        sleep(random.between(PAUSE, 12 * PAUSE)).await;
        let _ = client.change_schedule(CHANGING, None, action).await;
    }
}

async fn runs(client: &Client, name: &str) -> anyhow::Result<Vec<u64>> {
    let mut times = Vec::new();
    for run in client.history(PARTITION, &Query::new().event(name)).await?.transactions {
        let time = str::from_utf8(&run.bytes().await?)?
            .parse::<Timestamp>()?
            .as_microsecond()
            .cast_unsigned();
        ensure!(Some(time) <= run.time().map(micros), "run {} of {name} is early", run.id());
        ensure!(
            times.last() < Some(&time),
            "run {} of {name} repeats a time: {time} after {times:?}",
            run.id()
        );
        times.push(time);
    }
    Ok(times)
}

async fn wait_for_run(client: &Client, name: &str) -> anyhow::Result<()> {
    let before = runs(client, name).await?.len();
    for _ in 0..ROUNDS {
        sleep(2 * PAUSE).await;
        if runs(client, name).await?.len() > before {
            return Ok(());
        }
    }
    bail!("a schedule has stopped: {:?}", client.schedule_status(name).await)
}

async fn status(client: &Client) -> anyhow::Result<Option<ScheduleStatus>> {
    Ok(client.schedule_status(CHANGING).await?.pop())
}

async fn wait_for_new_definition(client: &Client) -> anyhow::Result<()> {
    for _ in 0..ROUNDS {
        if status(client).await?.is_some_and(|it| it.definition == NEW_DEFINITION) {
            return Ok(());
        }
        sleep(5 * PAUSE).await;
    }
    bail!("the definition of all live processes does not hold: {:?}", status(client).await)
}

/// Checks the schedules once all processes have the newest release. `choice` selects one further disturbance.
pub(super) async fn check(client: &Client, choice: u64) -> anyhow::Result<()> {
    wait_for_new_definition(client).await?;
    client.change_schedule(CHANGING, None, ScheduleAction::Resume).await?;
    let (steady, changing) =
        join(wait_for_run(client, STEADY), wait_for_run(client, CHANGING)).await;
    steady.and(changing)?;
    check_timers(client).await?;
    check_restart(client).await?;
    match choice % 3 {
        0 => check_rollback(client).await?,
        1 => check_pause(client).await?,
        _ => check_old_timer(client).await?,
    }
    let steady = runs(client, STEADY).await?;
    ensure!(
        steady.windows(2).all(|pair| pair[1] - pair[0] == STEADY_STEP),
        "a run is lost: {steady:?}"
    );
    let changing = runs(client, CHANGING).await?;
    ensure!(
        changing.iter().all(|time| time % NEW_STEP == 0),
        "a run fits no definition: {changing:?}"
    );
    Ok(())
}

/// The newest definition must never have waited for a deadline of the yearly one.
async fn check_timers(client: &Client) -> anyhow::Result<()> {
    for timer in client.history(PARTITION, &timers(CHANGING)).await?.transactions {
        let state: Value = serde_json::from_str(timer.label("schedule").unwrap_or("null"))?;
        let state = &state["v1"];
        if state["phase"] == "active"
            && state["definition"]["rule"]["cron"]["expression"] == EVERY_SECOND
        {
            let deadline: u64 = timer.label("at").context("no deadline")?.parse()?;
            let latest = micros(timer.time().context("no commit time")?) + 3600 * NEW_STEP;
            ensure!(deadline <= latest, "timer {} ignores its definition: {state}", timer.id());
        }
    }
    Ok(())
}

/// A canary records another definition and dies. The definition of the live processes must return.
async fn check_rollback(client: &Client) -> anyhow::Result<()> {
    client.declare_schedule(ScheduleOptions::cron(CHANGING, "@monthly")).await?;
    wait_for_new_definition(client).await?;
    wait_for_run(client, CHANGING).await
}

/// A process of the previous release restarts, and must not bring its definition back.
async fn check_restart(client: &Client) -> anyhow::Result<()> {
    let timers = client
        .history(
            PARTITION,
            &Query::new().lock(PartitionLocalLock::keyed("waltz-schedule", CHANGING)),
        )
        .await?;
    let first = timers
        .transactions
        .iter()
        .filter_map(|it| it.label("schedule"))
        .find(|state| state.contains("cron"));
    if first.is_some_and(|state| state.contains("@yearly")) {
        client.declare_schedule(options(CHANGING, 1)).await?;
        let status = status(client).await?.context("the schedule is gone")?;
        ensure!(
            status.definition == NEW_DEFINITION,
            "a restart has reverted the definition: {status:?}"
        );
    }
    Ok(())
}

/// The log has a run as 0.1.3 wrote it. Its timer has a deadline that is far too late, which must be corrected.
async fn check_old_timer(client: &Client) -> anyhow::Result<()> {
    client.change_schedule(CHANGING, None, ScheduleAction::Pause).await?;
    let due = micros(following(*runs(client, CHANGING).await?.last().context("no run")?, NEW_STEP));
    sleep(6 * PAUSE).await;
    client
        .append(PARTITION, old_run(CHANGING, due, 1_000_003 * NEW_STEP).retries(u32::MAX))
        .await?;
    wait_for_run(client, CHANGING).await
}

async fn check_pause(client: &Client) -> anyhow::Result<()> {
    client.change_schedule(CHANGING, None, ScheduleAction::Pause).await?;
    let before = runs(client, CHANGING).await?.len();
    sleep(6 * PAUSE).await;
    let resumed = client.clock().wall_time().0;
    client.change_schedule(CHANGING, None, ScheduleAction::Resume).await?;
    wait_for_run(client, CHANGING).await?;
    let first = runs(client, CHANGING).await?[before];
    ensure!(first > resumed, "the run at {first} is from a pause that ended at {resumed}");
    Ok(())
}
