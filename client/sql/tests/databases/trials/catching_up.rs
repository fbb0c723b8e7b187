//! Tests a trial that commits only the records of other writers, and leaves its decisions to the next trial.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use sqlx::Sqlite;
use waltz_client::trial::{Trial, TrialSettings};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, Events, Mark, NoDatabase, PartitionId,
    Transaction,
};
use waltz_sql::SqlCallbacks;

use super::{INCREMENT, P, READ};
use crate::scripted::{Scripts, Service, with_trials};

const DEPOSIT: &str = "UPDATE accounts SET cents = cents + 1 WHERE id = 1";
/// A trial takes no decision after this many missing records.
const BURST: u64 = 6;

/// Appends a burst of deposits just before each trial. Every second burst looks like a trial of another instance.
#[derive(Clone)]
struct Interfering {
    database: SqlCallbacks<Sqlite, Scripts>,
    writer: Client,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    own_client: OnceLock<Client>,
    bursts: AtomicU64,
    has_only_caught_up: AtomicBool,
}

impl ClientCallbacks for Interfering {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        self.database.high_water_mark(partition).await
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.database.apply_transaction(transaction).await
    }

    fn events(&self) -> Option<Events> {
        self.database.events()
    }

    fn on_backlog(&self, partition: PartitionId, end: Option<Mark>) {
        self.database.on_backlog(partition, end);
    }

    fn trials(&self) -> Option<TrialSettings> {
        self.database.trials()
    }

    async fn run_trial(&self, trial: Trial) -> Result<(), CallbackError> {
        let mut deposit = AppendRequest::new(DEPOSIT);
        if self.state.bursts.fetch_add(1, Relaxed) % 2 == 1 {
            deposit = deposit.append_lock(self.trials().unwrap().lock());
        }
        for _ in 0..BURST {
            self.writer.append(P, deposit.clone()).await?;
        }
        // This round trip usually ends after the client has received the burst.
        let end = self.state.own_client.get().unwrap().end_of(P).await?;
        self.database.run_trial(trial).await?;
        self.state.has_only_caught_up.fetch_or(self.high_water_mark(P).await? == end, Relaxed);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trial_that_only_catches_up_applies_each_record_once_and_loses_no_decision() {
    let mut service = Service::<Sqlite>::start(with_trials(), 2).await;
    service.client.close().await;
    let writer = Client::connect(service.node.config(), NoDatabase::newest()).await.unwrap();
    let state = Arc::<State>::default();
    let callbacks =
        Interfering { database: service.database.clone(), writer, state: state.clone() };
    service.client = Client::connect(service.node.config(), callbacks).await.unwrap();
    state.own_client.get_or_init(|| service.client.clone());

    let mut decided = 0;
    while !state.has_only_caught_up.load(Relaxed) {
        assert!(decided < 100, "every trial has taken a decision");
        // After an ordinary batch, a trial leaves plain deposits out, and so learns of the other writer.
        service.client.append(P, AppendRequest::new("")).await.unwrap();
        assert_eq!(service.submit(0, READ, INCREMENT).await.unwrap().value, decided);
        decided += 1;
    }
    let deposits = (state.bursts.load(Relaxed) * BURST).cast_signed();
    service.finish(&[[0, decided], [1, deposits]]).await;
}
