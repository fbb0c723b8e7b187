//! Runs the inventory example in three languages on one database and one log, while instances and nodes are killed.
//!
//! `WALTZ_TEST_KILLS` sets the number of kills.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use waltz_bench::cluster::{ClusterPlan, LocalCluster};
use waltz_client::{Client, ClientConfig, FeedOptions, Marks, NoDatabase, Utf8, partition_of};
use waltz_core::time::Random;
use waltz_databases::Kind;
use waltz_sql::sqlx::{self, PgPool};

use crate::instance::{Example, LANGUAGES, Site};
use crate::{Database, program};

const WAREHOUSES: [&str; 3] = ["north", "south", "west"];
const PRODUCTS: [&str; 3] = ["apples", "pears", "plums"];
/// Little, so that instances contend for the last pieces.
const STOCK: i64 = 8;
const PATIENCE: Duration = Duration::from_secs(120);

/// The last answer about each order, by warehouse and name.
type Told = BTreeMap<(String, String), String>;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a wheel and a jar"]
async fn three_languages_share_an_inventory_through_kills() -> anyhow::Result<()> {
    let kills = crate::kills(8, 24)?;
    let nodes = tempfile::tempdir()?;
    let folder = tempfile::tempdir()?;
    let database = Database::start(Kind::Postgres)?;
    let url = database.url.clone();
    let pool = PgPool::connect(&url).await?;
    sqlx::raw_sql(include_str!("../../inventory/tables.sql")).execute(&pool).await?;
    let mut cluster = LocalCluster::start(&ClusterPlan::new(program(), nodes.path())).await?;
    let addresses = cluster.addresses();
    let site = Site {
        folder: folder.path().into(),
        nodes: addresses.join(","),
        example: Example::Inventory { database: url },
    };
    site.install().await?;

    let mut shops = Vec::new();
    for (seed, language) in (1..).zip(LANGUAGES) {
        let (killer, kills) = mpsc::channel(1);
        shops.push((killer, tokio::spawn(shop(site.clone(), language, seed, kills))));
    }
    let mut random = Random::new(7);
    for _ in 0..kills {
        sleep(Duration::from_millis(200 + random.bits() % 1000)).await;
        match (random.bits() % 6) as usize {
            node @ 0..3 => {
                cluster.kill(node).await?;
                cluster.restart(node).await?;
            }
            // One that has ended says why below.
            shop => drop(shops[shop - 3].0.send(()).await),
        }
    }
    let mut told = Told::new();
    let shops: Vec<_> = shops.into_iter().map(|(_, shop)| shop).collect();
    for (shop, language) in shops.into_iter().zip(LANGUAGES) {
        let log = || std::fs::read_to_string(site.log(language)).unwrap_or_default();
        let its = shop.await?.with_context(|| format!("{language} has logged:\n{}", log()))?;
        let reserved = its.values().filter(|state| *state == "released").count();
        ensure!(reserved > 0, "{language} has reserved nothing:\n{}", log());
        told.extend(its);
    }
    let count = verify(&addresses, &pool, &told).await?;
    #[expect(clippy::print_stdout, reason = "it says how much it has tried")]
    {
        println!("{count} transactions were applied once, through {kills} kills");
    }
    Ok(cluster.stop(PATIENCE).await?)
}

