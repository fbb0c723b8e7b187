//! Writes the applications' part of a sample, into the current directory and through the node that `write.sh` has started.
//! It is compiled with the client of a release, and never with today's.

mod application;
#[cfg(feature = "since-0-2-0")]
mod box_office;
#[cfg(feature = "since-0-1-3")]
mod import;
mod jobs;
mod kafka;
#[cfg(feature = "since-0-1-5")]
mod read_model;
mod shop;
#[cfg(feature = "since-0-2-0")]
mod theatre;

use std::ops::Range;
use std::time::Duration;

use application::{Account, Booked, accounts, book, connect, sqlite};
use serde_json::{Value, json};
use shop::Shop;
use waltz_client::{
    AppendRequest, Client, Entities, NoDatabase, PartitionId, PartitionLocalLock, Query,
    RequestName,
};
use waltz_sql::sqlx::{self, SqlitePool};
use waltz_sql::{SqlCallbacks, SqlKeyStore, SqlOptions};

const SERVER: &str = "127.0.0.1:7461";
const KAFKA: &str = "127.0.0.1:7492";
const FIRST: PartitionId = PartitionId(0);

#[tokio::main]
async fn main() {
    let write = async {
        match std::env::args().nth(1).as_deref() {
            // Runs the services, and exits without closing the worker.
            Some("run") => {
                write_default_log().await;
                run_shop().await;
                write_vaults().await;
                write_entities().await;
                #[cfg(feature = "since-0-1-5")]
                run_read_model().await;
                #[cfg(feature = "since-0-2-0")]
                box_office::run().await;
                #[cfg(feature = "since-0-1-3")]
                jobs::run_schedules().await;
                jobs::run_worker().await;
            }
            // Appends work for the services, which are down.
            Some("fall-behind") => {
                let client = client_of("shop").await;
                append_orders(&client, 6..10).await;
                #[cfg(feature = "since-0-1-3")]
                import::import_customers(&client, 6).await;
                client.close().await;
                jobs::fall_behind().await;
            }
            _ => panic!("usage: sample-writer run|fall-behind"),
        }
    };
    tokio::time::timeout(Duration::from_secs(120), write).await.expect("the writer is stuck");
    std::process::exit(0);
}

async fn client_of(log: &str) -> Client {
    connect(SERVER, log, NoDatabase::newest()).await
}

/// Saves values that are random, for the tests.
fn save(file: &str, value: &Value) {
    std::fs::write(file, value.to_string()).unwrap();
}

