//! The callbacks of an instance. They report what it is fed, and can make its cached entities fall behind the log.

use std::time::Duration;

use madsim::time::sleep;
use waltz_client::{
    CallbackError, ClientCallbacks, FeedStart, Mark, PartitionId, Start, Transaction,
};

use super::observations::Observations;

pub(super) struct Feed {
    pub(super) observations: Observations,
    /// How long after the first instance this one applies each transaction.
    pub(super) delay: Duration,
}

impl ClientCallbacks for Feed {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn feed_start(&self, _: PartitionId) -> Result<FeedStart, CallbackError> {
        Ok(Start::Newest.into())
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let age = self.observations.fed(transaction.partition(), transaction.id().mark());
        if age < self.delay {
            sleep(self.delay - age).await;
        }
        Ok(())
    }
}
