//! Promise 10: memory is bounded by configuration: per connection, per partition, per cache.
//!
//! The simulator observes two numbers: a connection's bytes that are sent but not yet received, and a journal's bytes
//! that are submitted but not yet durable. In plans with small flow-control windows, both must stay within the windows.

use super::Evidence;
use crate::peaks::Peaks;

pub(super) fn check(evidence: &Evidence) -> Vec<String> {
    let found = &evidence.peaks;
    let bound = Peaks::bound(&evidence.plan);
    let mut broken = Vec::new();
    if found.connection_bytes > bound.connection_bytes {
        let bytes = found.connection_bytes;
        let bound = bound.connection_bytes;
        let way = found.connection.as_ref().map(|(from, to)| format!(" from {from} to {to}"));
        let way = way.unwrap_or_default();
        broken.push(format!("{bytes} bytes were in flight{way}; the limit is {bound}"));
    }
    if found.journal_bytes > bound.journal_bytes {
        let bytes = found.journal_bytes;
        let bound = bound.journal_bytes;
        broken.push(format!("{bytes} bytes of a journal were not durable; the limit is {bound}"));
    }
    broken
}