/// Reserves and releases through one instance until nobody kills it any more. What gets no answer is asked again.
async fn shop(
    site: Site,
    language: &str,
    seed: u64,
    mut kills: mpsc::Receiver<()>,
) -> anyhow::Result<Told> {
    let mut instance = site.start(language)?;
    let mut random = Random::new(seed);
    let mut told = Told::new();
    let stock = PRODUCTS.map(|product| format!("{product}={STOCK}")).join(",");
    let mut due = WAREHOUSES.map(|it| ("deliver", it, "first".to_owned(), stock.clone())).to_vec();
    let mut is_over = false;
    for number in 0.. {
        let Some((verb, warehouse, name, items)) = due.pop() else { break };
        let line = format!("{verb} {warehouse} {name} {items}");
        let asking = async {
            loop {
                tokio::select! {
                    answer = instance.ask(&line) => match answer? {
                        failed if failed.starts_with("failed") => {}
                        answer => return anyhow::Ok(answer),
                    },
                    Some(()) = kills.recv() => {
                        instance.kill().await?;
                        instance = site.start(language)?;
                    }
                }
            }
        };
        let answer = timeout(PATIENCE, asking).await.with_context(|| line.clone())??;
        is_over |= kills.is_closed() && answer == "released";
        if answer == "reserved" {
            ensure!(verb == "reserve", "{line}: {answer}");
            due.push(("release", warehouse, name.clone(), String::new()));
        } else if due.is_empty() && !is_over {
            let mut any = |most: usize| random.bits() as usize % most;
            let first = any(PRODUCTS.len());
            let counts = [1 + any(6), 1 + any(6)];
            let [one, other] = [first, (first + 1) % PRODUCTS.len()].map(|index| PRODUCTS[index]);
            let items = format!("{one}={},{other}={}", counts[0], counts[1]);
            let name = format!("{language}-{number}");
            due.push(("reserve", WAREHOUSES[any(WAREHOUSES.len())], name, items));
        }
        told.insert((warehouse.to_owned(), name), answer);
    }
    let shown = instance.ask("show north").await?;
    ensure!(shown.split(',').count() == PRODUCTS.len(), "it shows {shown}");
    instance.finish().await?;
    Ok(told)
}

/// Compares the log, the database and the answers. Returns how many transactions there are.
async fn verify(nodes: &[String], pool: &PgPool, told: &Told) -> anyhow::Result<usize> {
    let client = Client::connect(ClientConfig::new(nodes), NoDatabase::newest()).await?;
    let mut feed = client.feed_all(Marks::default(), FeedOptions::new().until_now());
    let mut states = Told::new();
    let mut free = BTreeMap::new();
    let mut count = 0;
    while let Some(transaction) = feed.next().await {
        let transaction = transaction?;
        let event = transaction.event().context("no event")?;
        let data = transaction.data(&Utf8).await?;
        let [warehouse, name, items] = data.split(' ').collect::<Vec<_>>()[..] else {
            anyhow::bail!("{data} has other words");
        };
        ensure!(transaction.partition() == partition_of(warehouse, client.partitions()));
        let before = states.insert((warehouse.to_owned(), name.to_owned()), event.to_owned());
        let due = (event == "released").then_some("reserved");
        ensure!(before.as_deref() == due, "{data} was {event} after {before:?}");
        for (product, pieces) in items.split(',').filter_map(|item| item.split_once('=')) {
            let free = free.entry((warehouse.to_owned(), product.to_owned())).or_insert(0);
            *free += pieces.parse::<i64>()? * if event == "reserved" { -1 } else { 1 };
            ensure!(*free >= 0, "{data} has reserved what was not there");
        }
        count += 1;
    }
    // An order that was sold out when it was asked for again may have been on its way before the kill.
    let is_told = |(order, state): &(&_, &String)| told.get(*order) == Some(*state);
    let untold: Vec<_> = states.iter().filter(|one| !is_told(one)).collect();
    let is_late =
        |(order, state): &(&_, &String)| *state == "reserved" && told[*order] == "sold out";
    ensure!(untold.iter().all(is_late), "nobody was told of {untold:?}");
    let mut committed = told.iter().filter(|(_, answer)| *answer != "sold out");
    ensure!(
        committed.all(|(order, answer)| states.get(order) == Some(answer)),
        "an answer is untrue"
    );

    let rows: Vec<(String, String, i64)> =
        sqlx::query_as("SELECT * FROM stock").fetch_all(pool).await?;
    let stored: BTreeMap<_, _> = rows.into_iter().map(|(at, it, free)| ((at, it), free)).collect();
    ensure!(stored == free, "the database has {stored:?}, and the log {free:?}");
    let orders =
        sqlx::query_as("SELECT warehouse, name, state FROM orders").fetch_all(pool).await?;
    let orders = orders.into_iter().map(|(at, name, state)| ((at, name), state));
    ensure!(orders.collect::<Told>() == states, "the database has other orders than the log");
    ensure!(!untold.is_empty() || free.values().all(|free| *free == STOCK), "{free:?} are left");
    Ok(count)
}
