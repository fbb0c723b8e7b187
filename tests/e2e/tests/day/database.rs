//! A test service's database: counters, and each partition's high-water mark with the identity of its log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use waltz_bench::checked::{Counters, Step};
use waltz_client::{
    CallbackError, ClientCallbacks, CreationId, FeedStart, Mark, PartitionId, Transaction,
    TransactionBuilder,
};

#[derive(Debug, Default)]
struct Applied {
    mark: Mark,
    log: Option<CreationId>,
    counters: BTreeMap<u32, u64>,
}

/// It outlives the clients that apply to it; clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Database(Arc<Mutex<BTreeMap<PartitionId, Applied>>>);

impl Database {
    fn with<T>(&self, partition: PartitionId, act: impl FnOnce(&mut Applied) -> T) -> T {
        act(self.0.lock().unwrap().entry(partition).or_default())
    }
}

impl Counters for Database {
    async fn value(
        &self,
        builder: &mut TransactionBuilder,
        counter: u32,
    ) -> Result<u64, CallbackError> {
        let partition = builder.partition();
        Ok(self.with(partition, |applied| applied.counters.get(&counter).copied().unwrap_or(0)))
    }
}

impl ClientCallbacks for Database {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.with(partition, |applied| applied.mark))
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        Ok(self
            .with(partition, |applied| FeedStart { start: applied.mark.into(), log: applied.log }))
    }

    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        self.with(partition, |applied| applied.log = Some(log));
        Ok(())
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let step = Step::decode(&transaction.bytes().await?);
        self.with(transaction.partition(), |applied| {
            assert_eq!(transaction.id(), applied.mark.next(), "it is fed in order");
            applied.mark = transaction.id().mark();
            applied.counters.extend(step.map(|step| (step.counter, step.value)));
        });
        Ok(())
    }
}
