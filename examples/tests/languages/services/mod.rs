//! Runs `examples/wallet`, `examples/shop` and `examples/billing` under load, kills and restarts their processes,
//! the nodes and PostgreSQL, and then compares the log with the responses, the databases and the jobs' effects.

mod audit;
mod billing;
mod deployment;
mod jobs;
mod load;
mod payments;
mod process;
mod provider;
mod shop;
mod wallet;

use std::time::Duration;

use anyhow::Context;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};
use waltz_core::time::Random;

use self::deployment::{Deployment, Fault};
use self::jobs::Jobs;
use self::load::{Load, Operation, Responses};

/// An upper bound for every wait, generous enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);
/// How many operations have to commit before each fault, and again after it.
const COMMITS: usize = 16;
const FAULTS: [Fault; 9] = [
    Fault::Node(0),
    Fault::WorkersDuringApply,
    Fault::Node(1),
    Fault::PostgresDuringApply,
    Fault::AllNodes,
    Fault::Worker,
    Fault::Node(2),
    Fault::Postgres,
    Fault::Node(0),
];
const FAULTS_OF_SHORT_RUN: [Fault; 3] =
    [Fault::Node(0), Fault::WorkersDuringApply, Fault::PostgresDuringApply];

/// What an instance of a service is told when it starts.
struct Launch {
    /// The instance gives PostgreSQL this `application_name`.
    name: String,
    port: u16,
    nodes: String,
    database_url: String,
    /// The database of the vault's keys, which is named `LOG_keys`.
    keys_url: String,
    provider_url: String,
}

/// An example service. Each keeps balances that must not become negative, and a journal that gets a
/// row whenever `apply` runs. No constraint of the journal would reject a duplicate.
trait Service: 'static {
    /// The name of its log.
    const LOG: &str;
    const PARTITIONS: u32 = 4;
    /// The database of each instance. The instances on the first database take the writes, and those
    /// on the last database take the reads.
    const DATABASES: &[&str];
    /// Whether the process that serves HTTP is a master that forks its workers and replaces those that die.
    const FORKS_WORKERS: bool;
    const HEALTH_PATH: &str;
    /// The JSON field with the amount, in requests and in balances.
    const AMOUNT_FIELD: &str;
    /// The JSON field with the idempotency key, in the data of a transaction.
    const KEY_FIELD: &str;
    /// The table that `apply` writes to after it has written to the journal.
    const BALANCES_TABLE: &str;
    /// Selects the path under which each balance is read, and its amount.
    const SELECT_BALANCES: &str;
    /// Selects the transaction id, the event and the idempotency key of each row of the journal.
    const SELECT_JOURNAL: &str;
    /// The jobs that its operations cause, if they cause any.
    const JOBS: Option<Jobs> = None;
    /// Whether its provider fails some calls.
    const HAS_FLAKY_PROVIDER: bool = false;

    /// The command that creates the tables, unless the instances do that.
    fn migration(_: &Launch) -> anyhow::Result<Option<Command>> {
        Ok(None)
    }

    /// The processes of an instance. The first serves HTTP.
    fn commands(launch: &Launch) -> anyhow::Result<Vec<Command>>;

    /// A caller's next operation. `committed` has its earlier ones that were not refused, with their ids.
    fn operation(random: &mut Random, key: String, committed: &[(Operation, u64)]) -> Operation;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a wheel"]
async fn the_wallet_applies_every_transaction_once_through_kills() -> anyhow::Result<()> {
    run::<wallet::Wallet>().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the jar of the shop"]
async fn the_shop_applies_and_works_once_through_kills() -> anyhow::Result<()> {
    run::<shop::Shop>().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a wheel"]
async fn the_billing_service_applies_and_works_once_through_kills() -> anyhow::Result<()> {
    run::<billing::Billing>().await
}

async fn run<S: Service>() -> anyhow::Result<()> {
    let mut deployment = Deployment::<S>::start().await?;
    let result = kill_under_load(&mut deployment).await;
    result.map_err(|error| anyhow::anyhow!("{}\n{error:?}", deployment.log_tails()))
}

#[expect(clippy::print_stdout, reason = "it reports what the test has covered")]
async fn kill_under_load<S: Service>(deployment: &mut Deployment<S>) -> anyhow::Result<()> {
    deployment.wait_until_healthy().await?;
    let mut load = Load::start::<S>(deployment.endpoints());
    for fault in faults::<S>() {
        load.wait_for_commits(COMMITS).await?;
        let injected = Instant::now();
        let recovery = async {
            deployment.inject(fault).await?;
            load.wait_for_commits(COMMITS).await?;
            // A JVM starts much faster without competition for the processor.
            let _pause = load.pause().await;
            deployment.wait_until_healthy().await
        };
        recovery.await.with_context(|| format!("after the fault {fault:?}"))?;
        println!("{}: recovered from {fault:?} in {:.1?}", S::LOG, injected.elapsed());
    }
    let responses = load.finish().await?;
    judge(deployment, &responses).await?;
    let Responses { committed, refused, retries, .. } = responses;
    println!("{}: {} commits, {refused} refusals, {retries} retries", S::LOG, committed.len());
    deployment.stop().await
}

fn faults<S: Service>() -> Vec<Fault> {
    let with_jobs = |faults: &'static [Fault]| if S::JOBS.is_some() { faults } else { &[] };
    if crate::is_long() {
        [&FAULTS[..], with_jobs(&[Fault::Redeploy(0), Fault::PostgresShutdown, Fault::Redeploy(1)])]
    } else {
        // Starting another JVM would take longer than the fault itself.
        [&FAULTS_OF_SHORT_RUN[..], with_jobs(&[Fault::Drain(0)])]
    }
    .concat()
}

#[expect(clippy::print_stdout, reason = "it reports what the test has covered")]
async fn judge<S: Service>(
    deployment: &Deployment<S>,
    responses: &Responses,
) -> anyhow::Result<()> {
    let client = deployment.connect().await?;
    if let Some(jobs) = S::JOBS {
        jobs.finish(&client, deployment.deployed_instances()).await?;
    }
    let log = audit::read_log(&client).await?;
    let expected = audit::check_log::<S>(&log, responses)?;
    for (name, pool) in deployment.databases() {
        let checked = audit::check_database::<S>(pool, &expected).await;
        checked.with_context(|| format!("in the database {name}"))?;
    }
    if let Some(jobs) = S::JOBS {
        let courses = jobs.check_courses(&log, S::KEY_FIELD)?;
        let runs = jobs.check_schedule(&log)?;
        let erased = &responses.erased;
        jobs.check_mails(&log, deployment.provider(), erased, runs)?;
        for pool in deployment.databases().values() {
            jobs.check_erasures(&log, erased, &client, deployment.keys(), pool).await?;
        }
        println!("{}: {runs} recurring runs, {} erasures, {courses:?}", S::LOG, erased.len());
    }
    Ok(())
}

/// Repeats `attempt` until it returns a value or an error.
async fn wait_for<T, F>(what: &str, mut attempt: impl FnMut() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<Option<T>>>,
{
    let attempts = async {
        loop {
            match attempt().await? {
                Some(value) => return Ok(value),
                None => sleep(Duration::from_millis(100)).await,
            }
        }
    };
    timeout(TIMEOUT, attempts).await.with_context(|| format!("timed out waiting for {what}"))?
}

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.bits() as usize % choices.len()]
}
