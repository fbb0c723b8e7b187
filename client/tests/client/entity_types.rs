//! Tests decisions on entities of several types.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use waltz_client::errors::EntityError;
use waltz_client::testing::TestCluster;
use waltz_client::workers::{Job, JobError, WorkerOptions};
use waltz_client::{
    Client, DecideError, Entities, Entity, LockKind, PartitionId, PartitionLocalLock, Partitions,
    Query, Transaction,
};

use crate::combined::{event, find, tag};
use crate::entity_support::{
    Account, Accounts, LATENCY, P, ROUND_TRIP, balance, change, distant, failure, instance, start,
};
use crate::workers::{SECOND, done, expect, options, order};

const PRICE: i64 = 5;

/// How many items are in stock.
#[derive(Clone, Default)]
struct Listing(i64);

impl Entity for Listing {
    const KIND: &str = "listing";
    type Change = i64;

    fn apply(&mut self, items: &i64) {
        self.0 += items;
    }
}

/// The stages that an order has been through.
#[derive(Clone, Default)]
struct Order(Vec<String>);

impl Entity for Order {
    const KIND: &str = "order";
    type Change = String;

    fn apply(&mut self, stage: &String) {
        self.0.push(stage.clone());
    }
}

type Changes = (Vec<i64>, Vec<i64>, Vec<String>);

/// Returns the stock that is left. It leaves an overdraft to the account's `apply`.
fn checkout((listing, ..): (&Listing, &Account, &Order)) -> Result<(Changes, i64), &'static str> {
    match listing.0 {
        0 => Err("sold out"),
        stock => Ok(((vec![-1], vec![-PRICE], vec!["placed".to_owned()]), stock - 1)),
    }
}

struct Shop {
    client: Client,
    listings: Entities<Listing>,
    accounts: Accounts,
    orders: Entities<Order>,
}

impl Shop {
    fn new(client: Client) -> Self {
        let (listings, accounts) = (client.entities(1), client.entities(1));
        Self { listings, accounts, orders: client.entities(1), client }
    }

    /// Starts with this stock of the listing `lamp`, and this balance of the account `ada`.
    async fn start(stock: i64, money: i64) -> (TestCluster, Self) {
        let (cluster, client, _) = start().await;
        let shop = Self::new(client);
        change(&shop.listings, "lamp", stock).await.unwrap();
        change(&shop.accounts, "ada", money).await.unwrap();
        (cluster, shop)
    }

    async fn buy(&self, buyer: &str, order: &str) -> Result<i64, DecideError<&'static str>> {
        let Self { client, listings, accounts, orders } = self;
        let entities = (listings.entity("lamp"), accounts.entity(buyer), orders.entity(order));
        client.decide(entities, checkout).await
    }

    /// The stock, Ada's balance and the number of an order's stages, all at one moment.
    async fn states(&self, order: &str) -> (i64, i64, usize) {
        let Self { client, listings, accounts, orders } = self;
        let entities = (listings.entity("lamp"), accounts.entity("ada"), orders.entity(order));
        let read = client.decide(entities, |(listing, account, order)| {
            Ok::<_, Infallible>((Changes::default(), (listing.0, account.0, order.0.len())))
        });
        read.await.unwrap()
    }

    async fn newest(&self, count: usize) -> Vec<Transaction> {
        let mut all = find(&self.client, Query::new()).await;
        all.split_off(all.len() - count)
    }
}

