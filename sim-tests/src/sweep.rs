//! Runs many seeds on all cores.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use crate::run::{Outcome, Request, run_cached};

/// Returns the result of each seed. No further seed begins once a result `is_enough`, but all seeds before it are there.
pub fn sweep<T: Send>(
    seeds: Range<u64>,
    run: impl Fn(u64) -> T + Sync,
    is_enough: impl Fn(&T) -> bool + Sync,
) -> BTreeMap<u64, T> {
    sweep_on(cores(), seeds, run, is_enough)
}

pub(crate) fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Like [`sweep`], on so many threads.
pub(crate) fn sweep_on<T: Send>(
    threads: usize,
    seeds: Range<u64>,
    run: impl Fn(u64) -> T + Sync,
    is_enough: impl Fn(&T) -> bool + Sync,
) -> BTreeMap<u64, T> {
    let next = AtomicU64::new(seeds.start);
    let take = || {
        let seed = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < seeds.end)?;
        let result = run(seed);
        if is_enough(&result) {
            next.fetch_max(seeds.end, Ordering::Relaxed);
        }
        Some((seed, result))
    };
    let work = || std::iter::from_fn(take).collect::<Vec<_>>();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("runs catch panics")).collect()
    })
}

/// The outcome of each seed.
///
/// # Panics
/// When one breaks a promise, with the command that replays it.
pub fn assert_all_hold(
    seeds: Range<u64>,
    request: impl Fn(u64) -> Request + Sync,
) -> BTreeMap<u64, Outcome> {
    let outcomes = sweep(seeds, |seed| run_cached(request(seed)), |it| !it.violations.is_empty());
    for (seed, Outcome { violations, .. }) in &outcomes {
        assert!(violations.is_empty(), "{violations:#?}\nreplay with: {}", request(*seed).replay());
    }
    outcomes
}
