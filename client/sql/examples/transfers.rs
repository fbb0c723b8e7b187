//! The transfer service with `sqlx`: with an outbox, and on Waltz. `tests/measure/outbox/compare.py` runs it, and
//! describes its input and output.

use std::collections::HashMap;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use sqlx::postgres::PgPoolOptions;
use sqlx::{PgPool, Postgres};
use waltz_client::errors::CallbackError;
use waltz_client::{
    Client, ClientConfig, Decision, PartitionId, PartitionLocalLock, SubmitOptions, Transaction,
    TransactionBuilder, Utf8,
};
use waltz_sql::{Connection, SqlApply, SqlCallbacks, SqlOptions};

const ACCOUNTS: u32 = 10_000;
const READ: &str = "SELECT cents FROM accounts WHERE id = $1";
const READ_AND_LOCK: &str = "SELECT cents FROM accounts WHERE id = $1 FOR UPDATE";
const POST: &str = "UPDATE accounts SET cents = cents + $1 WHERE id = $2";
const SLEEP: &str = "SELECT pg_sleep($1 / 1000.0)";
const PUBLISH: &str = "INSERT INTO outbox (event) VALUES ($1)";

static DECISIONS: AtomicU64 = AtomicU64::new(0);

type Outcome<T> = Result<T, CallbackError>;
type Database = SqlCallbacks<Postgres, Accounts>;

struct Accounts;

impl SqlApply<Postgres> for Accounts {
    async fn apply(
        &self,
        transaction: &Transaction,
        rows: &mut Connection<'_, Postgres>,
    ) -> Outcome<()> {
        let accounts = transaction.data(&Utf8).await?;
        for (change, account) in [-1_i64, 1].into_iter().zip(accounts.split(' ')) {
            rows.execute(sqlx::query(POST).bind(change).bind(account.parse::<i32>()?)).await?;
        }
        Ok(())
    }
}

#[derive(Clone)]
enum Way {
    Outbox(PgPool),
    Waltz(Client, Database, PartitionId, SubmitOptions),
}

async fn with_outbox(pool: &PgPool, payer: i32, payee: i32) -> Outcome<()> {
    DECISIONS.fetch_add(1, Ordering::Relaxed);
    let mut rows = pool.begin().await?;
    let cents: i64 = sqlx::query_scalar(READ_AND_LOCK).bind(payer).fetch_one(&mut *rows).await?;
    if cents > 0 {
        for (change, account) in [(-1_i64, payer), (1, payee)] {
            sqlx::query(POST).bind(change).bind(account).execute(&mut *rows).await?;
        }
        sqlx::query(PUBLISH).bind(format!("{payer} {payee}")).execute(&mut *rows).await?;
    }
    Ok(rows.commit().await?)
}

async fn decide(
    mut builder: TransactionBuilder,
    database: Database,
    (payer, payee): (i32, i32),
    sleep_millis: Option<f64>,
) -> Outcome<Decision<()>> {
    DECISIONS.fetch_add(1, Ordering::Relaxed);
    let mut rows = database.read(&mut builder).await?;
    if let Some(millis) = sleep_millis {
        rows.execute(sqlx::query(SLEEP).bind(millis)).await?;
    }
    let cents: i64 = rows.fetch_one(sqlx::query_scalar(READ).bind(payer)).await?;
    if cents <= 0 {
        return Ok(builder.decline(()));
    }
    builder.write_lock(PartitionLocalLock::new("account", payer.cast_unsigned().into()));
    builder.append_lock(PartitionLocalLock::new("account", payee.cast_unsigned().into()));
    builder.data_bytes(format!("{payer} {payee}"));
    Ok(builder.commit(()))
}

