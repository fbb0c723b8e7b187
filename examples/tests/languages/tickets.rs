//! Runs the ticket service in three languages on one log, without a database, while instances and nodes are killed.

use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::time::timeout;
use waltz_bench::cluster::{ClusterPlan, LocalCluster};
use waltz_client::{Client, ClientConfig, FeedOptions, NoDatabase, Query};
use waltz_examples::own_log;
use waltz_examples::tickets::report::Report;
use waltz_examples::tickets::{BoxOffice, commands};

use crate::instance::{Example, Instance, LANGUAGES, Site};
use crate::program;

const PRICE: i64 = 30;
const MONEY: i64 = 1000;
const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a wheel and a jar"]
async fn three_languages_sell_tickets_through_kills() -> anyhow::Result<()> {
    let nodes = tempfile::tempdir()?;
    let folder = tempfile::tempdir()?;
    let mut cluster = LocalCluster::start(&ClusterPlan::new(program(), nodes.path())).await?;
    let addresses = cluster.addresses();
    own_log(&addresses[0], "tickets").await?;
    let site = Site {
        folder: folder.path().into(),
        nodes: addresses.join(","),
        example: Example::Tickets,
    };
    site.install().await?;
    let config = ClientConfig::new(addresses).log("tickets").request_timeout(PATIENCE);
    let client = Client::connect(config, NoDatabase::newest()).await?;
    let logs =
        || LANGUAGES.map(|it| std::fs::read_to_string(site.log(it)).unwrap_or_default()).concat();
    sell(&site, &mut cluster, &client)
        .await
        .with_context(|| format!("the instances have logged:\n{}", logs()))?;
    client.close().await;
    Ok(cluster.stop(PATIENCE).await?)
}

async fn sell(site: &Site, cluster: &mut LocalCluster, client: &Client) -> anyhow::Result<()> {
    let [rust, java, python] = LANGUAGES.map(|language| site.start(language));
    let mut all = [rust?, java?, python?];
    let office = BoxOffice::new(client);
    ask_all(&mut all, |number| format!("open,customer {number},{MONEY}")).await?;
    let rounds: usize = if crate::is_long() { 6 } else { 3 };
    for round in 0..rounds {
        let show = format!("show {round}");
        let victim = round % 3;
        let first = 10 * round;
        let heir = (victim + 1 + round / 3) % 3;
        ask(&mut all[victim], &format!("announce,{show},3,{PRICE}")).await?;
        let unpaid = ask(&mut all[victim], &format!("buy,{show},{},nobody", first + 4)).await?;
        ensure!(unpaid == "no ticket", "a customer without money got {unpaid}");

        // An instance dies as soon as its reservation is in the log, and another language finishes the sale.
        let partition = office.shows.partition(&show);
        let buy = format!("buy,{show},{},customer 0", first + 3);
        let shows = FeedOptions::new().query(Query::new().event("show"));
        let mut feed = client.feed_with(partition, client.end_of(partition).await?, shows);
        tokio::select! {
            reserved = feed.next() => drop(reserved.context("the feed has ended")??),
            answer = ask(&mut all[victim], &buy) => drop(answer?),
        }
        all[victim].kill().await?;
        all[victim] = site.start(LANGUAGES[victim])?;
        let seat = ask(&mut all[heir], &buy).await?;
        ensure!(seat == "seat 1", "{buy} got {seat}");
        ask(&mut all[victim], "balance,nobody").await?;

        // All languages compete for the last two seats while a node dies.
        let rush =
            ask_all(&mut all, |number| format!("buy,{show},{},customer {number}", first + number));
        let (seats, killed) = tokio::join!(rush, cluster.kill(victim));
        killed?;
        cluster.restart(victim).await?;
        let mut seats = seats?;
        seats.sort();
        ensure!(seats == ["seat 2", "seat 3", "sold out"], "{show} has sold {seats:?}");
        ask(&mut all[heir], &format!("refund,{show},{}", first + 3)).await?;
    }

    let report = Report::build(client).await?;
    let rounds = rounds as i64;
    ensure!(
        (report.sold, report.returned, report.doubles) == (2 * rounds, rounds, 0),
        "{report:?}"
    );
    ensure!(office.balance("box office").await? == report.sold * PRICE, "the takings are wrong");
    let mut total = 0;
    for account in ["box office", "customer 0", "customer 1", "customer 2"] {
        let line = format!("balance,{account}");
        let balance = commands::answer(&office, &line).await;
        let told = ask_all(&mut all, |_| line.clone()).await?;
        ensure!(told.iter().all(|one| *one == balance), "{account} has {balance}, not {told:?}");
        total += balance.parse::<i64>()?;
    }
    ensure!(total == 3 * MONEY, "the accounts have {total} in all");
    for instance in all {
        instance.finish().await?;
    }
    Ok(())
}

/// Repeats a command until it has an outcome.
async fn ask(instance: &mut Instance, line: &str) -> anyhow::Result<String> {
    let mut answer = "failed: there is no answer".to_owned();
    let repeating = timeout(PATIENCE, async {
        while answer.starts_with("failed") {
            answer = instance.ask(line).await?;
        }
        anyhow::Ok(())
    });
    repeating.await.with_context(|| format!("{line} {answer}"))??;
    Ok(answer)
}

async fn ask_all(
    [rust, java, python]: &mut [Instance; 3],
    line: impl Fn(usize) -> String,
) -> anyhow::Result<[String; 3]> {
    let lines = [0, 1, 2].map(line);
    Ok(tokio::try_join!(ask(rust, &lines[0]), ask(java, &lines[1]), ask(python, &lines[2]))?.into())
}
