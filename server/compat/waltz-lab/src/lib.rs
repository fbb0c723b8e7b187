//! Re-exports `waltz-bench` under the name that it had in 0.1.1.

pub use waltz_bench::*;