async fn until(is_so: impl AsyncFn() -> bool) {
    while !is_so().await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until the first partition has so many transactions with this event.
async fn until_event(client: &Client, event: &str, count: usize) {
    let query = Query::new().event(event);
    until(async || client.history(FIRST, &query).await.unwrap().transactions.len() >= count).await;
}

async fn new_database(file: &str) -> SqlitePool {
    let pool = sqlite(file).await;
    sqlx::query("CREATE TABLE applied (data TEXT NOT NULL)").execute(&pool).await.unwrap();
    pool
}

async fn write_default_log() {
    let client = client_of("default").await;
    let group = AppendRequest::new("debit").followed_by(AppendRequest::new(vec![0, 0xff, 0xfe]));
    client.append(FIRST, group).await.unwrap();
    let (request, name) = (AppendRequest::new("named in Rust"), RequestName::new("order-17"));
    client.append_once(PartitionId(1), request, name, None).await.unwrap();
    client.close().await;
    until(async || kafka::commit(KAFKA, 12, "read by the release")).await;
}

async fn append_orders(client: &Client, numbers: Range<u32>) {
    for number in numbers {
        let order = AppendRequest::new(format!("order {number}"));
        client.append(PartitionId(number % 2), order).await.unwrap();
    }
}

async fn run_shop() {
    let pool = new_database("shop.sqlite").await;
    let options = SqlOptions::default();
    #[cfg(feature = "since-0-1-3")]
    let options = options.skip_import(import::CUSTOMERS);
    let callbacks = SqlCallbacks::with_options(pool.clone(), Shop, options);
    callbacks.migrate().await.unwrap();
    let client = connect(SERVER, "shop", callbacks).await;
    append_orders(&client, 0..4).await;
    until(async || application::applied(&pool).await.len() == 4).await;
    #[cfg(feature = "since-0-1-3")]
    import::import_customers(&client, 4).await;
    #[cfg(feature = "since-0-2-0")]
    client.append(FIRST, AppendRequest::new("passed").event("reviewed")).await.unwrap();
    append_orders(&client, 4..6).await;
    until(async || application::applied(&pool).await.len() == 6).await;
    client.close().await;
    pool.close().await;
}

/// Two logs share a key store. The file `keys-before-erasure.sqlite` is an older backup of that store.
async fn write_vaults() {
    let pool = sqlite("keys.sqlite").await;
    let store = SqlKeyStore::open(pool.clone()).await.unwrap();
    let (people, staff) = (client_of("people").await, client_of("staff").await);
    let (vault, second_vault) = (people.vault(store.clone()), staff.vault(store));
    let mut values = json!({
        "ada": vault.encrypt("ada", "Ada Lovelace").await.unwrap(),
        "bo": vault.encrypt("bo", "Bo Diddley").await.unwrap(),
        "blinded": vault.blind("ada@example.com").await.unwrap(),
    });
    sqlx::query("VACUUM INTO 'keys-before-erasure.sqlite'").execute(&pool).await.unwrap();
    values["cy"] = second_vault.encrypt("cy", "Cy Young").await.unwrap().into();
    save("vault-values", &values);
    vault.erase("bo").await.unwrap();
    people.close().await;
    staff.close().await;
    pool.close().await;
}

async fn write_entities() {
    let client = client_of("accounts").await;
    let entities = accounts(&client);
    book(&entities, "ada", 10).await;
    let transfer =
        |_: [&Account; 2]| Ok::<_, &str>(([vec![Booked::new(20)], vec![Booked::new(-20)]], ()));
    entities.decide_together(["ada", "bo"], transfer).await.unwrap();
    let append_change = async |data: &'static str| {
        let lock = PartitionLocalLock::keyed("account", "ada");
        let change = AppendRequest::new(data).append_lock(lock).label("key.0", "ada");
        client.append(FIRST, change).await.unwrap()
    };
    let unreadable = append_change(r#"{"cents": "thirty"}"#).await;
    append_change(r#"{"cents": 40, "note": "from another program"}"#).await;
    entities.repair("ada", unreadable, vec![Booked::new(30)], "a word").await.unwrap();
    book(&entities, "ada", 50).await;
    write_snapshot(client, accounts).await;
    write_snapshot(client_of("excluded").await, accounts).await;
    #[cfg(feature = "since-0-2-0")]
    write_snapshot(client_of("unversioned").await, |it| it.entities(1).with_snapshots()).await;
}

/// Gives the account `cy` the entries 1, 2 and 3, and a snapshot before the last one.
async fn write_snapshot(client: Client, accounts: fn(&Client) -> Entities<Account>) {
    let entities = accounts(&client);
    book(&entities, "cy", 1).await;
    let long =
        |_: &Account| Ok::<_, &str>((vec![Booked { cents: 2, note: "x".repeat(270_000) }], ()));
    entities.decide("cy", long).await.unwrap();
    until_event(&client, "waltz-snapshot", 1).await;
    book(&entities, "cy", 3).await;
    client.close().await;
}

/// Stops between the repaired change and its repair, where only a row of the marks table shows that it has the repair.
#[cfg(feature = "since-0-1-5")]
async fn run_read_model() {
    let pool = new_database("statements.sqlite").await;
    let model = waltz_sql::ReadModel::new(read_model::Statements { stalls_at: Some(40) });
    let options = SqlOptions::default().max_transactions(std::num::NonZeroUsize::MIN);
    let callbacks = SqlCallbacks::with_options(pool.clone(), model, options);
    callbacks.migrate().await.unwrap();
    let client = connect(SERVER, "accounts", callbacks).await;
    until(async || application::applied(&pool).await.last().is_some_and(|it| it == "ada 30")).await;
    client.close().await;
    pool.close().await;
}
