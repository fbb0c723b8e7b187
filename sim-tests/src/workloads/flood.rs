//! Workload of pipelined appends: each record is sent long before the previous one commits, so some are always in
//! flight.

use std::time::Duration;

use madsim::time::sleep;

use super::drive::{Step, Workload};
use super::instance::Instance;
use super::intent::{Intent, Timeout};

/// How many records an instance appends, and how long after one the next one comes: less than a sync
/// takes.
const RECORDS: u32 = 700;
const PAUSE: Duration = Duration::from_micros(250);

#[derive(Clone)]
pub(super) struct Flood;

impl Workload for Flood {
    type State = ();

    async fn step(&self, instance: &Instance<()>, mut step: Step) {
        let mut appends = Vec::new();
        for _ in 0..RECORDS {
            let instance = instance.clone();
            let partition = step.partition();
            let intent = Intent { body: vec![step.below(256) as u8; 20], ..Intent::default() };
            appends.push(madsim::task::spawn(async move {
                drop(instance.append(partition, Timeout::Endless, |()| intent).await);
            }));
            sleep(PAUSE).await;
        }
        for append in appends {
            append.await.expect("an append ends");
        }
    }
}
