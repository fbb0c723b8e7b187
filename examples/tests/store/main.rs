//! Runs the store's ordinary test on the correct service, and on one with each of the usual mistakes.

mod mistakes;
mod ordinary;

use waltz_examples::store::event::Request::{Order, Register};
use waltz_examples::store::service;

#[tokio::test]
async fn the_correct_store_raises_no_alarm() {
    ordinary::customers_spend_their_wallets().await;
}

#[tokio::test]
async fn concurrent_orders_raise_no_alarm() {
    ordinary::with_store(async |store, _| {
        let accepts = async |request| store.submit(7, request).await.unwrap();
        assert!(accepts(Register { name: "Ada".into(), town: "Lund".into(), cents: 100 }).await);
        let order = || accepts(Order { cents: 40 });
        let accepted: [bool; 3] = tokio::join!(order(), order(), order()).into();
        assert_eq!(accepted.into_iter().filter(|&it| it).count(), 2);
    })
    .await;
}