fn events(transactions: &[Transaction]) -> Vec<&str> {
    transactions.iter().map(|it| it.event().unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn each_changed_type_gets_a_record_in_one_group() {
    let (cluster, shop) = Shop::start(2, 20).await;
    let Shop { client, listings, accounts, orders } = &shop;
    let wallets = ["ada", "shop"].map(|key| accounts.entity(key));
    let entities = (orders.entity("17"), wallets, listings.entity("lamp"));
    let decided = client.decide_with(entities, |(_, [_, _], listing), builder| {
        builder.tag(LockKind::Append, &tag("plan=gold")).followed_by(event("billed"));
        let changes = (vec!["placed".to_owned()], [vec![-PRICE], vec![PRICE]], vec![]);
        Ok::<_, Infallible>((changes, listing.0))
    });
    assert_eq!(decided.await, Ok(2));

    let group = shop.newest(3).await;
    assert_eq!(events(&group), ["order", "account", "billed"]);
    assert!(group.iter().all(|it| it.group() == Some(group[0].id()..=group[2].id())));
    let keys = |it: &Transaction| ["key.0", "key.1"].map(|name| it.label(name).map(str::to_owned));
    assert_eq!(keys(&group[0]), [Some("17".into()), None]);
    assert_eq!(keys(&group[1]), [Some("ada".into()), Some("shop".into())]);
    assert_eq!((Vec::from_iter(group[0].tags()), group[1].tags().count()), (vec!["plan=gold"], 0));
    let unchanged = PartitionLocalLock::keyed("listing", "lamp").id();
    let locks = group.iter().flat_map(Transaction::locks).filter(|(_, id)| *id == unchanged);
    assert_eq!(Vec::from_iter(locks), [(LockKind::Read, unchanged)]);

    let transfer = vec![("ada".to_owned(), -PRICE), ("shop".to_owned(), PRICE)];
    assert_eq!(Accounts::changes(&group[1]).await, Ok(transfer));
    assert_eq!(Accounts::changes(&group[0]).await, Ok(vec![]));
    let placed = vec![("17".to_owned(), "placed".to_owned())];
    assert_eq!(Entities::<Order>::changes(&group[0]).await, Ok(placed));
    assert_eq!(Shop::new(instance(&cluster).await).states("17").await, (2, 15, 1));
}

#[tokio::test(start_paused = true)]
async fn entities_of_different_types_with_the_same_key_keep_their_own_changes() {
    let (cluster, shop) = Shop::start(2, 0).await;
    change(&shop.accounts, "lamp", 20).await.unwrap();
    assert_eq!(shop.buy("lamp", "lamp").await, Ok(1));
    let fresh = Shop::new(instance(&cluster).await);
    assert_eq!(fresh.states("lamp").await, (1, 0, 1));
    assert_eq!(balance(&fresh.accounts, "lamp").await, Ok(15));
}

#[tokio::test(start_paused = true)]
async fn checkouts_share_a_round_and_one_that_fails_changes_no_type() {
    let (_cluster, shop) = Shop::start(4, 20).await;
    shop.buy("ada", "0").await.unwrap();
    let purchases = [("ada", "1"), ("bo", "2"), ("ada", "3"), ("ada", "4"), ("ada", "5")];
    join_all(purchases.map(|(_, order)| shop.states(order))).await;
    balance(&shop.accounts, "bo").await.unwrap();

    let began = Instant::now();
    let results = join_all(purchases.map(|(buyer, order)| shop.buy(buyer, order))).await;
    assert_eq!(began.elapsed(), ROUND_TRIP);
    use DecideError::{Declined, Failed};
    assert!(
        matches!(
            results[..],
            [Ok(2), Err(Failed(EntityError::Rejected(_))), Ok(1), Ok(0), Err(Declined("sold out"))]
        ),
        "{results:?}"
    );
    assert_eq!((shop.states("2").await, shop.states("4").await), ((0, 0, 0), (0, 0, 1)));
    // Readers see one group for each checkout.
    for group in shop.newest(9).await.chunks(3) {
        assert_eq!(events(group), ["listing", "account", "order"]);
        assert!(group.iter().all(|it| it.group() == Some(group[0].id()..=group[2].id())));
    }
}

#[tokio::test(start_paused = true)]
async fn a_decision_depends_on_the_types_that_it_only_reads() {
    let (cluster, shop) = Shop::start(1, 0).await;
    let Shop { client, listings, orders, .. } = &Shop::new(distant(&cluster).await);
    let note_stock = async || {
        let entities = (orders.entity("17"), listings.entity("lamp"));
        let noted = client.decide(entities, |(_, listing)| {
            Ok::<_, Infallible>(((vec![listing.0.to_string()], vec![]), listing.0))
        });
        noted.await.unwrap()
    };
    assert_eq!(note_stock().await, 1);
    change(&shop.listings, "lamp", 1).await.unwrap();
    assert_eq!(note_stock().await, 2);
}

#[tokio::test(start_paused = true)]
async fn stock_and_money_are_exact_with_three_instances_and_failing_appends() {
    let (cluster, first) = Shop::start(50, 1000).await;
    let shops = [first, Shop::new(instance(&cluster).await), Shop::new(distant(&cluster).await)];
    cluster.set_failure_rate(0.1);
    let buy = async |number: u32| {
        sleep(number * LATENCY).await;
        shops[number as usize % 3].buy("ada", &number.to_string()).await
    };
    let results = join_all((0..90).map(buy)).await;
    let mut stocks = Vec::new();
    for (number, result) in results.iter().enumerate() {
        assert!(matches!(result, Ok(_) | Err(DecideError::Declined(_))), "{result:?}");
        let states = shops[0].states(&number.to_string()).await;
        assert_eq!(states, (0, 1000 - 50 * PRICE, usize::from(result.is_ok())));
        stocks.extend(result.clone());
    }
    stocks.sort_unstable();
    assert_eq!(stocks, Vec::from_iter(0..50));
}

#[tokio::test(start_paused = true)]
async fn a_vec_of_entities_needs_a_list_of_changes_for_each() {
    let (_cluster, client, accounts) = start().await;
    let entities = || Vec::from_iter((0..20).map(|key| accounts.entity(key.to_string())));
    let pay = |lists: i64| {
        client.decide(entities(), move |all| {
            Ok::<_, Infallible>(((0..lists).map(|amount| vec![amount]).collect(), all.len()))
        })
    };
    for lists in [19, 21] {
        let refused = pay(lists).await.map_err(failure);
        assert!(matches!(refused, Err(EntityError::Invalid(_))), "{refused:?}");
    }
    assert_eq!(pay(20).await, Ok(20));
    assert_eq!(balance(&accounts, "18").await, Ok(18));

    let none = client.decide(entities().split_off(20), |_| Ok((vec![], ()))).await.map_err(failure);
    assert!(matches!(none, Err(EntityError::Invalid(_))), "{none:?}");
}

#[tokio::test(start_paused = true)]
async fn a_job_changes_several_types_only_with_its_completion() {
    let (cluster, shop) = Shop::start(2, 20).await;
    let Shop { client, listings, accounts, orders } = &shop;
    let worker = client.worker(WorkerOptions::new("w").event("checkout")).await.unwrap();
    // One entity of the job makes the whole decision part of it.
    let buy = async |job: &Job| {
        let wallet = accounts.within(job).entity("ada");
        client.decide((listings.entity("lamp"), wallet, orders.entity("17")), checkout).await
    };
    client.append(P, event("checkout")).await.unwrap();
    let job = expect(&worker, "text").await;
    assert_eq!(buy(&job).await, Ok(1));
    let other = Shop::new(instance(&cluster).await);
    assert_eq!(other.states("17").await, (2, 20, 0));
    change(&other.listings, "lamp", 1).await.unwrap();
    let outdated = job.complete(Some(done())).await;
    assert!(matches!(outdated, Err(JobError::Conflict(_))), "{outdated:?}");

    let job = expect(&worker, "text").await;
    assert_eq!(buy(&job).await, Ok(2));
    job.complete(Some(done())).await.unwrap();
    assert_eq!((shop.states("17").await, other.states("17").await), ((2, 15, 1), (2, 15, 1)));
    let group = find(client, Query::new().event("done")).await[0].group();
    let all = find(client, Query::new()).await;
    let members = Vec::from_iter(all.into_iter().filter(|it| it.group() == group));
    assert_eq!(events(&members), ["waltz-jobs", "listing", "account", "order", "done"]);
}

/// Adds 1 to a listing and to an account.
async fn restock(
    client: &Client,
    listings: &Entities<Listing>,
    accounts: &Accounts,
    key: &str,
) -> Result<(), EntityError> {
    let entities = (listings.entity("lamp"), accounts.entity(key));
    client.decide(entities, |_| Ok(((vec![1], vec![1]), ()))).await.map_err(failure)
}

#[tokio::test(start_paused = true)]
async fn entities_of_other_partitions_clients_or_jobs_are_refused() {
    let (cluster, client, _) = start().await;
    let (listings, accounts): (_, Accounts) = (client.entities(1), client.entities(2));
    let key_in = |partition| {
        ["a", "b", "c", "d", "e", "f"].into_iter().find(|key| accounts.partition(key) == partition)
    };
    let (near, far) = (key_in(P).unwrap(), key_in(PartitionId(1)).unwrap());
    let apart = restock(&client, &listings, &accounts, far).await;
    assert_eq!(apart, Err(EntityError::Apart("lamp".to_owned(), far.to_owned())));

    let other = instance(&cluster).await;
    let worker = client.worker(options()).await.unwrap();
    order(&client, "a", "").await;
    order(&client, "b", "").await;
    let jobs = [expect(&worker, "").await, expect(&worker, "").await];
    for (client, listings, accounts, cause) in [
        (&client, listings.clone(), other.entities(2), "client"),
        (&other, listings.clone(), accounts.clone(), "client"),
        (&client, listings.within(&jobs[0]), accounts.within(&jobs[1]), "job"),
    ] {
        let refused = restock(client, &listings, &accounts, near).await;
        assert!(
            matches!(&refused, Err(EntityError::Invalid(reason)) if reason.contains(cause)),
            "{refused:?}"
        );
    }
    assert!(find(&client, Query::new().event("listing")).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn two_handles_of_a_type_name_the_same_entities() {
    let (cluster, client, one) = start().await;
    let two: Accounts = client.entities(1);
    let deposit = async |key| {
        let entities = (one.entity("a"), two.entity(key));
        client.decide(entities, |_| Ok(((vec![1], vec![2]), ()))).await.map_err(failure)
    };
    assert_eq!(deposit("a").await, Err(EntityError::Twice("a".to_owned())));
    assert_eq!(deposit("b").await, Ok(()));

    // Each handle sees the changes of the other, also those that have only just been decided.
    let count = async |accounts: &Accounts| {
        accounts.decide("b", |it| Ok::<_, Infallible>((vec![1], it.0))).await.unwrap()
    };
    let mut seen = join_all([&one, &two, &one, &two].map(count)).await;
    seen.sort_unstable();
    assert_eq!(seen, [2, 3, 4, 5]);
    for accounts in [one, two, instance(&cluster).await.entities(1)] {
        assert_eq!((balance(&accounts, "a").await, balance(&accounts, "b").await), (Ok(1), Ok(6)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_decision_has_the_shortest_timeout_of_its_handles() {
    let (_cluster, Shop { client, listings, accounts, .. }) = Shop::start(0, 0).await;
    client.set_partitions(Partitions::none()).await.unwrap();
    let (listings, accounts) = (listings.with_timeout(5 * SECOND), accounts.with_timeout(SECOND));
    let began = Instant::now();
    assert_eq!(restock(&client, &listings, &accounts, "ada").await, Err(EntityError::TimedOut(P)));
    assert!(
        began.elapsed().abs_diff(SECOND) <= Duration::from_millis(100),
        "{:?}",
        began.elapsed()
    );
}
