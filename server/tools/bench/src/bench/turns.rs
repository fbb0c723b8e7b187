//! `waltz bench append --archive` and `--against`: compares two clusters by alternating short turns of the same load.
//!
//! A shared machine's speed drifts by more than most changes affect it, and short turns spread that drift over both
//! sides. Each cluster is paused between its turns, so its deferred work cannot slow down the other.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::Signal;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_client::Client;

use super::append::WARM_UP;
use super::bystanders::{BystanderArgs, Bystanders};
use super::load::{self, Load, Tally};
use super::target::Target;
use super::{BenchArgs, archive};
use crate::measure::latency::Percentiles;
use crate::working_directory;

/// Well below a lease's time, so that nodes keep their partitions while they stand still.
const TURN: Duration = Duration::from_millis(400);
/// What the nodes keep beside an archive, in bytes. It is so much that neither cluster trims.
const KEEP: u64 = 50 << 30;

/// The difference between the two clusters.
#[derive(Debug)]
pub(super) struct Difference {
    /// The first one is of this program.
    pub(super) against: Option<PathBuf>,
    /// The second one writes an archive.
    pub(super) archive: bool,
    /// Where it does, if not beside its data.
    pub(super) store: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Report {
    bench: &'static str,
    payload_bytes: usize,
    in_flight: u32,
    turns: usize,
    baseline: Figures,
    measured: Figures,
    /// Of the appends that they committed.
    ratio: f64,
    /// Twice its standard error.
    ratio_margin: f64,
}

#[derive(Debug, Serialize)]
struct Figures {
    committed_per_second: f64,
    failed: u64,
    /// With those of the warm-up.
    archived: u64,
    latency: Percentiles,
    cpu_us_per_record: Option<f64>,
}

/// One of the two clusters, and what it did in its turns.
struct Contender {
    target: Target,
    clients: Vec<Client>,
    bystanders: Bystanders,
    cpu_before: Option<Duration>,
    tally: Tally,
    committed: Vec<f64>,
}

impl Contender {
    /// It stands still afterwards.
    async fn warm_up(
        target: Target,
        load: &Load,
        bystanders: BystanderArgs,
    ) -> anyhow::Result<Self> {
        let bystanders = Bystanders::start(bystanders, load, target.config()).await?;
        let clients = load.connect(&target.config()).await?;
        load.drive(&clients, load::timed(Duration::ZERO, WARM_UP)).await;
        target.signal(Signal::STOP)?;
        let cpu_before = target.cpu_time();
        Ok(Self {
            target,
            clients,
            bystanders,
            cpu_before,
            tally: Tally::default(),
            committed: Vec::new(),
        })
    }

    async fn take_turn(&mut self, load: &Load) -> anyhow::Result<()> {
        self.target.signal(Signal::CONT)?;
        let tally = load.drive(&self.clients, load::timed(Duration::ZERO, TURN)).await;
        self.target.signal(Signal::STOP)?;
        self.committed.push(tally.committed as f64);
        self.tally.add(tally);
        Ok(())
    }

    async fn end(self) -> anyhow::Result<Figures> {
        let Self { target, clients, bystanders, cpu_before, tally, committed } = self;
        let cost = target.cost(cpu_before, target.cpu_time(), tally.committed + tally.conflicts);
        target.signal(Signal::CONT)?;
        bystanders.finish().await?;
        let archived = archive::archived(&clients[0]).await?;
        for client in clients {
            client.close().await;
        }
        target.stop().await?;
        if let (0, Some(error)) = (tally.committed, &tally.first_error) {
            bail!("no append was committed: {error}");
        }
        let seconds = TURN.as_secs_f64() * committed.len() as f64;
        Ok(Figures {
            committed_per_second: tally.committed as f64 / seconds,
            failed: tally.failed,
            archived,
            latency: tally.latencies.percentiles(),
            cpu_us_per_record: cost.cpu_us_per_record,
        })
    }
}

pub(super) async fn run(
    args: &BenchArgs,
    load: &Load,
    bystanders: BystanderArgs,
    Difference { against, archive, store }: Difference,
) -> anyhow::Result<Exit> {
    let store =
        archive.then(|| working_directory(store.as_ref().or(args.data.as_ref()))).transpose();
    let store =
        store.context("could not create a directory for the archive; choose with --store")?;
    let settings = store.as_ref().map(|store| archive::settings(store.path(), KEEP));
    let first = Target::start_of(args, against, |_| Vec::new()).await?;
    let second = Target::start_with(args, |_| settings.unwrap_or_default()).await?;
    let mut first = Contender::warm_up(first, load, bystanders).await?;
    let mut second = Contender::warm_up(second, load, bystanders).await?;

    let turns = (args.duration.div_duration_f64(TURN).ceil() as usize).max(2);
    for _ in 0..turns {
        first.take_turn(load).await?;
        second.take_turn(load).await?;
    }
    let (ratio, ratio_margin) = ratio(&second.committed, &first.committed);
    let (baseline, measured) = tokio::try_join!(first.end(), second.end())?;
    let bench = "append by turns";
    let payload_bytes = args.payload;
    let in_flight = args.in_flight;
    let report =
        Report { bench, payload_bytes, in_flight, turns, baseline, measured, ratio, ratio_margin };
    if archive {
        print(args.json, "without", "archive", &report)
    } else {
        print(args.json, "other", "this", &report)
    }
}

/// The ratio of two sums, and twice its standard error by the pairs that they are made of.
fn ratio(measured: &[f64], baseline: &[f64]) -> (f64, f64) {
    let pairs = baseline.len() as f64;
    let whole = baseline.iter().sum::<f64>();
    let ratio = measured.iter().sum::<f64>() / whole;
    let errors = measured.iter().zip(baseline).map(|(one, other)| (one - ratio * other).powi(2));
    (ratio, 2.0 * (errors.sum::<f64>() * pairs / (pairs - 1.0)).sqrt() / whole)
}

fn print(
    json: bool,
    baseline_name: &str,
    measured_name: &str,
    report: &Report,
) -> anyhow::Result<Exit> {
    let Report { payload_bytes, in_flight, turns, baseline, measured, ratio, ratio_margin, .. } =
        report;
    let mut output = Output::new();
    if json {
        output.json(report)?;
    } else {
        output.line(format_args!(
            "append   {payload_bytes} B, in flight: {in_flight}, {turns} turns of {TURN:?} each"
        ))?;
        for (name, figures) in [(baseline_name, baseline), (measured_name, measured)] {
            let Figures { committed_per_second, failed, archived, latency, cpu_us_per_record } =
                figures;
            let cpu = cpu_us_per_record.map(|cpu| format!(", {cpu:.2} µs of CPU a record"));
            output.line(format_args!(
                "{name:8} {committed_per_second:.0} committed/s, {failed} failed, {archived} archived{}; {latency}",
                cpu.unwrap_or_default()
            ))?;
        }
        output.line(format_args!(
            "ratio    {ratio:.3} ± {ratio_margin:.3} as many appends, {:.2} times the p99",
            measured.latency.p99_ms / baseline.latency.p99_ms
        ))?;
    }
    output.flush()?;
    Ok(if baseline.failed + measured.failed == 0 { Exit::Success } else { Exit::Failure })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drift_that_both_share_leaves_no_margin() {
        assert_eq!(ratio(&[50.0, 150.0, 25.0], &[100.0, 300.0, 50.0]), (0.5, 0.0));
        assert_eq!(ratio(&[90.0, 110.0], &[100.0, 100.0]), (1.0, 0.2));
    }
}
