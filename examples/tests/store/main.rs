//! Runs the store's ordinary test on the correct service, and on one with each of the usual mistakes.

mod mistakes;
mod ordinary;

use waltz_examples::store::service;

#[tokio::test]
async fn the_correct_store_raises_no_alarm() {
    ordinary::customers_spend_their_wallets().await;
}
