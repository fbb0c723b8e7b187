//! Sells tickets without a database. Kill it, or a node, and start it again: no seat is sold twice.
#![expect(clippy::print_stdout, reason = "it shows what it did")]

use std::time::{Duration, Instant};

use clap::Parser;
use waltz_client::{Client, NoDatabase};
use waltz_examples::own_log;
use waltz_examples::tickets::report::Report;
use waltz_examples::tickets::{BoxOffice, commands, rush};

/// Sells tickets, and shows a report meanwhile.
#[derive(Debug, Parser)]
struct Arguments {
    /// A node of the cluster
    #[arg(long, default_value = "127.0.0.1:7400")]
    node: String,
    /// How many orders customers make
    #[arg(long, default_value_t = 3000)]
    orders: u64,
    /// Read commands from standard input instead, like the Python and Java programs
    #[arg(long, conflicts_with = "orders")]
    commands: bool,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let Arguments { node, orders, commands } = Arguments::parse();
    let client = Client::connect(own_log(&node, "tickets").await?, NoDatabase::newest()).await?;
    let office = BoxOffice::new(&client);
    let began = Instant::now();
    if commands {
        for line in std::io::stdin().lines() {
            println!("{}", commands::answer(&office, &line?).await);
        }
        return Ok(());
    }
    let mut sales = std::pin::pin!(rush::run(&office, orders));
    loop {
        tokio::select! {
            ended = &mut sales => break ended?,
            report = async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                Report::build(&client).await
            } => println!("{:6} sold so far", report?.sold),
        }
    }
    let took = began.elapsed();
    let report = rush::audit(&client, &office).await?;
    println!("{:6} sold and {} returned, in {took:.1?}", report.sold, report.returned);
    println!("ok    no seat is sold twice, and the money adds up");
    Ok(())
}
