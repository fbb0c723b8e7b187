//! Tests that a database follows one log: another one is refused, however long it is.

use std::sync::{Arc, Mutex, PoisonError};

use waltz_client::errors::{AppendError, ClientError, FeedError, SubmitError};
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, CallbackError, ClientCallbacks, CreationId, FeedOptions, FeedStart, Mark,
    NoDatabase, Outcome, PartitionId, Transaction, TransactionBuilder, TransactionContext,
    TransactionId,
};

const P: PartitionId = PartitionId(0);

/// What an application keeps of partition 0.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<Stored>>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Stored {
    applied: u64,
    log: Option<CreationId>,
    /// How often it can't be written to.
    failures: u32,
    /// How its feed ended.
    ended: Option<FeedError>,
}

impl Database {
    fn stored(&self) -> std::sync::MutexGuard<'_, Stored> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientCallbacks for Database {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        let applied = if partition == P { self.stored().applied } else { 0 };
        Ok(Mark::before(TransactionId(applied)))
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        let start = self.high_water_mark(partition).await?.into();
        let log = self.stored().log.filter(|_| partition == P);
        Ok(FeedStart { start, log })
    }

    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        let mut stored = self.stored();
        if partition != P {
            return Ok(());
        }
        if let Some(left) = stored.failures.checked_sub(1) {
            stored.failures = left;
            return Err("the database is away".into());
        }
        assert_eq!(stored.log.replace(log), None, "it is told once");
        Ok(())
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let mut stored = self.stored();
        assert!(stored.log.is_some(), "the log is known before anything of it is applied");
        assert_eq!(transaction.id(), TransactionId(stored.applied));
        stored.applied += 1;
        Ok(())
    }

    fn on_feed_end(&self, partition: PartitionId, error: &FeedError) {
        assert_eq!(partition, P, "other partitions go on");
        assert_eq!(self.stored().ended.replace(error.clone()), None);
    }
}

struct Deposit;

impl TransactionContext for Deposit {
    fn partition(&self, _: u32) -> PartitionId {
        P
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        builder.data_bytes("5 EUR");
        Ok(true)
    }
}

/// A cluster whose partition 0 has so many transactions.
async fn cluster_with(records: u64) -> TestCluster {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    for id in 0..records {
        assert_eq!(client.append(P, AppendRequest::new("x")).await, Ok(TransactionId(id)));
    }
    client.close().await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_longer_log_in_the_place_of_the_one_that_was_followed_is_refused() {
    let former = cluster_with(3).await;
    let cluster = cluster_with(7).await;
    let database = Database::default();
    let client = former.client(database.clone()).await;
    client.flush().await.expect("everything is applied");
    client.close().await;
    let before = database.stored().clone();
    assert_eq!(before.applied, 3);

    let client = cluster.client(database.clone()).await;
    let refused = client.append(P, AppendRequest::new("x")).await;
    assert!(matches!(refused, Err(AppendError::TimedOut { partition: P, .. })), "{refused:?}");
    let outcome = client.submit(Deposit).await;
    assert!(matches!(outcome, Outcome::Failed(SubmitError::MountTimeout { .. })), "{outcome:?}");
    let flushed = client.flush().await;
    assert!(matches!(flushed, Err(ClientError::Refused(_))), "{flushed:?}");
    let stored = database.stored().clone();
    let Some(FeedError::OtherLog { partition: P, client: followed, log }) = stored.ended else {
        panic!("another log is followed: {stored:?}");
    };
    assert_eq!(Some(followed), before.log);
    assert_ne!(followed, log);
    assert_eq!(Stored { ended: None, ..stored }, before, "nothing was applied");
    let elsewhere = client.append(PartitionId(1), AppendRequest::new("x")).await;
    assert_eq!(elsewhere, Ok(TransactionId(0)), "other partitions go on");
    let reader = cluster.client(NoDatabase::newest()).await;
    let next = reader.append(P, AppendRequest::new("x")).await;
    assert_eq!(next, Ok(TransactionId(7)), "nothing was appended");
}

#[tokio::test(start_paused = true)]
async fn a_database_that_is_away_stores_its_log_before_anything_else() {
    let cluster = cluster_with(3).await;
    let database = Database::default();
    database.stored().failures = 5;
    let client = cluster.client(database.clone()).await;
    assert_eq!(client.append(P, AppendRequest::new("x")).await, Ok(TransactionId(3)));
    client.flush().await.expect("everything is applied");
    let stored = database.stored().clone();
    assert_eq!((stored.applied, stored.failures, stored.ended), (4, 0, None));
}

#[tokio::test(start_paused = true)]
async fn a_feed_goes_on_in_the_log_where_it_was() {
    let former = cluster_with(3).await;
    let cluster = cluster_with(7).await;
    let client = former.client(NoDatabase::newest()).await;
    let mut feed = client.feed(P, Mark::NONE);
    assert_eq!(feed.log(), None);
    let first = feed.next().await.expect("it goes on").expect("it is there");
    assert_eq!(first.id(), TransactionId(0));
    let mark = feed.mark().expect("it is known");
    let log = feed.log().expect("it is known");
    let options = || FeedOptions::new().log(log);
    let again = client.feed_with(P, mark, options()).next().await;
    assert_eq!(again.expect("it goes on").map(|next| next.id()), Ok(TransactionId(1)));
    let other = cluster.client(NoDatabase::newest()).await;
    let refused = other.feed_with(P, mark, options()).next().await.expect("it ends");
    assert!(
        matches!(refused, Err(FeedError::OtherLog { client: followed, .. }) if followed == log),
        "{refused:?}"
    );
}
