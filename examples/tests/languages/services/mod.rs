//! Runs `examples/wallet` and `examples/shop` under load, kills their workers, the nodes and
//! PostgreSQL, and then compares the log with the responses and the databases.

mod audit;
mod deployment;
mod load;
mod payments;
mod plumbing;
mod process;
mod shop;
mod wallet;

use std::time::Duration;

use anyhow::Context;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};
use waltz_core::time::Random;

use self::deployment::{Deployment, Fault};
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

/// An example service. Both keep balances that must not become negative, and a journal that gets a
/// row whenever `apply` runs. No constraint of the journal would reject a duplicate.
trait Service: 'static {
    /// The name of its log.
    const LOG: &str;
    /// The database of each instance. The instances on the first database take the writes, and those
    /// on the last database take the reads.
    const DATABASES: &[&str];
    /// Whether the process is a master that forks its workers and replaces those that die.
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

    /// The command of an instance, which gives PostgreSQL `name` as its `application_name`.
    fn command(name: &str, port: u16, nodes: &str, database_url: &str) -> anyhow::Result<Command>;

    /// A caller's next operation. `previous` is its last one, if that was committed.
    fn operation(random: &mut Random, key: String, previous: Option<&Operation>) -> Operation;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a wheel"]
async fn the_wallet_applies_every_transaction_once_through_kills() -> anyhow::Result<()> {
    run::<wallet::Wallet>().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the jar of the shop"]
async fn the_shop_applies_every_transaction_once_through_kills() -> anyhow::Result<()> {
    run::<shop::Shop>().await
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
    let faults: &[Fault] = if crate::is_long() { &FAULTS } else { &FAULTS_OF_SHORT_RUN };
    for &fault in faults {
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
    let expected = audit::check_log::<S>(deployment.client_config(), &responses).await?;
    for (name, pool) in deployment.databases() {
        let checked = audit::check_database::<S>(pool, &expected).await;
        checked.with_context(|| format!("in the database {name}"))?;
    }
    let Responses { committed, refused, retries, .. } = responses;
    println!("{}: {} commits, {refused} refusals, {retries} retries", S::LOG, committed.len());
    deployment.stop().await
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
