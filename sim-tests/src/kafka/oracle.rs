//! Checks that a group misses nothing, repeats only what it had not committed, and gives a partition one owner.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use madsim::time::sleep;
use waltz_kafka::group::Membership;

use super::{PARTITIONS, PAUSE};

type Offsets = [i64; PARTITIONS as usize];

#[derive(Default)]
struct State {
    /// The highest offsets that any consumer has reached, and the highest whose commit was acknowledged.
    consumed: Offsets,
    acknowledged: Offsets,
    /// The owner of a partition in the generation with this leader and number.
    owners: BTreeMap<(String, i32, u32), String>,
    commits: u64,
    violations: Vec<String>,
}

#[derive(Clone, Default)]
pub(super) struct Oracle(Arc<Mutex<State>>);

fn raise(highest: &mut Offsets, positions: &[(u32, i64)]) {
    for &(partition, offset) in positions {
        highest[partition as usize] = offset.max(highest[partition as usize]);
    }
}

impl Oracle {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nothing panics")
    }

    pub(super) fn accuse(&self, text: String) {
        self.state().violations.push(format!("kafka: {text}"));
    }

    pub(super) fn assigned(&self, leader: &str, who: &Membership, partitions: &[u32]) {
        for partition in partitions {
            let other = self
                .state()
                .owners
                .insert((leader.to_owned(), who.generation, *partition), who.member.id.clone());
            if let Some(other) = other.filter(|other| *other != who.member.id) {
                self.accuse(format!(
                    "partition {partition} is assigned to both {other} and {who:?}"
                ));
            }
        }
    }

    pub(super) fn acknowledged(&self) -> Offsets {
        self.state().acknowledged
    }

    /// A consumer has read committed offsets. `floor` was acknowledged before it asked.
    pub(super) fn resumed(&self, floor: &Offsets, positions: &[(u32, i64)]) {
        for &(partition, offset) in positions {
            let allowed = floor[partition as usize]..=self.state().consumed[partition as usize];
            if !allowed.contains(&offset) {
                self.accuse(format!(
                    "partition {partition} resumes at {offset}, and must resume in {allowed:?}"
                ));
            }
        }
    }

    pub(super) fn consumed(&self, positions: &[(u32, i64)]) {
        raise(&mut self.state().consumed, positions);
    }

    pub(super) fn committed(&self, positions: &[(u32, i64)]) {
        let mut state = self.state();
        raise(&mut state.acknowledged, positions);
        state.commits += 1;
    }

    /// Waits until every partition has a commit beyond all that was consumed so far.
    pub(super) async fn until_all_advance(&self) {
        let before = self.state().consumed;
        while self.acknowledged().into_iter().zip(before).any(|(now, before)| now <= before) {
            sleep(PAUSE).await;
        }
    }

    pub(super) fn finish(&self) -> (u64, Vec<String>) {
        let state = self.state();
        (state.commits, state.violations.clone())
    }
}
