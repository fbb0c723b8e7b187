//! The transfer service with `sqlx`: with an outbox, and on Waltz. `bindings/measure/outbox/compare.py` runs it, and
//! describes its input and output.

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use sqlx::{PgPool, Postgres};
use waltz_client::{
    CallbackError, Client, ClientConfig, Decision, PartitionId, PartitionLocalLock, Transaction,
    TransactionBuilder, Utf8,
};
use waltz_sql::{Connection, SqlApply, SqlCallbacks};

const ACCOUNTS: u32 = 10_000;
const READ: &str = "SELECT cents FROM accounts WHERE id = $1";
const READ_AND_LOCK: &str = "SELECT cents FROM accounts WHERE id = $1 FOR UPDATE";
const POST: &str = "UPDATE accounts SET cents = cents + $1 WHERE id = $2";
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
    Waltz(Client, Database, PartitionId),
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
) -> Outcome<Decision<()>> {
    DECISIONS.fetch_add(1, Ordering::Relaxed);
    let mut rows = database.snapshot(&mut builder).await?;
    let cents: i64 = sqlx::query_scalar(READ).bind(payer).fetch_one(&mut *rows).await?;
    if cents <= 0 {
        return Ok(builder.decline(()));
    }
    builder.write_lock(PartitionLocalLock::new("account", payer.cast_unsigned().into()));
    builder.append_lock(PartitionLocalLock::new("account", payee.cast_unsigned().into()));
    builder.data_bytes(format!("{payer} {payee}"));
    Ok(builder.commit(()))
}

/// Makes transfers until `end`, and returns the microseconds of each.
async fn call(way: Way, payers: u32, end: Instant) -> Outcome<Vec<String>> {
    let below = |bound: u32| getrandom::u32().map(|bits| bits % bound).map_err(|it| it.to_string());
    let mut micros = Vec::new();
    while let Some(began) = Some(Instant::now()).filter(|now| *now < end) {
        let payer = below(payers)?;
        let payee = payer + 1 + below(ACCOUNTS - payer)?;
        let (payer, payee) = (payer.cast_signed(), payee.cast_signed());
        match &way {
            Way::Outbox(pool) => with_outbox(pool, payer, payee).await?,
            Way::Waltz(client, database, partition) => {
                let database = database.clone();
                let decide = move |builder| decide(builder, database.clone(), (payer, payee));
                client.submit_fn(*partition, decide).await?;
            }
        }
        micros.push(began.elapsed().as_micros().to_string());
    }
    Ok(micros)
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [nodes, partition, port] = &arguments[..] else {
        return Err("the arguments are the nodes, a partition and PostgreSQL's port".into());
    };
    let url = |database| format!("postgres://postgres@127.0.0.1:{port}/{database}");
    let outbox = Way::Outbox(PgPool::connect(&url("outbox")).await?);
    let database = SqlCallbacks::new(PgPool::connect(&url("copy")).await?, Accounts);
    let partition = PartitionId(partition.parse()?);
    let config = ClientConfig::new(nodes.split(',')).partitions([partition].into_iter().collect());
    let waltz = Way::Waltz(Client::connect(config, database.clone()).await?, database, partition);
    writeln!(std::io::stdout(), "ready")?;
    for line in std::io::stdin().lines() {
        let line = line?;
        let [way, callers, payers, seconds] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("{line:?} does not describe a load").into());
        };
        let (way, payers) = (if way == "outbox" { &outbox } else { &waltz }, payers.parse()?);
        let end = Instant::now() + Duration::try_from_secs_f64(seconds.parse()?)?;
        let spawn = |_| tokio::spawn(call(way.clone(), payers, end));
        let mut micros = Vec::new();
        for caller in (0..callers.parse::<u32>()?).map(spawn).collect::<Vec<_>>() {
            micros.extend(caller.await??);
        }
        let decisions = DECISIONS.swap(0, Ordering::Relaxed);
        writeln!(std::io::stdout(), "{decisions} {}", micros.join(" "))?;
    }
    Ok(())
}
