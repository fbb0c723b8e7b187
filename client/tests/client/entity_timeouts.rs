//! Tests that calls of entities end at their timeout, and tell the truth about their changes.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::Instant;
use waltz_client::errors::{AppendError, EntityError};
use waltz_client::operator::NodeId;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, Client, DecideError, Entities, Entity, LockId, NoDatabase, PartitionId,
    Partitions, RequestName,
};

const P: PartitionId = PartitionId(0);
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
struct Account(i64);

impl Entity for Account {
    const KIND: &str = "account";
    type Change = i64;

    fn apply(&mut self, amount: &i64) {
        self.0 += amount;
    }
}

async fn book(accounts: &Entities<Account>, amount: i64) -> Result<(), EntityError> {
    let booked = accounts.decide("a", move |_| Ok((vec![amount], ()))).await;
    booked.map_err(|DecideError::<Infallible>::Failed(error)| error)
}

/// The account has 1.
async fn start() -> (TestCluster, Client, Entities<Account>) {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    let accounts = client.entities(1);
    book(&accounts.with_timeout(TIMEOUT), 1).await.expect("it is booked");
    (cluster, client, accounts)
}

async fn fails_at_timeout<T: std::fmt::Debug>(
    call: impl Future<Output = Result<T, EntityError>>,
) -> EntityError {
    let began = Instant::now();
    let error = call.await.expect_err("it can't succeed");
    assert!(
        (TIMEOUT..TIMEOUT * 5 / 4).contains(&began.elapsed()),
        "{error} after {:?}",
        began.elapsed()
    );
    error
}

#[tokio::test(start_paused = true)]
async fn calls_that_time_out_before_their_append_leave_no_trace() {
    let (_cluster, client, accounts) = start().await;
    let blocked = AppendRequest::new("?").append_lock(LockId::keyed("account", b"b"));
    let id = client.append(P, blocked).await.expect("it is committed");
    client.set_partitions(Partitions::none()).await.expect("it can");
    let limited = accounts.with_timeout(TIMEOUT);
    let timed_out = EntityError::TimedOut(P);
    assert_eq!(fails_at_timeout(book(&limited, 10)).await, timed_out);
    assert_eq!(fails_at_timeout(limited.read("a", |_| ())).await, timed_out);
    assert_eq!(fails_at_timeout(limited.repair("b", id, vec![], "")).await, timed_out);
    assert!(!timed_out.is_in_doubt());

    client.set_partitions(Partitions::All).await.expect("it can");
    assert_eq!(accounts.read("a", |account| account.0).await, Ok(1));
    assert_eq!(client.end_of(P).await, Ok(id.mark()));
}

#[tokio::test(start_paused = true)]
async fn a_decision_that_was_sent_ends_in_doubt_with_its_attempt() {
    let (cluster, _client, accounts) = start().await;
    cluster.suspend_feeds();
    let error = fails_at_timeout(book(&accounts.with_timeout(TIMEOUT), 10)).await;
    assert!(matches!(error, EntityError::Append(AppendError::InDoubt(_))), "{error}");
    cluster.resume_feeds();
    assert_eq!(accounts.read("a", |account| account.0).await, Ok(11));
}

#[tokio::test(start_paused = true)]
async fn a_short_timeout_leaves_no_other_decision_of_its_transaction_in_doubt() {
    let (cluster, _client, accounts) = start().await;
    cluster.suspend_feeds();
    let impatient = async {
        let error = fails_at_timeout(book(&accounts.with_timeout(TIMEOUT), 10)).await;
        // This one waits behind the append.
        let queued = fails_at_timeout(book(&accounts.with_timeout(TIMEOUT), 1000)).await;
        cluster.resume_feeds();
        (error, queued)
    };
    let ((error, queued), patient) = tokio::join!(impatient, book(&accounts, 100));
    assert!(error == EntityError::InDoubt(P) && error.is_in_doubt(), "{error}");
    assert_eq!((queued, patient), (EntityError::TimedOut(P), Ok(())));
    assert_eq!(accounts.read("a", |account| account.0).await, Ok(111));
}

#[tokio::test(start_paused = true)]
async fn reads_and_named_calls_wait_through_an_outage_until_their_own_timeout() {
    let (cluster, client, accounts) = crate::entity_support::start().await;
    crate::entity_support::change(&accounts, "a", 5).await.unwrap();
    let timeout = Duration::from_secs(100);
    let accounts = accounts.with_timeout(timeout);
    cluster.stop_node(NodeId(1)).await;
    let named =
        client.decide([accounts.entity("b")], |_| Ok::<_, ()>(([vec![1]], ()))).request("b");
    let plain = AppendRequest::new("").timeout(timeout);
    let outage = async {
        tokio::time::sleep(Duration::from_secs(25)).await;
        cluster.start_node(NodeId(1));
    };
    let (read, decided, appended, ()) = tokio::join!(
        accounts.read("a", |it| it.0),
        named.into_future(),
        client.append_once(P, plain, RequestName::new("c"), None),
        outage
    );
    assert_eq!((read, decided, appended.map(drop)), (Ok(5), Ok(()), Ok(())));
}
