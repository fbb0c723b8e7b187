//! Runs many seeds on all cores, and reports how fast they went.

use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use waltz_sim_tests::{ArchiveUse, Doubts, EntityCoverage, Outcome, Request, run, sweep};

/// What many runs came to.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) seeds: u64,
    pub(crate) failed: Vec<u64>,
    committed: u64,
    doubts: Doubts,
    archive: ArchiveUse,
    /// `None` unless the runs were on entities.
    pub(crate) entities: Option<EntityCoverage>,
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

/// Runs every seed of a range; `report` hears of each that fails.
pub(crate) fn run_all(
    (from, to): (u64, u64),
    request: impl Fn(u64) -> Request + Sync,
    report: impl Fn(&Request, &Outcome) + Sync,
) -> Totals {
    let started = Instant::now();
    let reporting = Mutex::new(());
    let run_one = |seed| {
        let request = request(seed);
        let outcome = run(request.clone());
        let has_failed = !outcome.violations.is_empty();
        if has_failed {
            let _alone = reporting.lock();
            report(&request, &outcome);
        }
        (outcome.summary, has_failed)
    };
    let mut totals = Totals { seeds: to - from, ..Totals::default() };
    for (seed, (summary, has_failed)) in sweep(from..to, run_one, |_| false) {
        totals.failed.extend(has_failed.then_some(seed));
        totals.committed += summary.committed;
        totals.doubts += summary.doubts;
        totals.archive += summary.archive;
        if let Some(coverage) = summary.entities {
            *totals.entities.get_or_insert_default() += coverage;
        }
        totals.simulated += Duration::from_millis(summary.virtual_ms);
    }
    Totals { elapsed: started.elapsed(), ..totals }
}
