//! Measures the lag of replicas in time, from samples of the committed mark.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, NodeId};
use waltz_protocol::time::Time;

use super::Sequencer;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
const MOST_SAMPLES: usize = 64;

/// When the committed mark reached positions that some replica still lacks, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct CommitTimes(VecDeque<(Mark, Time)>);

impl Sequencer {
    /// For each replica, how long it has lacked a committed record. The time before this session does not count.
    pub fn replica_lags(&self, now: Time) -> impl Iterator<Item = (NodeId, Duration)> {
        let samples = &self.commit_times.0;
        self.replicas.iter().map(move |(node, progress)| {
            let lacked = samples.iter().find(|(mark, _)| *mark > progress.last);
            (*node, lacked.map_or(Duration::ZERO, |(_, time)| now.since(*time)))
        })
    }

    pub(super) fn sample_commit_time(&mut self, now: Time) {
        let committed = self.committed();
        let slowest = self.replicas.values().map(|progress| progress.last).min();
        let slowest = slowest.unwrap_or(committed);
        let samples = &mut self.commit_times.0;
        while samples.pop_front_if(|(mark, _)| *mark <= slowest).is_some() {}
        match samples.back_mut() {
            Some((mark, time)) if *mark == committed || now.since(*time) < SAMPLE_INTERVAL => {
                *mark = committed;
            }
            _ if slowest < committed => samples.push_back((committed, now)),
            _ => {}
        }
        // Drops the sample that adds the least precision for its age. The oldest and the newest stay.
        if samples.len() > MOST_SAMPLES {
            let redundancy = |index: &usize| {
                let before = samples[index - 1].1;
                let after = samples[index + 1].1;
                now.since(before).as_nanos() / after.since(before).as_millis().max(1)
            };
            if let Some(index) = (1..MOST_SAMPLES).max_by_key(redundancy) {
                samples.remove(index);
            }
        }
    }
}
