//! An inventory. Any number of instances share its database, in any language: `docs/guide.md`.
#![expect(clippy::print_stdout, reason = "it answers each line with one")]

use std::collections::BTreeMap;
use std::sync::Arc;

use waltz_client::{
    CallbackError, Client, ClientConfig, Decision, FromSettings, PartitionLocalLock, Transaction,
    TransactionBuilder, Utf8, partition_of,
};
use waltz_sql::sqlx::{self, PgPool, Postgres};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks};

const POST: &str =
    "INSERT INTO stock VALUES ($1, $2, $3) ON CONFLICT (warehouse, product) DO UPDATE
    SET free = stock.free + EXCLUDED.free";
const NOTE: &str =
    "INSERT INTO orders VALUES ($1, $2, $3, $4) ON CONFLICT (warehouse, name) DO UPDATE
    SET state = EXCLUDED.state";
const ORDER: &str = "SELECT state, items FROM orders WHERE warehouse = $1 AND name = $2";
const STOCK: &str = "SELECT product, free FROM stock WHERE warehouse = $1 ORDER BY product";
/// A warehouse stays in its partition, also when the log gets more of them.
const PARTITIONS: u32 = 4;

type Database = SqlCallbacks<Postgres, Inventory>;
type Stock = Vec<(String, i64)>;

/// Reads `apples=2,pears=3`.
fn counts(items: &str) -> Result<BTreeMap<&str, i64>, CallbackError> {
    let read = items.split(',').map(|item| match item.split_once('=') {
        Some((product, count)) if count.parse::<i32>()? > 0 => Ok((product, count.parse()?)),
        _ => Err("a count is from 1 to 2147483647".into()),
    });
    read.collect()
}

/// The first words of a line; those that it lacks are empty.
fn words<const N: usize>(line: &str) -> [&str; N] {
    let mut words = line.split_whitespace();
    [(); N].map(|()| words.next().unwrap_or_default())
}

struct Inventory;

impl SqlApply<Postgres> for Inventory {
    fn events(&self) -> Events {
        Events::new(["delivered", "reserved", "released"])
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        rows: &mut Connection<'_, Postgres>,
    ) -> Result<(), CallbackError> {
        let (event, sign) = match transaction.event() {
            Some(event @ ("delivered" | "released")) => (event, 1),
            Some(event @ "reserved") => (event, -1),
            // Erasures and repairs always arrive, but don't concern these tables.
            _ => return Ok(()),
        };
        let data = transaction.data(&Utf8).await?;
        let [warehouse, name, items] = words(&data);
        rows.execute(sqlx::query(NOTE).bind(warehouse).bind(name).bind(event).bind(items)).await?;
        for (product, count) in counts(items)? {
            rows.execute(sqlx::query(POST).bind(warehouse).bind(product).bind(sign * count))
                .await?;
        }
        Ok(())
    }
}

async fn decide(
    mut builder: TransactionBuilder,
    database: Database,
    line: Arc<str>,
) -> Result<Decision<String>, CallbackError> {
    let [verb, warehouse, name, asked] = words(&line);
    let mut rows = database.read(&mut builder).await?;
    let order = rows.fetch_optional(sqlx::query_as(ORDER).bind(warehouse).bind(name)).await?;
    let (state, items): (String, String) = order.unwrap_or(("unknown".into(), asked.into()));
    let free: Stock = rows.fetch_all(sqlx::query_as(STOCK).bind(warehouse)).await?;
    let event = match (verb, state.as_str()) {
        ("deliver", "unknown") => "delivered",
        ("reserve", "unknown") => "reserved",
        ("release", "reserved") => "released",
        _ => return Ok(builder.decline(state)),
    };
    for (product, count) in counts(&items)? {
        let stock = PartitionLocalLock::keyed("stock", format!("{warehouse} {product}"));
        // Only a reservation depends on the stock that it changes.
        if event != "reserved" {
            builder.append_lock(stock);
        } else if free.iter().any(|(its, free)| its == product && *free >= count) {
            builder.write_lock(stock);
        } else {
            return Ok(builder.decline("sold out".into()));
        }
    }
    builder.write_lock(PartitionLocalLock::keyed("order", format!("{warehouse} {name}")));
    builder.event(event).data_bytes(format!("{warehouse} {name} {items}"));
    Ok(builder.commit(event.into()))
}

async fn answer(client: &Client, database: &Database, line: Arc<str>) -> anyhow::Result<String> {
    let [verb, warehouse] = words(&line);
    if verb == "show" {
        let free: Stock = sqlx::query_as(STOCK).bind(warehouse).fetch_all(database.pool()).await?;
        let free: Vec<_> = free.iter().map(|(product, free)| format!("{product}={free}")).collect();
        return Ok(free.join(","));
    }
    let partition = partition_of(warehouse, PARTITIONS);
    let database = database.clone();
    let decide = move |builder| decide(builder, database.clone(), line.clone());
    Ok(client.submit_fn(partition, decide).await?.value)
}

// Plumbing
#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let pool = PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    let database = SqlCallbacks::new(pool, Inventory);
    database.migrate().await?;
    let client = Client::connect(ClientConfig::from_env()?, database.clone()).await?;
    for line in std::io::stdin().lines() {
        match answer(&client, &database, line?.into()).await {
            Ok(answer) => println!("{answer}"),
            Err(error) => println!("failed: {error}"),
        }
    }
    client.close().await;
    Ok(())
}
