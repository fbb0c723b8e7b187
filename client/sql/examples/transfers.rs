//! The transfer service with `sqlx`: with an outbox, and in the three ways of Waltz.
//! `tests/measure/outbox/compare.py` runs it, and `stacks.py` there describes its input and output.

use std::collections::HashMap;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgPool, Postgres};
use waltz_client::errors::{CallbackError, DecideError};
use waltz_client::{
    Client, ClientConfig, Decision, Entities, Entity, NoDatabase, PartitionId, PartitionLocalLock,
    SubmitOptions, Transaction, TransactionBuilder, Utf8,
};
use waltz_sql::{ApplyChange, Connection, Events, ReadModel, SqlApply, SqlCallbacks, SqlOptions};

const CONCURRENT_READS: usize = 8;
const READ: &str = "SELECT cents FROM accounts WHERE id = $1";
const READ_AND_LOCK: &str = "SELECT cents FROM accounts WHERE id = $1 FOR UPDATE";
const POST: &str = "UPDATE accounts SET cents = cents + $1 WHERE id = $2";
const POST_ALL: &str = "UPDATE accounts SET cents = cents + change
    FROM unnest($1::int[], $2::bigint[]) AS posted (account, change) WHERE id = account";
const SLEEP: &str = "SELECT pg_sleep($1 / 1000.0)";
const PUBLISH: &str = "INSERT INTO outbox (event) VALUES ($1)";

static DECISIONS: AtomicU64 = AtomicU64::new(0);

type Outcome<T> = Result<T, CallbackError>;
type Database = SqlCallbacks<Postgres, Accounts>;

struct Accounts;

impl SqlApply<Postgres> for Accounts {
    fn events(&self) -> Events {
        Events::new(["(none)"])
    }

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

#[derive(Clone, Default)]
struct Account {
    cents: i64,
}

impl Entity for Account {
    const KIND: &str = "account";
    type Change = i64;

    fn apply(&mut self, cents: &i64) {
        self.cents += cents;
    }
}

struct Balances;

impl ApplyChange<Postgres> for Balances {
    type Entity = Account;

    async fn apply(
        &self,
        key: &str,
        cents: &i64,
        rows: &mut Connection<'_, Postgres>,
    ) -> Outcome<()> {
        self.apply_batch(&[(key.to_owned(), *cents)], rows).await
    }

    async fn apply_batch(
        &self,
        changes: &[(String, i64)],
        rows: &mut Connection<'_, Postgres>,
    ) -> Outcome<()> {
        let mut sums = HashMap::<i32, i64>::new();
        for (key, cents) in changes {
            *sums.entry(key.parse()?).or_default() += cents;
        }
        let (accounts, sums): (Vec<_>, Vec<_>) = sums.into_iter().unzip();
        rows.execute(sqlx::query(POST_ALL).bind(accounts).bind(sums)).await?;
        Ok(())
    }
}

#[derive(Clone)]
enum Way {
    Outbox(PgPool),
    Waltz(Client, Database, PartitionId, SubmitOptions),
    Entities(Client, Entities<Account>),
    ReadModel(Client),
}

#[derive(Clone)]
struct Service {
    way: Way,
    highest_account: u32,
}

async fn with_entities(accounts: &Entities<Account>, payer: i32, payee: i32) -> Outcome<()> {
    let decide = |[payer, _]: [&Account; 2]| {
        DECISIONS.fetch_add(1, Ordering::Relaxed);
        if payer.cents > 0 { Ok(([vec![-1], vec![1]], ())) } else { Err("too little money") }
    };
    match accounts.decide_together([&payer.to_string(), &payee.to_string()], decide).await {
        Ok(()) | Err(DecideError::Declined(_)) => Ok(()),
        Err(DecideError::Failed(error)) => Err(error.into()),
    }
}

async fn read_all(accounts: &Entities<Account>, highest: u32) -> Outcome<()> {
    let read = async |id: u32| accounts.read(&id.to_string(), |_| ()).await;
    Ok(stream::iter(0..=highest).map(Ok).try_for_each_concurrent(CONCURRENT_READS, read).await?)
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
        Way::Entities(_, accounts) => with_entities(accounts, payer, payee).await,
        Way::ReadModel(_) => Err("a read model makes no transfers".into()),
    }
}

