//! Builds a second copy of a database from the log, while the first one serves.
//!
//! The example appends meter readings and stores each meter's usage in a SQLite file. It then builds the same table in
//! another file, and compares the two. Needs a node: `cargo run --release -p waltz-server -- serve`.
#![expect(clippy::print_stdout, reason = "it shows what it did")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use clap::Parser;
use serde::{Deserialize, Serialize};
use waltz_client::errors::CallbackError;
use waltz_client::{
    AppendRequest, Client, EventKind, Json, Rebuild, RebuildOptions, Transaction, partition_of,
};
use waltz_examples::own_log;
use waltz_sql::sqlx::sqlite::SqliteConnectOptions;
use waltz_sql::sqlx::{self, Sqlite, SqlitePool};
use waltz_sql::{Connection, Events, Scope, SqlApply, SqlCallbacks};

const METERS: i64 = 8;

/// Builds a second copy of a database.
#[derive(Debug, Parser)]
struct Arguments {
    /// The address of any node
    #[arg(long, default_value = "127.0.0.1:7400")]
    node: String,
    /// The database that serves
    #[arg(long, default_value = "waltz-meters.db")]
    database: PathBuf,
    /// The second copy
    #[arg(long, default_value = "waltz-meters-v2.db")]
    copy: PathBuf,
    /// How many readings to append
    #[arg(long, default_value_t = 1000)]
    readings: i64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Reading {
    meter: i64,
    kilowatt_hours: i64,
}

/// What the database has of each meter: readings and kilowatt-hours.
type Usage = Vec<(i64, i64, i64)>;

struct Meters;

impl SqlApply<Sqlite> for Meters {
    fn events(&self) -> Events {
        Events::new(["meter.read"])
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        // Erasures and repairs always arrive, but don't concern these tables.
        if transaction.event_kind() != EventKind::Application {
            return Ok(());
        }
        let Reading { meter, kilowatt_hours } = transaction.data(&Json).await?;
        let add = sqlx::query(
            "INSERT INTO usage VALUES (?, 1, ?) ON CONFLICT (meter) DO UPDATE
             SET readings = readings + 1, kilowatt_hours = kilowatt_hours + excluded.kilowatt_hours",
        );
        connection.execute(add.bind(meter).bind(kilowatt_hours)).await?;
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let Arguments { node, database, copy, readings } = Arguments::parse();
    let config = own_log(&node, "meters").await?;
    let first = open(&database).await?;
    let second = open(&copy).await?;
    let client = Client::connect(config.clone(), first.clone()).await?;
    append(&client, readings).await?;
    client.flush().await?;

    let mut rebuild = Rebuild::connect(config, second.clone(), RebuildOptions::new("v2")).await?;
    loop {
        let progress = rebuild.progress().await?;
        println!("{progress}");
        if progress.is_caught_up {
            break;
        }
    }
    let comparison = second.compare_with(&first, Scope::default(), Duration::from_secs(60)).await?;
    ensure!(comparison.is_equal(), "{comparison}");
    rebuild.close().await;
    client.close().await;

    println!("\nmeter  readings  kilowatt-hours");
    for (meter, readings, kilowatt_hours) in usage(second.pool()).await? {
        println!("{meter:>5}  {readings:>8}  {kilowatt_hours:>14}");
    }
    println!("\nthe two copies are equal");
    Ok(())
}

async fn open(database: &Path) -> anyhow::Result<SqlCallbacks<Sqlite, Meters>> {
    let options = SqliteConnectOptions::new().filename(database).create_if_missing(true);
    let pool = SqlitePool::connect_with(options).await?;
    sqlx::query(
        "CREATE TABLE IF NOT EXISTS usage (meter INTEGER PRIMARY KEY,
         readings INTEGER NOT NULL, kilowatt_hours INTEGER NOT NULL)",
    )
    .execute(&pool)
    .await?;
    let callbacks = SqlCallbacks::new(pool, Meters);
    callbacks.migrate().await?;
    Ok(callbacks)
}

/// Readings depend on nothing that others may change: they need no locks.
async fn append(client: &Client, readings: i64) -> anyhow::Result<()> {
    let partitions = u32::try_from(client.cluster().await?.partitions.len())?;
    let mut appends = Vec::new();
    for n in 0..readings {
        let reading = Reading { meter: n % METERS, kilowatt_hours: 1 + n * n % 17 };
        let partition = partition_of(format!("meter/{}", reading.meter), partitions);
        let request = AppendRequest::new(serde_json::to_vec(&reading)?).event("meter.read");
        appends.push(client.append(partition, request));
    }
    for append in appends {
        append.await?;
    }
    Ok(())
}

async fn usage(pool: &SqlitePool) -> anyhow::Result<Usage> {
    let query = sqlx::query_as("SELECT meter, readings, kilowatt_hours FROM usage ORDER BY meter");
    Ok(query.fetch_all(pool).await?)
}
