//! One instance of the service: a client of the checked load that applies the log to a database.

use std::process::ExitCode;

use clap::Args;
use sqlx::{MySqlPool, PgPool, SqlitePool};
use waltz_bench::checked::Counters;
use waltz_bench::checked::client::{self, ClientArgs};
use waltz_client::{CallbackError, Transaction};
use waltz_sql::{SqlApply, SqlCallbacks, SqlOptions, sqlx};

use super::ledger::{Applied, Book, COUNTERS, Ledger};

/// How an instance ends whose database and log don't fit.
const BROKEN: i32 = 3;

#[derive(Debug, Args)]
pub(crate) struct InstanceArgs {
    /// The database.
    #[arg(long)]
    url: String,

    #[command(flatten)]
    client: ClientArgs,
}

/// A transaction does not fit its database: nothing can go on.
pub(crate) fn give_up(transaction: &Transaction, error: &CallbackError) {
    let partition = transaction.partition();
    let id = transaction.id();
    tracing::error!("{partition} {id} can't be applied: {error}");
    std::process::exit(BROKEN);
}

pub(crate) fn run(args: &InstanceArgs) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let url = args.url.as_str();
        match url.split(':').next() {
            Some("postgres") => serve(args, PgPool::connect_lazy(url)?).await,
            Some("mysql") => serve(args, MySqlPool::connect_lazy(url)?).await,
            _ => serve(args, SqlitePool::connect_lazy(url)?).await,
        }
    })
}

async fn serve<B: Book>(args: &InstanceArgs, book: B) -> anyhow::Result<ExitCode>
where
    Ledger: SqlApply<B::Database>,
    Applied<B::Database>: Counters,
{
    // Trials would hide a missed conflict between the locks of two instances.
    let options = SqlOptions::default().without_trials();
    let callbacks = SqlCallbacks::with_options(book.pool(), Ledger, options);
    callbacks.migrate().await?;
    client::run(&args.client, callbacks.clone(), Applied(callbacks), COUNTERS).await?;
    Ok(ExitCode::SUCCESS)
}
