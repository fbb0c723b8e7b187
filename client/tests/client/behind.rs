//! Tests out-of-date services: the database reverted to an older state, or an event needs a newer version of the
//! service.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use waltz_client::errors::DatabaseWentBack;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, CallbackError, ClientCallbacks, Mark, NotYetKnown, Outcome, PartitionId,
    PartitionLocalLock, SubmitOptions, Transaction, TransactionBuilder, TransactionContext,
};

const P: PartitionId = PartitionId(0);

/// The seats that are sold, as a service's database has them, with their mark.
#[derive(Debug, Clone, Default)]
struct Seats(Arc<Mutex<State>>);

#[derive(Debug, Clone, Copy, Default)]
struct State {
    sold: u64,
    mark: Mark,
    knows_refunds: bool,
}

impl Seats {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientCallbacks for Seats {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(if partition == P { self.state().mark } else { Mark::NONE })
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let mut state = self.state();
        if transaction.id() != state.mark.next() {
            return Err(DatabaseWentBack::new(format!("it has {}", state.mark)).into());
        }
        match transaction.event() {
            Some("refunded") if !state.knows_refunds => {
                return Err(NotYetKnown::new("event refunded").into());
            }
            Some("refunded") => state.sold -= 1,
            _ => state.sold += 1,
        }
        state.mark = Mark::at(transaction.id());
        Ok(())
    }
}

/// Buys the only seat, as it is in some copy of the database.
struct Buy(Seats);

impl TransactionContext for Buy {
    fn partition(&self, _: u32) -> PartitionId {
        P
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let State { sold, mark, .. } = *self.0.state();
        builder.computed_at(mark).write_lock(PartitionLocalLock::new("seat", 1));
        Ok(sold == 0)
    }
}

#[tokio::test(start_paused = true)]
async fn what_was_read_in_an_old_copy_is_judged_by_the_mark_of_that_copy() {
    let cluster = TestCluster::with_partitions(4);
    let seats = Seats::default();
    let client = cluster.client(seats.clone()).await;
    let bought = client.submit(Buy(seats.clone())).await;
    assert!(matches!(bought, Outcome::Committed(_)), "{bought:?}");

    let copy = Seats::default();
    let once = SubmitOptions::default().retries(0);
    let refused = client.submit_with(Buy(copy.clone()), once).await;
    assert!(matches!(refused, Outcome::Failed(_)), "{refused:?}");
    let waiting = client.submit(Buy(copy.clone()));
    *copy.state() = *seats.state();
    let bought = waiting.await;
    assert!(matches!(bought, Outcome::Ignored), "the copy has caught up: {bought:?}");
}

#[tokio::test(start_paused = true)]
async fn a_client_goes_back_with_its_database() {
    let cluster = TestCluster::with_partitions(4);
    let seats = Seats::default();
    let client = cluster.client(seats.clone()).await;
    for _ in 0..3 {
        client.append(P, AppendRequest::new("sold")).await.expect("it is committed");
    }
    *seats.state() =
        State { sold: 1, mark: Mark::at(waltz_client::TransactionId(0)), ..State::default() };
    client.append(P, AppendRequest::new("sold")).await.expect("it is committed");
    client.flush().await.expect("everything is applied");
    assert_eq!(seats.state().sold, 4);
}

#[tokio::test(start_paused = true)]
async fn an_event_of_a_newer_version_waits_and_nothing_is_decided_before_it() {
    let cluster = TestCluster::with_partitions(4);
    let seats = Seats::default();
    let client = cluster.client(seats.clone()).await;
    for event in ["sold", "refunded"] {
        let append = client.append(P, AppendRequest::new("").event(event));
        append.await.expect("it is committed");
    }
    let error = client.flush().await.expect_err("it is not applied").to_string();
    let why = "transaction 1 is left to a newer version of the application: event refunded";
    assert!(error.contains(why), "{error}");
    assert_eq!(client.standstills()[&P], why);
    let hurried = AppendRequest::new("").timeout(std::time::Duration::from_secs(1));
    let error = client.append(P, hurried).await.expect_err("it is not sent").to_string();
    assert!(error.contains("its deadline passed") && error.contains(why), "{error}");

    let waiting = client.submit(Buy(seats.clone()));
    seats.state().knows_refunds = true;
    let bought = waiting.await;
    assert!(matches!(bought, Outcome::Committed(_)), "after the refund: {bought:?}");
    assert!(client.standstills().is_empty());
}
