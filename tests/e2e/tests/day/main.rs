//! Tests random admin operations on real processes (a "day of operations").
//!
//! The cluster starts with one node. The test performs the procedures of `docs/operations.md` in a seeded order, while
//! one service per log submits transactions. After each step the cluster must be healthy and every service must commit, and
//! an application with entities, a worker, a vault and a Kafka group must have lost nothing (`application/`).
//! At the end, every acknowledged transaction is read back by log name, and the nodes must store no more than they
//! need.
//!
//! `cargo test` runs 20 s of it. An hour: `cargo test -p waltz-e2e-tests --test day -- --duration 1h --seed 7`

mod application;
mod checks;
mod database;
#[path = "../shared/first_release.rs"]
mod first_release;
#[path = "../shared/keys.rs"]
mod keys;
mod service;
mod site;
#[path = "../shared/small_disk.rs"]
mod small_disk;
mod steps;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use application::Application;
use clap::Parser;
use service::Service;
use site::Site;
use steps::Step;
use tokio::task::LocalSet;
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::text::duration::parse_duration;
use waltz_core::time::Random;

/// How long anything may take to come about.
const TIMEOUT: Duration = Duration::from_secs(90);
/// How often the operator looks whether it has.
const LOOK_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, Parser)]
struct Arguments {
    /// No step begins after this time.
    #[arg(long, default_value = "20s", value_parser = parse_duration)]
    duration: Duration,
    /// What the steps follow from. With an even one, the cluster begins with data of 0.1.0 (01b2313). With 0,
    /// 1, 4, 5 and so on, its nodes write the archive by themselves.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// These steps in this order, in place of random ones.
    #[arg(long, value_delimiter = ',')]
    steps: Vec<Step>,
    /// How many logs the step `churn` makes and deletes.
    #[arg(long, default_value_t = 20)]
    churn: u32,
    /// Only if this test's name contains this text, as with other tests.
    filter: Option<String>,
}

/// A cluster, and all that its operator knows of it.
struct Day {
    site: Site,
    /// The service of each log, by the name that the log has now.
    services: BTreeMap<String, Service>,
    application: Application,
    random: Random,
    /// How many names were made up.
    names: u32,
    /// How often the cluster metadata was lost.
    losses: u32,
    churn: u32,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    if arguments.filter.as_deref().is_some_and(|filter| !"day".contains(filter)) {
        return Ok(());
    }
    let directory = tempfile::Builder::new().prefix("waltz-day").tempdir()?;
    let lived = LocalSet::new().run_until(live(directory.path(), &arguments)).await;
    let seed = arguments.seed;
    lived.with_context(|| format!("seed {seed}; the logs are in {}", directory.keep().display()))
}

async fn live(directory: &Path, arguments: &Arguments) -> anyhow::Result<()> {
    let began = Instant::now();
    let is_old = arguments.seed.is_multiple_of(2);
    let archives = arguments.seed % 4 < 2;
    let site = Site::found(directory, is_old, archives).await?;
    let services = BTreeMap::new();
    let random = Random::new(arguments.seed);
    let application = Application::create(&site).await?;
    let mut day =
        Day { site, services, application, random, names: 0, losses: 0, churn: arguments.churn };
    day.until_whole().await?;
    day.application.start(&day.site, false).await?;
    day.serve(DEFAULT_LOG).await?;
    day.application.judge(&day.site).await?;
    let mut chosen = arguments.steps.iter().copied();
    let mut taken = 0;
    while let Some(step) = match arguments.steps.is_empty() {
        true => (began.elapsed() < arguments.duration).then(|| day.draw()),
        false => chosen.next(),
    } {
        let seconds = began.elapsed().as_secs();
        let nodes = day.site.numbers();
        say(&format!("{seconds:>5} s  {step:?} on nodes {nodes:?}"));
        if let Err(error) = day.take(step).await {
            day.site.save_metrics().await;
            return Err(error.context(format!("{step:?} fails")));
        }
        taken += 1;
    }
    let committed = day.audit().await?;
    day.until_lean().await?;
    day.end().await?;
    say(&format!("{taken} steps; {committed} acknowledged transactions are in their logs"));
    Ok(())
}

/// Looks again and again until something is so, or fails with what the last look found.
async fn until<T>(mut look: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match look().await {
            Err(_) if began.elapsed() < TIMEOUT => tokio::time::sleep(LOOK_EVERY).await,
            found => return found,
        }
    }
}

#[expect(clippy::print_stdout, reason = "tests without a harness say themselves how they went")]
fn say(line: &str) {
    println!("{line}");
}
