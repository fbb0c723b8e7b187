//! `waltz-sim --explore`: model-checks two sessions on three replicas. Visits every event order, nearest to the start
//! states first and on all cores, and prints how far the search got.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use waltz_core::explorer::{Exploration, Start};
use waltz_core::planted::Planted;

use crate::arguments::Arguments;

fn report(start: &Start, found: &Exploration, elapsed: Duration) {
    let depth = format!("{}{}", found.depth, if found.is_complete { " (all)" } else { "" });
    let reached = found.tally.iter().map(|(kind, count)| format!("{count} {kind}"));
    println!(
        "{:<16} {:<20} {:>10} {:>11} {depth:>10} {:>7.1}  {}",
        start.name,
        start.faults,
        found.states,
        found.steps,
        elapsed.as_secs_f64(),
        reached.collect::<Vec<_>>().join(", ")
    );
    if let Some(counterexample) = &found.counterexample {
        println!("{}", counterexample.transcript);
    }
}

/// Prints a line for each start, or for each of this name, until a promise is broken. Whether none is.
pub(crate) fn print(arguments: &Arguments, only: Option<&str>) -> bool {
    let planted = arguments.planted.map_or(Planted::NONE, Planted::bug);
    let mut starts = Start::all();
    starts.retain(|start| only.is_none_or(|name| name == start.name));
    let end = Instant::now() + arguments.minutes.unwrap_or(Duration::from_mins(10));
    let workers = thread::available_parallelism().map_or(1, usize::from).min(starts.len());
    println!(
        "{:<16} {:<20} {:>10} {:>11} {:>10} {:>7}  reached",
        "start", "faults", "states", "steps", "depth", "seconds"
    );
    let next = AtomicUsize::new(0);
    let is_broken = AtomicBool::new(false);
    let printing = Mutex::new(());
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                while !is_broken.load(Ordering::Relaxed) {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(start) = starts.get(index) else { return };
                    // What is left of the time is shared by what is left to explore.
                    let begun = Instant::now();
                    let rounds = (starts.len() - index).div_ceil(workers);
                    let until = begun + end.saturating_duration_since(begun) / rounds as u32;
                    let goes_on = |states| states < arguments.states && Instant::now() < until;
                    let found = start.explore(planted, arguments.depth, &goes_on);
                    let _one_at_a_time = printing.lock().expect("printing does not panic");
                    report(start, &found, begun.elapsed());
                    is_broken.fetch_or(found.counterexample.is_some(), Ordering::Relaxed);
                }
            });
        }
    });
    !is_broken.into_inner()
}
