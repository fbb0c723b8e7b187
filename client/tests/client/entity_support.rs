//! Shared helpers for the tests of entities' refusals, turns, tags, names and types.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use waltz_client::errors::EntityError;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    AppendRequest, Client, DecideError, Entities, Entity, LockId, NoDatabase, PartitionId,
};

pub(crate) const P: PartitionId = PartitionId(0);
pub(crate) const LATENCY: Duration = Duration::from_millis(1);
pub(crate) const ROUND_TRIP: Duration = LATENCY.saturating_mul(2);
/// How much longer the round trips of a [`distant`] client take.
pub(crate) const DISTANCE: Duration = Duration::from_millis(30);

/// A balance, whose `apply` rejects an overdraft.
#[derive(Debug, Clone, Default)]
pub(crate) struct Account(pub(crate) i64);

impl Entity for Account {
    const KIND: &str = "account";
    type Change = i64;

    fn apply(&mut self, amount: &i64) {
        assert!(self.0 + amount >= 0, "{} is overdrawn", self.0);
        self.0 += amount;
    }
}

pub(crate) type Accounts = Entities<Account>;

pub(crate) fn config() -> TestClusterConfig {
    TestClusterConfig { latency: LATENCY, partitions: 2, ..Default::default() }
}

pub(crate) async fn start() -> (TestCluster, Client, Accounts) {
    let cluster = TestCluster::start_with(config()).unwrap();
    let client = instance(&cluster).await;
    (cluster, client.clone(), client.entities(1))
}

pub(crate) async fn instance(cluster: &TestCluster) -> Client {
    cluster.client(NoDatabase::newest()).await
}

pub(crate) async fn distant(cluster: &TestCluster) -> Client {
    let config = cluster.client_config();
    cluster.connect_with_delay(DISTANCE, config, NoDatabase::newest()).await.unwrap()
}

/// The error of a decision that never declines.
pub(crate) fn failure(DecideError::Failed(error): DecideError<Infallible>) -> EntityError {
    error
}

/// Appends one change, whatever the entity's state is.
pub(crate) async fn change<E: Entity<Change: Clone>>(
    entities: &Entities<E>,
    key: &str,
    change: E::Change,
) -> Result<(), EntityError> {
    entities.decide(key, move |_| Ok((vec![change.clone()], ()))).await.map_err(failure)
}

pub(crate) async fn balance(accounts: &Accounts, key: &str) -> Result<i64, EntityError> {
    accounts.read(key, |account| account.0).await
}

/// A transaction of another program that changes an account's lock, and does not say why.
pub(crate) fn bare_lock(key: &str, data: impl ToString) -> AppendRequest {
    AppendRequest::new(data.to_string()).append_lock(LockId::keyed("account", key.as_bytes()))
}

/// A change of an account, as another program appends it.
pub(crate) fn foreign_change(key: &str, data: impl ToString) -> AppendRequest {
    bare_lock(key, data).event("account").label("key.0", key)
}

/// Counts how often decisions run. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct Runs(Arc<AtomicUsize>);

impl Runs {
    pub(crate) fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}
