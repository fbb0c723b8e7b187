//! Periodically checks the invariants of a simulated node's state between event loop iterations.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Context;
use std::time::Duration;

use waltz_core::coordinator::{Coordinator, Revision};
use waltz_core::diagnostics::measure::Measurements;
use waltz_core::node::Node;
use waltz_core::time::Time;
use waltz_runtime::Observer;

use crate::calm::Calm;
use crate::disasters::Pace;
use crate::plan::Plan;
use crate::record::RecordHistory;
use crate::scribe::Scribe;

/// The whole state is looked at after every so many turns: it would take longer than the turns.
const EVERY: u64 = 16;
/// The same in a run of hours, in which nearly all turns are pings.
const EVERY_IN_HOURS: u64 = 4096;
/// The same in a run with sick nodes, in which most turns are pings.
const EVERY_WITH_SICK_NODES: u64 = 256;

/// How often a node's measurements are published.
const PUBLISH_EVERY: Duration = Duration::from_millis(400);

/// The newest measurements of each node, by its index. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct NewestMeasurements(Arc<Mutex<BTreeMap<u32, Measurements>>>);

impl NewestMeasurements {
    pub(crate) fn all(&self) -> BTreeMap<u32, Measurements> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Watches one life of a node. What it finds is a panic, which names the seed.
#[derive(Debug)]
pub(crate) struct Auditor {
    turns: u64,
    every: u64,
    /// How long leases live, where nothing keeps them from being prolonged in time.
    calm_lease: Option<Duration>,
    node: u32,
    /// Who coordinates.
    coordinates: Arc<AtomicU32>,
    record: RecordHistory,
    /// How far the cluster metadata has been checked since the node booted.
    recorded: Revision,
    scribe: Scribe,
    /// Where the measurements go, and when next.
    published: Option<(NewestMeasurements, Time)>,
}

impl Auditor {
    pub(crate) fn new(
        plan: &Plan,
        node: u32,
        coordinates: Arc<AtomicU32>,
        record: RecordHistory,
        scribe: Scribe,
    ) -> Self {
        let calm_lease = plan.calm.filter(|calm| *calm != Calm::Lossy).map(|_| plan.lease);
        let recorded = Revision::default();
        let every = match plan.disasters {
            Some(Pace::Hours(_)) => EVERY_IN_HOURS,
            _ if plan.sick.is_some() => EVERY_WITH_SICK_NODES,
            _ => EVERY,
        };
        Self {
            turns: 0,
            every,
            calm_lease,
            node,
            coordinates,
            record,
            recorded,
            scribe,
            published: None,
        }
    }

    /// Also publishes the node's measurements, if there is a place for them.
    pub(crate) fn publishing(self, to: Option<NewestMeasurements>) -> Self {
        Self { published: to.map(|to| (to, Time::ZERO)), ..self }
    }
}

impl Observer for Auditor {
    fn poll(&mut self, _cx: &mut Context<'_>, _measure: &dyn Fn() -> Measurements) {}

    fn turned(&mut self, now: Time, node: &Node) {
        // First, so that readers have the state that a check may panic on.
        self.scribe.turned(now, node);
        self.turns += 1;
        if let Some((to, due)) = self.published.as_mut().filter(|(_, due)| *due <= now) {
            *due = now + PUBLISH_EVERY;
            to.0.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(self.node, node.measure(now));
        }
        if self.turns.is_multiple_of(self.every) {
            node.assert_sound();
            if node.coordinator().is_some() {
                self.coordinates.store(self.node, Ordering::Relaxed);
            }
        }
        if let Some(coordinator) = node.coordinator().filter(|it| it.recorded() != self.recorded) {
            let recorded = coordinator.recorded();
            // Another coordinator may have recorded more since this node did last.
            self.record.take(coordinator, self.recorded.min(recorded));
            self.recorded = recorded;
        }
        if let Some(lease) = self.calm_lease {
            let ends = node.coordinator().into_iter().flat_map(Coordinator::lease_ends);
            let first = ends.min().unwrap_or(now + lease);
            assert!(first >= now + lease / 2, "a lease is prolonged at the last moment");
        }
    }
}
