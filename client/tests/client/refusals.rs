//! Tests that a decision neither refuses a request on an old state, nor appends what its database could not apply.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::sleep;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, CallbackError, ClientCallbacks, Mark, NoDatabase, PartitionId, Transaction,
    TransactionBuilder, TransactionId,
};

const P: PartitionId = PartitionId(0);

/// A slow database that counts the accounts, which are numbered from 0.
#[derive(Debug, Clone, Default)]
struct Accounts(Arc<AtomicU64>);

impl ClientCallbacks for Accounts {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        sleep(Duration::from_millis(50)).await;
        match transaction.event() {
            Some("opened") => _ = self.0.fetch_add(1, Ordering::Relaxed),
            Some("too-long") => return Err("the value is too long".into()),
            _ => {}
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_has_seen_what_was_committed_before_its_call() {
    let cluster = TestCluster::start();
    let accounts = Accounts::default();
    let service = cluster.client(accounts.clone()).await;
    let other = cluster.client(NoDatabase::newest()).await;
    let deposit = |account: u64| {
        let accounts = accounts.clone();
        service.submit_fn(P, move |builder: TransactionBuilder| {
            ready(match account < accounts.0.load(Ordering::Relaxed) {
                true => Ok(builder.commit(())),
                false if account.is_multiple_of(2) => Ok(builder.decline(())),
                false => Err("no such account".into()),
            })
        })
    };
    for account in 0..20 {
        other.append(P, AppendRequest::new("").event("opened")).await.unwrap();
        assert!(deposit(account).await.unwrap().id.is_some(), "account {account} is unknown");
    }
    assert_eq!(deposit(20).await.unwrap().id, None);
    assert!(deposit(21).await.unwrap_err().to_string().contains("no such account"));
}

#[tokio::test(start_paused = true)]
async fn a_decision_on_a_stalled_partition_fails_without_appending() {
    let cluster = TestCluster::start();
    let service = cluster.client(Accounts::default()).await;
    service.append(P, AppendRequest::new("").event("too-long")).await.unwrap();
    let sale = service.submit_fn(P, |builder: TransactionBuilder| ready(Ok(builder.commit(()))));
    let error = sale.await.unwrap_err().to_string();
    assert!(error.contains("transaction 0 fails to apply: the value is too long"), "{error}");
    assert_eq!(service.end_of(P).await, Ok(TransactionId(0).mark()));
}
