//! Runs in which rival processes carry transfers between two partitions with `Carrier` (`--set carriers`).
//!
//! Each process has a database of its own, which survives its kills. Every transfer must arrive once, and in order.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join;
use madsim::time::sleep;
use waltz_client::legacy::{Delivery, Origin, Recipient};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, Mark, PartitionId, Transaction,
    TransactionBuilder, TransactionId,
};

use crate::plan::Plan;
use crate::workloads::{Stage, TIMEOUT, service_host};

const PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Default)]
struct Database(Arc<Mutex<[Applied; 2]>>);

#[derive(Default)]
struct Applied {
    mark: Mark,
    sent: Vec<TransactionId>,
    received: Vec<Origin>,
}

impl Database {
    fn lock(&self) -> MutexGuard<'_, [Applied; 2]> {
        self.0.lock().expect("nobody panics")
    }

    /// Returns the number of transfers, if each partition has received exactly what the other has sent.
    fn settled(&self) -> Option<u64> {
        let [first, second] = &*self.lock();
        let has_arrived = |from: &Applied, to: &Applied| {
            to.received.iter().map(|origin| &origin.id).eq(&from.sent)
        };
        (has_arrived(first, second) && has_arrived(second, first))
            .then_some((first.sent.len() + second.sent.len()) as u64)
    }
}

impl ClientCallbacks for Database {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.lock()[partition.0 as usize].mark)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let applied = &mut self.lock()[transaction.partition().0 as usize];
        match transaction.label("origin") {
            Some(origin) => applied.received.push(origin.parse()?),
            None => applied.sent.push(transaction.id()),
        }
        applied.mark = transaction.id().mark();
        Ok(())
    }
}

impl Recipient for Database {
    fn concerns(&self, sent: &Transaction) -> bool {
        sent.label("origin").is_none()
    }

    async fn destinations(
        &self,
        sent: &Transaction,
        _: u32,
    ) -> Result<Vec<PartitionId>, CallbackError> {
        Ok(vec![PartitionId(1 - sent.partition().0)])
    }

    async fn last_received(
        &self,
        at: PartitionId,
        from: PartitionId,
    ) -> Result<Option<Origin>, CallbackError> {
        Ok(self.lock()[at.0 as usize]
            .received
            .last()
            .copied()
            .filter(|last| last.partition == from))
    }

    async fn receive(
        &self,
        delivery: &Delivery,
        builder: &mut TransactionBuilder,
    ) -> Result<(), CallbackError> {
        builder.label("origin", delivery.origin.to_string());
        Ok(())
    }
}

/// Makes a plan one of these runs.
pub(crate) fn prepare(plan: &mut Plan) {
    crate::jobs::prepare(plan);
    plan.jobs = false;
    plan.carriers = true;
    plan.retention = Default::default();
}

/// Runs the carriers through the storm. Returns the number of transfers, and the violations.
pub(crate) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    let databases: Vec<_> = (0..stage.plan.services).map(|_| Database::default()).collect();
    let mut random = stage.world.random();
    let end = stage.world.now() + stage.plan.storm;
    let start = |process: usize| {
        let config = stage.client_config();
        let database = databases[process].clone();
        let world = stage.world.clone();
        drop(stage.world.start(&service_host(process as u32), move |host| async move {
            let client = Client::connect_on(host.runtime(), config, database.clone())
                .await
                .expect("nobody gives up");
            let send = async {
                while world.now() < end {
                    // The databases learn from the log what was committed.
                    let _ = client
                        .append(
                            PartitionId(host.random().bits() as u32 % 2),
                            AppendRequest::new(""),
                        )
                        .await;
                    sleep(PAUSE).await;
                }
            };
            let carry = async {
                loop {
                    // A record that the server can't read ends a feed, and its carrier with it.
                    let (_, error) = client.carriers(database.clone()).run().await;
                    assert!(error.to_string().contains("could not be read"), "carriers: {error}");
                    sleep(PAUSE).await;
                }
            };
            join(send, carry).await;
        }));
    };
    (0..databases.len()).for_each(start);
    while stage.world.now() < end {
        sleep(random.between(Duration::ZERO, 10 * PAUSE)).await;
        start(random.bits() as usize % databases.len());
    }
    // A cluster that does not recover is reported by the caller.
    let _ = stage.whole.clone().wait_for(Option::is_some).await;
    let limit = stage.world.now() + TIMEOUT;
    while stage.world.now() < limit {
        sleep(10 * PAUSE).await;
        if let Some(transfers) = databases[0].settled()
            && databases.iter().all(|other| other.settled() == Some(transfers))
        {
            return (transfers, Vec::new());
        }
    }
    (0, vec!["carriers: a transfer is missing, duplicated or out of order".to_owned()])
}
