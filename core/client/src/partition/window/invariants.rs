//! Asserts the invariants of the window of pending calls, which must hold after every step.

use std::collections::BTreeSet;

use super::{COUNT_BITS, Window};

impl Window {
    /// Asserts that every call is in exactly one state, that `deadlines` covers exactly the pending calls with a
    /// deadline, and that outstanding sequences ascend and belong to one mount. Scans all calls.
    pub(in crate::partition) fn assert_sound(&self) {
        let sent = self.outstanding.iter().filter(|one| !one.given_up).map(|one| one.attempt);
        let waiting = self.waiting.iter().map(|one| *one.attempt());
        let executing = self.executing.values().map(|(attempt, _)| *attempt);
        let paused = self.paused.iter().map(|(_, attempt)| *attempt);
        let held =
            self.turns.held().chain(self.blocked.values()).chain(self.refusals.attempts()).copied();
        let unsent = waiting.chain(executing).chain(paused).chain(held);
        let attempts: Vec<_> = sent.chain(unsent).collect();
        let calls: BTreeSet<_> = attempts.iter().map(|attempt| attempt.call).collect();
        assert_eq!(calls.len(), attempts.len(), "a call is in one place: {attempts:?}");
        assert!(self.searches.calls().all(|call| calls.contains(&call)), "searches of ended calls");
        let deadlines = attempts.iter().filter_map(|one| Some((one.deadline?, one.call)));
        assert_eq!(self.deadlines, deadlines.collect(), "deadlines of calls that have not ended");
        let mounts = self.outstanding.iter().map(|one| one.sequence >> COUNT_BITS);
        assert!(mounts.collect::<BTreeSet<_>>().len() <= 1, "what is outstanding is of one mount");
        let sequences = self.outstanding.iter().map(|one| one.sequence);
        assert!(sequences.is_sorted_by(|one, next| one < next), "sequences ascend");
    }
}
