//! The names that logs have released by a rename or a deletion.
//!
//! A mark without a log identity refers to its log by name, so it is ambiguous once another log has had that name.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::{DEFAULT_LOG, LogId};
use crate::locks::LockId;

/// The most names that are remembered.
const MAX_NAMES: usize = 4_000;

/// Maps the hash of each released name to the log that released it, or to `None` if several logs did.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct PreviousNames(BTreeMap<u32, Option<LogId>>);

impl PreviousNames {
    /// Records that `log` has released `name`.
    pub(super) fn release(&mut self, name: &str, log: LogId) {
        self.insert(hash(name), Some(log));
    }

    /// Adds all names of `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        for (hash, log) in &other.0 {
            self.insert(*hash, *log);
        }
    }

    /// Whether a log other than `log` may have had this name before.
    pub(super) fn is_ambiguous(&self, name: &str, log: LogId) -> bool {
        name != DEFAULT_LOG && self.0.get(&hash(name)).is_some_and(|owner| *owner != Some(log))
    }

    /// Whether `log` may have had this name and released it.
    pub(super) fn may_have_released(&self, log: LogId, name: &str) -> bool {
        self.0.get(&hash(name)).is_some_and(|owner| owner.is_none_or(|owner| owner == log))
    }

    fn insert(&mut self, hash: u32, log: Option<LogId>) {
        if self.0.len() >= MAX_NAMES && !self.0.contains_key(&hash) {
            self.0.pop_first();
        }
        let owner = self.0.entry(hash).or_insert(log);
        if *owner != log {
            *owner = None;
        }
    }
}

fn hash(name: &str) -> u32 {
    LockId::new(name, 0).0 as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_another_log_released_is_ambiguous() {
        let mut names = PreviousNames::default();
        assert!(!names.is_ambiguous("orders", LogId(2)));
        names.release("orders", LogId(1));
        assert!(names.is_ambiguous("orders", LogId(2)));
        assert!(!names.is_ambiguous("payments", LogId(2)));
        assert!(!names.is_ambiguous("orders", LogId(1)), "it has taken its name back, or kept it");
        names.release("orders", LogId(2));
        assert!(names.is_ambiguous("orders", LogId(2)), "another log had it before");
        for number in 0..2 * MAX_NAMES {
            names.release(&number.to_string(), LogId(1));
        }
        assert!(names.0.len() <= MAX_NAMES);
    }
}
