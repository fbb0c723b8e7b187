//! A test as the store's developers would write it: one request after the other, with no race and no rebuild.

use std::time::Duration;

use waltz_client::testing::TestCluster;
use waltz_client::workers::Timer;
use waltz_client::{AppendRequest, Client, NoDatabase, PartitionId};
use waltz_examples::store::event::Request::{Order, Register, Withdraw};
use waltz_sql::sqlx::sqlite::SqliteConnectOptions;
use waltz_sql::sqlx::{self, SqlitePool};
use waltz_sql::testing::Checks;

use super::service::Store;

const ADA: u32 = 7;
const BO: u32 = 8;

pub(super) async fn with_store(test: impl AsyncFnOnce(&Store, &Client)) {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::with_partitions(4);
    let [pool, keys] = ["store", "keys"].map(|name| {
        let file = SqliteConnectOptions::new().filename(directory.path().join(name));
        SqlitePool::connect_lazy_with(file.create_if_missing(true))
    });
    let store = Store::start(pool, keys, async |it| cluster.client(it).await).await.unwrap();
    let other_service = cluster.client(NoDatabase::newest()).await;
    let test = async |store: &Store| test(store, &other_service).await;
    Checks::new().run(&store.client, &store.database, test(&store)).await;
    store.client.close().await;
}

pub(super) async fn customers_spend_their_wallets() {
    with_store(async |store, other_service| {
        let accepts = async |customer, request| store.submit(customer, request).await.unwrap();
        for (customer, name, town) in [(ADA, "Ada", "London"), (BO, "Bo", "Lund")] {
            let name = name.to_owned();
            let town = town.to_owned();
            assert!(accepts(customer, Register { name, town, cents: 100 }).await);
            assert!(accepts(customer, Order { cents: 40 }).await);
        }
        let timer = Timer::new("reminder", "ada").after(Duration::from_secs(60), "");
        for other in [timer, AppendRequest::new("not JSON").event("parking.paid")] {
            other_service.append(PartitionId(0), other).await.unwrap();
        }
        store.client.flush().await.unwrap();
        assert!(!accepts(ADA, Withdraw { cents: 70 }).await);
        assert!(accepts(ADA, Withdraw { cents: 60 }).await);
        store.erase(BO).await.unwrap();

        let query = sqlx::query_as("SELECT name, wallet FROM customers ORDER BY id");
        let rows: Vec<(Option<String>, i64)> =
            query.fetch_all(store.database.pool()).await.unwrap();
        assert_eq!(rows, [(Some("Ada".to_owned()), 0), (None, 60)]);
    })
    .await;
}
