//! Tests whole simulated clusters: every scenario must pass its checks, and every planted bug must be detected.
//!
//! By default each scenario runs a few seeds. With `WALTZ_TEST_LONG=1` it runs its full range.

mod conflicting_store;
mod determinism;
mod directed;
mod planted;
mod scenarios;
mod shrinking;
mod trace_output;

use waltz_sim_tests::{Overrides, Request};

/// The command that updates `pinned.txt` and `planted.txt` after traces have changed.
const REPAIR: &str = "cargo run -p waltz-sim-tests --profile seeds -- --repair";

/// Returns a function that makes the request for a seed, with the overrides that `--set` would give.
fn with(overrides: &str) -> impl Fn(u64) -> Request + Sync {
    let overrides: Overrides = overrides.parse().expect("the overrides are known");
    move |seed| Request { overrides: overrides.clone(), ..Request::new(seed) }
}
