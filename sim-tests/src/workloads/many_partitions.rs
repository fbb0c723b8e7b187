//! Appends a few records to each of many partitions, with locks of every kind.

use waltz_client::LockKind;

use super::drive::{Step, Workload};
use super::instance::Instance;
use super::intent::{Intent, Timeout};

/// Locks that are always in somebody's hands, and those that are hardly ever.
const LOCKS: (u64, u64) = (4, 60);

#[derive(Clone)]
pub(super) struct ManyPartitions;

/// A record with up to three locks of any kind.
pub(super) fn any_intent(step: &mut Step) -> Intent {
    let mut intent = Intent { header: step.below(1_000) as u32, ..Intent::default() };
    for _ in 0..step.below(4) {
        let kind = [LockKind::Write, LockKind::Read, LockKind::Append][step.below(3) as usize];
        let locks = if step.below(3) == 0 { LOCKS.1 } else { LOCKS.0 };
        intent = intent.lock(kind, "thing", step.below(locks));
    }
    intent.body = vec![step.below(256) as u8; step.below(200) as usize];
    intent
}

impl Workload for ManyPartitions {
    type State = ();

    async fn step(&self, instance: &Instance<()>, mut step: Step) {
        let partition = step.partition();
        let intent = any_intent(&mut step);
        if step.below(2) == 0 {
            drop(instance.append(partition, Timeout::Endless, |()| intent).await);
        } else {
            drop(
                instance.submit(partition, Timeout::Endless, move |()| Some(intent.clone())).await,
            );
        }
    }
}
