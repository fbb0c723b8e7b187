//! Measures a run's latencies, and the disk's own speed.

pub mod disk;
pub mod latency;
