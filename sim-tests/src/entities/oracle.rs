//! Checks that entities are linearizable, from nothing but what their callers were told.
//!
//! Each change names its call, its key and the number of changes that its decision saw. Every state that a caller gets
//! must be a prefix of one history, and include all that any caller knew when the call began.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) call: usize,
    pub(super) key: String,
    pub(super) seen: usize,
}

#[derive(Clone, Default)]
pub(super) struct Oracle(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The longest history that any caller has seen of each entity.
    histories: BTreeMap<&'static str, Vec<Step>>,
    calls: Vec<Call>,
    /// The notes whose repairs were acknowledged, in that order.
    skipped: Vec<u64>,
    violations: BTreeSet<String>,
}

struct Call {
    /// The lengths of its entities' histories, and of `skipped`, when it began.
    known: BTreeMap<&'static str, usize>,
    skipped: usize,
    has_failed: bool,
}

impl Oracle {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn accuse(&self, violation: String) {
        self.state().violations.insert(violation);
    }

    pub(super) fn has_violations(&self) -> bool {
        !self.state().violations.is_empty()
    }

    /// Returns the number of a new call.
    pub(super) fn begin(&self, keys: &[&'static str]) -> usize {
        let State { histories, calls, skipped, .. } = &mut *self.state();
        let known =
            keys.iter().map(|key| (*key, histories.entry(key).or_default().len())).collect();
        calls.push(Call { known, skipped: skipped.len(), has_failed: false });
        calls.len() - 1
    }

    /// A caller was told that its changes are not in the log.
    pub(super) fn failed(&self, call: usize) {
        self.state().calls[call].has_failed = true;
    }

    /// The log has so many receipts of a call that was committed, and that attached one.
    pub(super) fn found_receipts(&self, call: usize, count: usize) {
        if count != 1 {
            self.accuse(format!("call {call} was committed, and has {count} receipts"));
        }
    }

    pub(super) fn skipped(&self, note: u64) {
        self.state().skipped.push(note);
    }

    /// A call has succeeded, and left an entity in this state.
    pub(super) fn saw(
        &self,
        call: usize,
        key: &'static str,
        steps: Vec<Step>,
        mut notes: impl Iterator<Item = u64>,
    ) {
        let State { histories, calls, skipped, violations } = &mut *self.state();
        let history = histories.entry(key).or_default();
        let call = &calls[call];
        let checks = [
            (steps.iter().any(|step| step.key != key), "has a change of another key"),
            (
                steps.iter().enumerate().any(|(index, step)| step.seen != index),
                "was changed from a stale state",
            ),
            (steps.iter().zip(&*history).any(|(one, other)| one != other), "has two histories"),
            (steps.len() < call.known[key], "lacks a change that was known before the call"),
            (
                notes.any(|note| skipped[..call.skipped].contains(&note)),
                "has a change that a repair skipped",
            ),
        ];
        violations.extend(
            checks
                .iter()
                .filter(|(is_broken, _)| *is_broken)
                .map(|(_, what)| format!("{key} {what}")),
        );
        if steps.len() > history.len() {
            *history = steps;
        }
    }

    /// Checks that each call changed all of its entities once, or none. Returns the number of changes and all violations.
    pub(super) fn finish(&self) -> (u64, Vec<String>) {
        let State { histories, calls, violations, .. } = &mut *self.state();
        let mut changed: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
        for step in histories.values().flatten() {
            changed.entry(step.call).or_default().push(&step.key);
        }
        for (call, keys) in changed {
            if calls[call].has_failed {
                violations.insert(format!("call {call} failed, and changed {keys:?}"));
            } else if !calls[call].known.keys().eq(&keys) {
                violations
                    .insert(format!("a call on {:?} changed {keys:?}", calls[call].known.keys()));
            }
        }
        let steps = histories.values().map(|steps| steps.len() as u64).sum();
        (steps, violations.iter().map(|violation| format!("entities: {violation}")).collect())
    }
}