/// Makes transfers until `end`, and returns the microseconds of each.
async fn call(service: Service, payers: u32, end: Instant) -> Outcome<Vec<String>> {
    let below = |bound: u32| getrandom::u32().map(|bits| bits % bound).map_err(|it| it.to_string());
    let mut micros = Vec::new();
    while let Some(began) = Some(Instant::now()).filter(|now| *now < end) {
        let payer = below(payers)?;
        let payee = payer + 1 + below(service.highest_account - payer)?;
        transfer(&service.way, (payer.cast_signed(), payee.cast_signed()), None).await?;
        micros.push(began.elapsed().as_micros().to_string());
    }
    Ok(micros)
}

async fn open(
    nodes: &str,
    [kind, port, database, partition, connections, timeout]: [&str; 6],
    highest_account: u32,
) -> Outcome<Way> {
    let url = format!("postgres://postgres@127.0.0.1:{port}/{database}");
    let pool = PgPoolOptions::new().max_connections(connections.parse()?).connect(&url).await?;
    let own_log = || ClientConfig::new(nodes.split(',')).log(database);
    let options = match kind {
        "outbox" => return Ok(Way::Outbox(pool)),
        "entities" | "unread" => {
            let client = Client::connect(own_log(), NoDatabase::newest()).await?;
            let accounts = client.entities(1);
            if kind == "entities" {
                read_all(&accounts, highest_account).await?;
            }
            return Ok(Way::Entities(client, accounts));
        }
        "read-model" => {
            let database = SqlCallbacks::new(pool, ReadModel::new(Balances));
            let client = Client::connect(own_log(), database).await?;
            client.flush().await?;
            return Ok(Way::ReadModel(client));
        }
        "waltz" => SqlOptions::default().without_trials(),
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
async fn run(service: &Service, callers: u32, payers: u32, seconds: f64) -> Outcome<String> {
    DECISIONS.store(0, Ordering::Relaxed);
    let end = Instant::now() + Duration::try_from_secs_f64(seconds)?;
    let spawn = |_| tokio::spawn(call(service.clone(), payers, end));
    let mut micros = Vec::new();
    for caller in (0..callers).map(spawn).collect::<Vec<_>>() {
        micros.extend(caller.await??);
    }
    Ok(format!("{} {}", DECISIONS.load(Ordering::Relaxed), micros.join(" ")))
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let nodes = std::env::args().nth(1).ok_or("the argument is the addresses of the nodes")?;
    let mut services = HashMap::new();
    for line in std::io::stdin().lines() {
        let line = line?;
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["open", name, ref settings @ .., accounts] => {
                let highest_account = accounts.parse()?;
                let way = open(&nodes, settings.try_into()?, highest_account).await?;
                services.insert(name.to_owned(), Service { way, highest_account });
                writeln!(std::io::stdout(), "ready")?;
            }
            ["close", name] => {
                match services.remove(name).ok_or("no such service is open")?.way {
                    Way::Outbox(pool) => pool.close().await,
                    Way::Waltz(client, ..) | Way::Entities(client, _) | Way::ReadModel(client) => {
                        client.close().await;
                    }
                }
                writeln!(std::io::stdout(), "closed")?;
            }
            ["run", name, callers, payers, seconds] => {
                let reply =
                    run(&services[name], callers.parse()?, payers.parse()?, seconds.parse()?)
                        .await?;
                writeln!(std::io::stdout(), "{reply}")?;
            }
            ["call", name, id, payer, payee, millis] => {
                let way = services[name].way.clone();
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
