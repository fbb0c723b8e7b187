//! The database of one process. It has only marks. It applies slowly at times, and can go back to an earlier state.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use madsim::time::sleep;
use waltz_client::errors::DatabaseWentBack;
use waltz_client::{CallbackError, ClientCallbacks, Mark, PartitionId, Transaction, TransactionId};
use waltz_core::time::Random;

use super::PARTITIONS;

#[derive(Clone, Default)]
pub(super) struct Database(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    marks: [Mark; PARTITIONS as usize],
    /// How long the next batch takes.
    stall: Duration,
}

impl Database {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nobody panics")
    }

    fn mark(&self, partition: PartitionId) -> Mark {
        self.state().marks[partition.0 as usize]
    }

    pub(super) fn has(&self, transaction: &Transaction) -> bool {
        self.mark(transaction.partition()).includes(transaction.id())
    }

    pub(super) fn stall(&self, time: Duration) {
        self.state().stall = time;
    }

    /// Fails over to a replica that lacks up to 100 transactions of each partition.
    pub(super) fn go_back(&self, random: &mut Random) {
        for mark in &mut self.state().marks {
            *mark = Mark::before(TransactionId(mark.count().saturating_sub(random.bits() % 100)));
        }
    }
}

impl ClientCallbacks for Database {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.mark(partition))
    }

    async fn stored_mark(&self, partition: PartitionId) -> Result<Option<Mark>, CallbackError> {
        sleep(Duration::from_millis(1)).await;
        Ok(Some(self.mark(partition)))
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let stall = std::mem::take(&mut self.state().stall);
        if !stall.is_zero() {
            sleep(stall).await;
        }
        let mark = &mut self.state().marks[transaction.partition().0 as usize];
        if mark.next() < transaction.id() {
            return Err(DatabaseWentBack::new(format!("the database is at {mark}")).into());
        }
        *mark = transaction.id().mark();
        Ok(())
    }
}
