//! Workload in which many clients increment one counter under one lock.
//!
//! Each record carries the new count, which must be one more than the previous count, so a lost update is detected at
//! once. The final count equals the number of commits.

use waltz_client::LockKind;

use super::app::{Applied, State};
use super::drive::{LAST, Step, Workload};
use super::instance::Instance;
use super::intent::Intent;

#[derive(Clone)]
pub(super) struct HotLock;

/// The counter of one partition.
#[derive(Clone, Default)]
pub(super) struct Counter(u64);

impl Counter {
    fn increment(&self) -> Intent {
        let body = (self.0 + 1).to_le_bytes().to_vec();
        Intent { body, ..Intent::default() }.lock(LockKind::Write, "counter", 0)
    }
}

impl State for Counter {
    fn apply(&mut self, record: &Applied<'_>) -> Result<(), String> {
        if record.header == LAST {
            return Ok(());
        }
        let expected = (self.0 + 1).to_le_bytes();
        if record.body != expected {
            return Err(format!("an update was lost: {:?} follows {}", record.body, self.0));
        }
        self.0 += 1;
        Ok(())
    }
}

impl Workload for HotLock {
    type State = Counter;

    async fn step(&self, instance: &Instance<Counter>, mut step: Step) {
        let partition = step.partition();
        let timeout = step.random_timeout(2_000);
        if step.below(2) == 0 {
            // One try, which conflicts often.
            drop(instance.append(partition, timeout, Counter::increment).await);
        } else {
            let increment = |counter: &Counter| Some(counter.increment());
            drop(instance.submit(partition, timeout, increment).await);
        }
    }
}
