//! Tests waiting until an entity's state meets a condition.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use waltz_client::errors::EntityError;
use waltz_client::testing::TestCluster;
use waltz_client::{Entities, Entity, NoDatabase};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Clone, Default)]
struct Order {
    paid: i64,
}

impl Entity for Order {
    const KIND: &str = "order";
    type Change = i64;

    fn apply(&mut self, cents: &i64) {
        self.paid += cents;
    }
}

async fn pay(orders: &Entities<Order>, key: &str, cents: i64) {
    orders.decide(key, move |_| Ok::<_, ()>((vec![cents], ()))).await.expect("it is paid");
}

#[tokio::test(start_paused = true)]
async fn a_condition_runs_only_after_changes_of_its_entity() {
    let cluster = TestCluster::with_partitions(1);
    let orders = cluster.client(NoDatabase::newest()).await.entities::<Order>(1);
    let other = cluster.client(NoDatabase::newest()).await.entities::<Order>(1);
    pay(&orders, "17", 1).await;
    let runs = Arc::new(AtomicU32::new(0));
    let counted = runs.clone();
    let waiting = orders.wait_until("17", MINUTE, move |order| {
        counted.fetch_add(1, Ordering::Relaxed);
        (order.paid >= 5).then_some(order.paid)
    });
    let paying = async {
        for (orders, key) in [(&other, "18"), (&orders, "17"), (&orders, "18"), (&other, "17")] {
            sleep(MINUTE / 10).await;
            pay(orders, key, 2).await;
        }
    };
    assert_eq!(tokio::join!(waiting, paying).0, Ok(5));
    assert_eq!(runs.load(Ordering::Relaxed), 3);
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_at_once_at_its_timeout_or_with_its_client() {
    let cluster = TestCluster::with_partitions(1);
    let client = cluster.client(NoDatabase::newest()).await;
    let orders = client.entities::<Order>(1);
    pay(&orders, "17", 5).await;
    let paid =
        |key| orders.wait_until(key, MINUTE, |order| (order.paid >= 5).then_some(order.paid));
    assert_eq!(paid("17").await, Ok(5));

    let began = Instant::now();
    assert_eq!(paid("18").await, Err(EntityError::Unmet("18".to_owned())));
    assert_eq!(began.elapsed().as_secs(), MINUTE.as_secs());

    let closing = async {
        sleep(MINUTE / 10).await;
        client.close().await
    };
    assert_eq!(tokio::join!(paid("18"), closing).0, Err(EntityError::Closed));
}
