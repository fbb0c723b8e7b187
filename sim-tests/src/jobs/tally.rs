//! An entity in each partition, which jobs change together with their completion.

use std::convert::Infallible;

use anyhow::ensure;
use madsim::time::timeout;
use waltz_client::legacy::Batch;
use waltz_client::workers::Job;
use waltz_client::{Entities, Entity, Transaction};

use super::{PARTITIONS, PAUSE};

/// Counts its changes.
#[derive(Clone, Default)]
pub(super) struct Tally(u64);

impl Entity for Tally {
    const KIND: &str = "tally";
    /// The job's transaction, and the count that its decision has seen.
    type Change = (u64, u64);

    fn apply(&mut self, _: &(u64, u64)) {
        self.0 += 1;
    }
}

/// Counts a job in the tally of its partition. It gives up before the attempt would time out.
pub(super) async fn count(tallies: &Entities<Tally>, job: &Job) {
    let partition = job.transaction().partition();
    let id = job.transaction().id().0;
    let mut keys = (0..).map(|number: u32| number.to_string());
    let key = keys.find(|key| tallies.partition(key) == partition).expect("keys are spread");
    let count = move |tally: &Tally| Ok::<_, Infallible>((vec![(id, tally.0)], ()));
    // The checker learns from the log which jobs were counted.
    let _ = timeout(PAUSE, tallies.within(job).decide(&key, count)).await;
}

/// Checks that each change was decided on the latest state, and is in one group with its job's result.
#[derive(Default)]
pub(super) struct Checker {
    counts: [u64; PARTITIONS as usize],
    /// The job whose result has to be the next transaction.
    expected: Option<u64>,
}

impl Checker {
    pub(super) fn check(&mut self, one: &Transaction) -> anyhow::Result<()> {
        let data = one.loaded_bytes().unwrap_or_default();
        if let Some(job) = self.expected.take() {
            ensure!(data == job.to_string().as_bytes(), "job {job} was counted without its result");
        }
        if one.event() == Some(Tally::KIND) {
            let records = Batch::read(&data.to_vec().into())?;
            ensure!(
                records.len() == 1 && one.group_continues(),
                "a job's change is not in its group"
            );
            let (job, seen): (u64, u64) = serde_json::from_slice(&records[0].data)?;
            let count = &mut self.counts[one.partition().0 as usize];
            ensure!(seen == *count, "job {job} has changed a tally of {count} after seeing {seen}");
            *count += 1;
            self.expected = Some(job);
        }
        Ok(())
    }
}
