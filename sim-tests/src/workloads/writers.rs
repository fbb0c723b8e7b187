//! Workload of clients that only append, and so get receipts instead of records. They append in bursts, give up, resolve
//! their doubts, unmount and restart. The first instance has an ordinary feed.

use futures_util::future::join_all;

use super::app::State;
use super::drive::{Step, Workload};
use super::instance::Instance;
use super::intent::Intent;
use super::many_partitions::any_intent;
use super::storms::unmount;

#[derive(Clone)]
pub(super) struct Writers;

impl Workload for Writers {
    type State = ();

    fn is_append_only(&self, index: u32) -> bool {
        index > 0
    }

    async fn step(&self, instance: &Instance<()>, mut step: Step) {
        match step.below(20) {
            0..14 => append_burst(instance, &mut step).await,
            14..17 => drop(
                instance
                    .submit(step.partition(), step.random_timeout(1_000), |()| {
                        Some(Intent::default())
                    })
                    .await,
            ),
            17 => unmount(instance, &mut step).await,
            polite => instance.restart(polite == 18).await,
        }
    }
}

async fn append_burst(instance: &Instance<impl State>, step: &mut Step) {
    let partition = step.partition();
    let at = instance.client().high_water_mark(partition).unwrap_or_default();
    let appends = (0..=step.below(4))
        .map(|_| instance.append_at((partition, at), step.random_timeout(1_000), any_intent(step)));
    join_all(Vec::from_iter(appends)).await;
}
