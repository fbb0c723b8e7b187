//! Re-exports `waltz-trace-viewer` under the name that it had in 0.1.1.

pub use waltz_trace_viewer::{Timeline as Chronicle, *};
