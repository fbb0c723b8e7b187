//! Measures how a cluster bears a lasting fault, and checks its alerts. Rates and times are only reported.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::load::{Load, Successes};
use crate::probes::check_victim_is_named;
use crate::prometheus::Prometheus;
use crate::until_within;

/// Rates are averages over a sliding window of this length.
const WINDOW: Duration = Duration::from_secs(5);
const SECOND: Duration = Duration::from_secs(1);
/// The lowest rate and the gaps are measured from this time after the fault has begun.
const RECOVERY: Duration = Duration::from_secs(10);
/// A partition is back once it keeps this share of its former rate.
const LEAST_RATE: f64 = 0.8;
/// How long an alert may take to fire, or to end.
pub(crate) const ALERT: Duration = Duration::from_secs(30);
/// A healed node must have its share after this time, which exceeds the longest probation.
const RETURN: Duration = Duration::from_secs(600);

pub(crate) const COLUMNS: &str = "fault, back after, lowest rate, longest pause, later moves, read gap, \
                                  timer gap, alert after, reason, share after";

/// A row under [`COLUMNS`], and the checks that have failed.
pub(crate) struct Outcome {
    pub(crate) row: [String; 10],
    pub(crate) misses: Vec<String>,
}

/// Keeps the fault in place for the time to recover and then for `hold`. Then heals it.
pub(crate) async fn measure(
    cluster: &Cluster,
    prometheus: &Prometheus,
    hold: Duration,
) -> anyhow::Result<Outcome> {
    let load = Load::start(&cluster.client).await?;
    sleep(3 * WINDOW).await;
    ensure!(cluster.victim_has_its_role().await?, "the coordinator moved before the fault");
    let fault = cluster.inject()?;
    let start = Instant::now();
    let recovered = start + RECOVERY;
    let end = start + RECOVERY + hold;
    let moves = async {
        sleep_until(recovered).await;
        let before = cluster.generations().await?;
        sleep_until(end).await;
        Ok(cluster.generations().await? - before)
    };
    let (moves, alerts) = tokio::try_join!(moves, watch_alerts(cluster, prometheus, end))?;
    let named = check_victim_is_named(cluster).await;
    let progress = match cluster.fault {
        // The cluster does not move partitions at the request of clients.
        Fault::ClientsDropped => Ok(()),
        _ => load.check_progress(recovered),
    };
    drop(fault);
    let healed = Instant::now();
    let returned = until_within(RETURN, async || cluster.check_healthy().await).await;
    let share_after = returned.is_ok().then(|| healed.elapsed());
    let resolved = until_within(2 * ALERT, async || {
        let alerts = prometheus.alerts(&cluster.name).await?;
        ensure!(alerts.is_empty(), "alerts fire after the fault has ended: {alerts:?}");
        Ok(())
    });
    let errors = [named, progress, returned, resolved.await].into_iter().filter_map(Result::err);
    let mut misses: Vec<_> = errors.map(|error| format!("{error:#}")).collect();

    let rates = relative_rates(&load, start, end);
    let back = rates.iter().rposition(|rate| *rate < LEAST_RATE).map_or(0, |last| last + 1);
    let lowest = rates[RECOVERY.as_secs() as usize..].iter().copied().fold(f64::MAX, f64::min);
    let [pause, read_gap, timer_gap] = [&load.appends, &load.reads, &load.timers]
        .map(|partitions| partitions.iter().map(|one| one.longest_gap(recovered, end)).max());
    let alert_after = alerts.firing_since.map(|since| since - start);
    if alert_after.is_none() {
        misses.push("the alert did not fire, or did not keep firing".to_owned());
    }
    misses.extend(alerts.false_alarms);
    let row = [
        cluster.name.clone(),
        seconds((back < rates.len()).then(|| SECOND * back as u32)),
        format!("{lowest:.2}"),
        seconds(pause),
        moves.to_string(),
        seconds(read_gap),
        seconds(timer_gap),
        seconds(alert_after),
        Vec::from_iter(alerts.reasons).join(","),
        seconds(share_after),
    ];
    Ok(Outcome { row, misses })
}

/// For the window that begins in each second of the fault, the slowest partition's share of its former append rate.
fn relative_rates(load: &Load, start: Instant, end: Instant) -> Vec<f64> {
    let slowest = |from| {
        let relative = |appends: &Successes| {
            appends.rate(from, from + WINDOW) / appends.rate(start - 2 * WINDOW, start)
        };
        load.appends.iter().map(relative).fold(f64::MAX, f64::min)
    };
    let windows = (0..).map(|second| start + SECOND * second);
    windows.take_while(|from| *from + WINDOW <= end).map(slowest).collect()
}

#[derive(Default)]
struct Alerts {
    /// Since when the victim has been named without a break.
    firing_since: Option<Instant>,
    reasons: BTreeSet<String>,
    false_alarms: BTreeSet<String>,
}

async fn watch_alerts(
    cluster: &Cluster,
    prometheus: &Prometheus,
    end: Instant,
) -> anyhow::Result<Alerts> {
    let mut seen = Alerts::default();
    while Instant::now() < end {
        let before = seen.firing_since.take();
        for alert in prometheus.alerts(&cluster.name).await? {
            if alert.node == cluster.victim.to_string() {
                seen.firing_since = before.or(Some(Instant::now()));
                seen.reasons.insert(alert.reason);
            } else {
                seen.false_alarms.insert(format!("a healthy node was named: {alert:?}"));
            }
        }
        sleep(SECOND).await;
    }
    Ok(seen)
}

fn seconds(time: Option<Duration>) -> String {
    time.map_or("never".to_owned(), |time| format!("{:.1} s", time.as_secs_f64()))
}
