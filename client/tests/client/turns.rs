//! Tests that contexts of one client that want the same lock wait for each other instead of meeting
//! conflicts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use waltz_client::errors::Conflict;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    CallbackError, NoDatabase, PartitionId, PartitionLocalLock, TransactionBuilder,
    TransactionContext,
};

const LOCKS: u64 = 20;

#[derive(Clone, Default)]
struct Counts {
    executions: Arc<AtomicU32>,
    conflicts: Arc<AtomicU32>,
}

/// Changes what it has read, which takes a while.
struct Change {
    number: u64,
    counts: Counts,
}

impl TransactionContext for Change {
    fn partition(&self, partitions: u32) -> PartitionId {
        PartitionId((self.number % LOCKS) as u32 % partitions)
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        self.counts.executions.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(self.number % 3)).await;
        builder.write_lock(PartitionLocalLock::new("row", self.number % LOCKS));
        Ok(true)
    }

    fn on_lock_failure(&mut self, _: &Conflict) {
        self.counts.conflicts.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn hot_locks_cost_hardly_a_conflict() {
    let latency = Duration::from_millis(1);
    let config = TestClusterConfig { latency, partitions: 4, ..TestClusterConfig::default() };
    let cluster = TestCluster::start_with(config).expect("it can be");
    let client = cluster.client(NoDatabase::newest()).await;
    let counts = Counts::default();
    let submissions: Vec<_> =
        (0..300).map(|number| client.submit(Change { number, counts: counts.clone() })).collect();
    for submission in submissions {
        let committed = submission.await.into_result().expect("it is committed");
        assert!(committed.is_some());
    }
    let executions = counts.executions.load(Ordering::Relaxed);
    let conflicts = counts.conflicts.load(Ordering::Relaxed);
    assert!(conflicts <= 10, "{conflicts} conflicts");
    assert!(executions <= 2 * 300, "{executions} executions");
}
