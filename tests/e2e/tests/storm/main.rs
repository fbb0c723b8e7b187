//! Tests exactly-once apply to a real SQL database under random crashes.
//!
//! Three nodes, a database server and two service instances that share the database are killed or stopped at random
//! while the instances submit. A node may restart with a different number of shards. At the end, every transaction must
//! have been applied exactly once and in order, and every acknowledged transaction must be in the log.
//!
//! `cargo test` runs a short one on each database. A long one:
//! `cargo test --release -p waltz-e2e-tests --test storm -- --database postgres --transactions 1000000`

mod instance;
mod ledger;
mod verify;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::{Parser, Subcommand, ValueEnum};
use instance::InstanceArgs;
use ledger::{Book, PARTITIONS};
use sqlx::{MySqlPool, PgPool, SqlitePool};
use waltz_bench::cluster::{ClusterPlan, LocalCluster};
use waltz_bench::parts::{Bounces, ClientProgram, Outside, Parts};
use waltz_core::text::duration::parse_duration;
use waltz_databases::{Kind, Server};
use waltz_sql::sqlx;

/// The program under test.
const WALTZ: &str = env!("CARGO_BIN_EXE_waltz-tested");
/// How often it is looked how far the storm is.
const LOOK_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    role: Option<Role>,
    /// Which database; all of them without it.
    #[arg(long)]
    database: Option<Database>,
    /// How many transactions have to be committed on each.
    #[arg(long, default_value_t = 500)]
    transactions: i64,
    /// What the kills follow from.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How long it is between two kills, on average.
    #[arg(long, default_value = "600ms", value_parser = parse_duration)]
    kill_every: Duration,
    /// How many shards a node has at most: each start of one draws how many.
    #[arg(long, default_value_t = 2)]
    shards: u32,
    /// Only if this test's name contains this text, as with other tests.
    filter: Option<String>,
}

#[derive(Debug, Subcommand)]
enum Role {
    /// What the driver starts.
    Instance(InstanceArgs),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Database {
    Postgres,
    Mariadb,
    Sqlite,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    waltz_admin::command::logging::start("warn");
    if let Some(Role::Instance(instance)) = &arguments.role {
        return instance::run(instance);
    }
    if arguments.filter.as_deref().is_some_and(|filter| !"storm".contains(filter)) {
        return Ok(ExitCode::SUCCESS);
    }
    let all = [Database::Postgres, Database::Mariadb, Database::Sqlite];
    let databases = arguments.database.map_or(all.to_vec(), |database| vec![database]);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let can_run = |database: &Database| {
        let kind = match database {
            Database::Postgres => Kind::Postgres,
            Database::Mariadb => Kind::MariaDb,
            Database::Sqlite => return true,
        };
        waltz_databases::has(kind.programs())
    };
    for database in databases.into_iter().filter(can_run) {
        let run = runtime.block_on(run(database, &arguments));
        run.with_context(|| format!("{database:?}, seed {}", arguments.seed))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn run(database: Database, arguments: &Arguments) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let server = match database {
        Database::Postgres => Some(Server::start(Kind::Postgres)?),
        Database::Mariadb => Some(Server::start(Kind::MariaDb)?),
        Database::Sqlite => None,
    };
    let url = match &server {
        Some(server) => server.create_database("storm")?,
        None => format!("sqlite:{}?mode=rwc", directory.path().join("storm.db").display()),
    };
    let plan = ClusterPlan { partitions: PARTITIONS, ..ClusterPlan::new(WALTZ, directory.path()) };
    let cluster = LocalCluster::start(&plan).await?;
    let instances = ClientProgram {
        file: std::env::current_exe()?,
        arguments: ["instance", "--url", &url, "--workers=16"].map(str::to_owned).to_vec(),
    };
    let start = || {
        let mut parts = Parts::start(cluster, server.map(Outside::Database), &instances, &plan)?;
        parts.most_shards = arguments.shards;
        Ok(parts)
    };
    match database {
        Database::Postgres => weather(start, PgPool::connect_lazy(&url)?, arguments).await,
        Database::Mariadb => weather(start, MySqlPool::connect_lazy(&url)?, arguments).await,
        Database::Sqlite => weather(start, SqlitePool::connect_lazy(&url)?, arguments).await,
    }
    .with_context(|| format!("on {database:?}"))
}

/// Runs the storm until enough is committed, lets everything come to rest, and verifies.
async fn weather<B: Book>(
    start: impl FnOnce() -> anyhow::Result<Parts>,
    book: B,
    arguments: &Arguments,
) -> anyhow::Result<()> {
    book.create().await?;
    let began = Instant::now();
    let wanted = arguments.transactions;
    let mut parts = start()?;
    let mut bounces = Bounces::new(arguments.seed, arguments.kill_every, parts.count(), 1);
    // The database's part follows the nodes. While it is down, a query would block this loop, which has to restart it,
    // until the pool's timeout.
    let database = parts.cluster.len();
    while !bounces.is_enough()
        || bounces.is_away(database)
        || book.total().await.unwrap_or(0) < wanted
    {
        parts.check()?;
        bounces.go_on(&mut parts).await?;
        tokio::time::sleep(LOOK_EVERY).await;
    }
    bounces.end(&mut parts).await?;
    let took = began.elapsed();
    parts.finish().await?;
    let applied = verify::check(&book, parts.cluster.addresses(), &parts.directory).await?;
    let database = <B::Database as sqlx::Database>::NAME;
    if applied < wanted {
        bail!("{applied} transactions were applied of {wanted}");
    }
    let seconds = took.as_secs_f64();
    let kills: u64 = bounces.counts().iter().sum();
    let rate = applied as f64 / seconds;
    #[expect(clippy::print_stdout, reason = "tests without a harness say themselves how they went")]
    {
        println!(
            "{database}: {applied} transactions applied once and in order in {seconds:.1} s, {rate:.0}/s; {kills} parts went away"
        );
    }
    parts.cluster.stop(Duration::from_secs(10)).await?;
    Ok(())
}
