//! Runs many seeds on all cores, and reports how fast they went.

use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use waltz_sim_tests::{ArchiveUse, Doubts, EntityCoverage, Outcome, Request, run, sweep};

/// What many runs came to.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    seeds: u64,
    pub(crate) failed: Vec<u64>,
    committed: u64,
    doubts: Doubts,
    archive: ArchiveUse,
    /// `None` unless the runs were on entities.
    entities: Option<EntityCoverage>,
    simulated: Duration,
    elapsed: Duration,
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let elapsed = self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE);
        let simulated = self.simulated.as_secs_f64();
        write!(
            f,
            "{} seeds, {} failed, {} transactions committed, {}, {}, {simulated:.0} simulated \
             seconds in {elapsed:.1} s: {:.0} a second, {:.0} seeds a minute",
            self.seeds,
            self.failed.len(),
            self.committed,
            self.doubts,
            self.archive,
            simulated / elapsed,
            self.seeds as f64 * 60.0 / elapsed,
        )?;
        self.entities.iter().try_for_each(|coverage| write!(f, ", {coverage}"))
    }
}

impl Totals {
    /// Returns a message if the runs have missed an event that they have to cover.
    pub(crate) fn gap(&self) -> Option<String> {
        self.entities?.check().err()
    }

    fn add(&mut self, seed: u64, Outcome { summary, violations, .. }: &Outcome) {
        self.seeds += 1;
        self.failed.extend((!violations.is_empty()).then_some(seed));
        self.committed += summary.committed;
        self.doubts += summary.doubts;
        self.archive += summary.archive;
        if let Some(coverage) = summary.entities {
            *self.entities.get_or_insert_default() += coverage;
        }
        self.simulated += Duration::from_millis(summary.virtual_ms);
    }
}

/// Runs the seeds of a range, and calls `report` for each that fails. Once `budget` is used and the runs have no
/// [gap](Totals::gap), no further seed begins.
pub(crate) fn run_all(
    (from, to): (u64, u64),
    budget: Duration,
    request: impl Fn(u64) -> Request + Sync,
    report: impl Fn(&Request, &Outcome) + Sync,
) -> Totals {
    let started = Instant::now();
    let totals = Mutex::new(Totals::default());
    let run_one = |seed| {
        let request = request(seed);
        let outcome = run(request.clone());
        let mut totals = totals.lock().expect("no report panics");
        if !outcome.violations.is_empty() {
            report(&request, &outcome);
        }
        totals.add(seed, &outcome);
        totals.elapsed = started.elapsed();
        totals.elapsed >= budget && totals.gap().is_none()
    };
    sweep(from..to, run_one, |is_enough| *is_enough);
    totals.into_inner().expect("no report panics")
}
