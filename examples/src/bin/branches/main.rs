//! A bank with two branches, each in its own partition. A transfer takes two transactions: the first debits the sender,
//! and a carrier (outbox relay) appends the second, which credits the recipient. Money that can't be credited is
//! refunded.
//!
//! Needs a node: `cargo run --release -p waltz-server -- serve`. The example may be killed and restarted at any time,
//! or run several times at once on the same database.
#![expect(clippy::print_stdout, reason = "it shows what it did")]

mod ledger;
mod log;
mod transfers;

use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use clap::Parser;
use waltz_client::legacy::Carrier;
use waltz_client::{Client, Outcome, PartitionId};
use waltz_examples::own_log;
use waltz_sql::sqlx::sqlite::SqliteConnectOptions;
use waltz_sql::sqlx::{self, SqlitePool};
use waltz_sql::{SqlCallbacks, SqlOptions};

use crate::ledger::{Books, Ledger};
use crate::log::{Account, Transfer};
use crate::transfers::{Branches, Open, Send};

const BRANCHES: i64 = 2;
const ACCOUNTS_OF_A_BRANCH: i64 = 10;
const OPENING_CENTS: i64 = 10_000;
/// How many transfers are ordered at the same time.
const AT_ONCE: usize = 20;

/// Two branches of a bank that send each other money.
#[derive(Debug, Parser)]
struct Arguments {
    /// The address of any node
    #[arg(long, default_value = "127.0.0.1:7400")]
    node: String,
    /// The database, a file
    #[arg(long, default_value = "waltz-branches.db")]
    database: PathBuf,
    /// How many transfers to order; those of an earlier run count
    #[arg(long, default_value_t = 200)]
    transfers: i64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let Arguments { node, database, transfers } = Arguments::parse();
    let pool = open(&database).await?;
    let options = SqlOptions::default().trials("branches");
    let books = SqlCallbacks::with_options(pool.clone(), Ledger, options);
    books.migrate().await?;
    let client = Client::connect(own_log(&node, "branches").await?, books.clone()).await?;
    open_accounts(&client, &books).await?;

    let carriers = client.carriers(Branches { books: books.clone() }).registered("branches");
    tokio::spawn(carriers.clone().run());
    order(&client, &books, transfers).await?;
    settle(&client, &pool, &carriers.all()).await?;
    client.close().await;
    check(&pool).await
}

async fn open(database: &Path) -> anyhow::Result<SqlitePool> {
    let options = SqliteConnectOptions::new().filename(database).create_if_missing(true);
    let pool = SqlitePool::connect_with(options).await?;
    for table in ledger::TABLES {
        sqlx::query(*table).execute(&pool).await?;
    }
    Ok(pool)
}

async fn open_accounts(client: &Client, books: &Books) -> anyhow::Result<()> {
    for n in 0..BRANCHES * ACCOUNTS_OF_A_BRANCH {
        let account = nth_account(n);
        let cents = OPENING_CENTS;
        client.submit(Open { books: books.clone(), account, cents }).await.into_result()?;
    }
    Ok(())
}

/// The accounts of the branches in turn.
fn nth_account(n: i64) -> Account {
    n % BRANCHES * 100 + n / BRANCHES % ACCOUNTS_OF_A_BRANCH
}

/// Every tenth one is to an account that nobody has.
fn nth_transfer(number: i64) -> Transfer {
    let from = nth_account(number);
    let to = nth_account(number * 7 + 1);
    let to = if number % 10 == 9 { to + ACCOUNTS_OF_A_BRANCH } else { to };
    Transfer { number, from, to, cents: 100 + number * 997 % 800 }
}

async fn order(client: &Client, books: &Books, transfers: i64) -> anyhow::Result<()> {
    let numbers: Vec<i64> = (0..transfers).collect();
    for numbers in numbers.chunks(AT_ONCE) {
        let send = |number: &i64| Send { books: books.clone(), transfer: nth_transfer(*number) };
        let sent: Vec<_> = numbers.iter().map(|number| client.submit(send(number))).collect();
        for (number, sent) in numbers.iter().zip(sent) {
            match sent.await {
                Outcome::Committed(_) | Outcome::Ignored => {}
                other => bail!("transfer {number} could not be ordered: {other:?}"),
            }
        }
        println!("ordered {} of {transfers}", numbers[numbers.len() - 1] + 1);
    }
    Ok(())
}

/// Waits until no money is on its way. What comes back takes one more round.
async fn settle(
    client: &Client,
    pool: &SqlitePool,
    carriers: &[Carrier<Branches>],
) -> anyhow::Result<()> {
    loop {
        client.flush().await?;
        let (_, _, on_their_way) = ledger::totals(pool).await?;
        if on_their_way == 0 {
            return Ok(());
        }
        for (carrier, branch) in carriers.iter().zip(0..) {
            let behind = carrier.behind().await?;
            println!(
                "{on_their_way} cents on their way; branch {branch} has {behind} entries to carry"
            );
            carrier.carried(client.end_of(PartitionId(branch)).await?).await?;
        }
    }
}

async fn check(pool: &SqlitePool) -> anyhow::Result<()> {
    for (state, transfers) in ledger::states(pool).await? {
        println!("{state:>10}  {transfers:>6}");
    }
    let (accounts, cents, _) = ledger::totals(pool).await?;
    let opened = BRANCHES * ACCOUNTS_OF_A_BRANCH;
    ensure!(accounts == opened, "{opened} accounts were opened, and there are {accounts}");
    let expected = opened * OPENING_CENTS;
    ensure!(cents == expected, "{expected} cents were paid in, and there are {cents}");
    println!("ok    money is conserved, and none is on its way");
    Ok(())
}
