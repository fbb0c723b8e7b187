//! Fault-free scenarios, which check that no needless failover happens (`--set calm`).
//!
//! Under light or saturating load, no session or lease may end, and no lease may be renewed so late that one more delay
//! would have expired it. In a variant with packet loss, partitions must not move back and forth between servers.

use std::time::Duration;

use waltz_core::partition::retention::RetentionConfig;
use waltz_core::time::Random;

use crate::plan::{Plan, Shape};
use crate::workloads::WorkloadKind;

/// Sets what is drawn for calm runs apart from all else.
const CALM: u64 = 0x6361_6c6d_0000_0000;

/// In how many of a hundred seeds nothing fails.
const PERCENT: u64 = 5;

/// How long a session waits for a quorum where clients never pause: much less than they work.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_millis(60);

/// What clients do while nothing fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Calm {
    /// What they do in a storm.
    Quiet,
    /// They append without a pause, so that something is always on its way.
    Busy,
    /// Links lose one of twenty packets.
    Lossy,
}

impl Calm {
    /// Whether a seed's run is one.
    pub(crate) fn draw(seed: u64) -> Option<Self> {
        let mut random = Random::new(seed ^ CALM);
        let kind = [Self::Quiet, Self::Busy, Self::Lossy][(random.bits() % 3) as usize];
        (random.bits() % 100 < PERCENT).then_some(kind)
    }
}

/// Takes everything out of a plan that could end a session.
pub(crate) fn prepare(plan: &mut Plan, calm: Option<Calm>) {
    plan.calm = calm;
    if calm.is_none() {
        return;
    }
    plan.faults.clear();
    plan.heal_after = None;
    plan.archive = false;
    plan.retention = RetentionConfig::default();
    if calm == Some(Calm::Busy) {
        plan.workload = WorkloadKind::Flood;
        // Spread over more partitions, or with one replica, appends would leave pauses.
        plan.shape = Shape { nodes: 3, storages: 3, servers: 3, replicas: 3, partitions: 1 };
        plan.services = 2;
        plan.workers = 1;
        plan.operations = 2;
        plan.storm = Duration::from_millis(50);
        plan.tight = false;
    }
}