async fn transfer(way: &Way, (payer, payee): (i32, i32), sleep_millis: Option<f64>) -> Outcome<()> {
    match way {
        Way::Outbox(pool) => with_outbox(pool, payer, payee).await,
        Way::Waltz(client, database, partition, options) => {
            let database = database.clone();
            let decide =
                move |builder| decide(builder, database.clone(), (payer, payee), sleep_millis);
            client.submit_fn_with(*partition, *options, decide).await?;
            Ok(())
        }
    }
}

/// Makes transfers until `end`, and returns the microseconds of each.
async fn call(way: Way, payers: u32, end: Instant) -> Outcome<Vec<String>> {
    let below = |bound: u32| getrandom::u32().map(|bits| bits % bound).map_err(|it| it.to_string());
    let mut micros = Vec::new();
    while let Some(began) = Some(Instant::now()).filter(|now| *now < end) {
        let payer = below(payers)?;
        let payee = payer + 1 + below(ACCOUNTS - payer)?;
        transfer(&way, (payer.cast_signed(), payee.cast_signed()), None).await?;
        micros.push(began.elapsed().as_micros().to_string());
    }
    Ok(micros)
}

async fn open(
    nodes: &str,
    [kind, port, database, partition, connections, timeout]: [&str; 6],
) -> Outcome<Way> {
    let url = format!("postgres://postgres@127.0.0.1:{port}/{database}");
    let pool = PgPoolOptions::new().max_connections(connections.parse()?).connect(&url).await?;
    let options = match kind {
        "outbox" => return Ok(Way::Outbox(pool)),
        "waltz" => SqlOptions::default(),
        "trials" => SqlOptions::default().trials("bank"),
        _ => return Err(format!("{kind:?} is not a kind of service").into()),
    };
    let database = SqlCallbacks::with_options(pool, Accounts, options);
    let partition = PartitionId(partition.parse()?);
    let config = ClientConfig::new(nodes.split(',')).partitions([partition].into_iter().collect());
    let client = Client::connect(config, database.clone()).await?;
    client.flush().await?;
    let limits = match timeout.parse()? {
        0 => SubmitOptions::default(),
        millis => SubmitOptions::default().timeout(Duration::from_millis(millis)),
    };
    Ok(Way::Waltz(client, database, partition, limits))
}

/// Returns the number of decisions, followed by the microseconds of each transfer.
async fn run(way: &Way, callers: u32, payers: u32, seconds: f64) -> Outcome<String> {
    DECISIONS.store(0, Ordering::Relaxed);
    let end = Instant::now() + Duration::try_from_secs_f64(seconds)?;
    let spawn = |_| tokio::spawn(call(way.clone(), payers, end));
    let mut micros = Vec::new();
    for caller in (0..callers).map(spawn).collect::<Vec<_>>() {
        micros.extend(caller.await??);
    }
    Ok(format!("{} {}", DECISIONS.load(Ordering::Relaxed), micros.join(" ")))
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let nodes = std::env::args().nth(1).ok_or("the argument is the addresses of the nodes")?;
    let mut ways = HashMap::new();
    for line in std::io::stdin().lines() {
        let line = line?;
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["open", name, ref settings @ ..] => {
                ways.insert(name.to_owned(), open(&nodes, settings.try_into()?).await?);
                writeln!(std::io::stdout(), "ready")?;
            }
            ["run", name, callers, payers, seconds] => {
                let reply =
                    run(&ways[name], callers.parse()?, payers.parse()?, seconds.parse()?).await?;
                writeln!(std::io::stdout(), "{reply}")?;
            }
            ["call", name, id, payer, payee, millis] => {
                let way = ways[name].clone();
                let id = id.to_owned();
                let accounts = (payer.parse()?, payee.parse()?);
                let millis = millis.parse()?;
                tokio::spawn(async move {
                    let outcome = transfer(&way, accounts, Some(millis)).await;
                    writeln!(std::io::stdout(), "{id} {}", outcome.map_or("failed", |()| "ok"))
                });
            }
            _ => return Err(format!("{line:?} is not a command").into()),
        }
    }
    Ok(())
}
