//! Sends the records of a trial as one atomic group. Each of its calls stays an outstanding attempt of its own, with
//! the sequence of its last record, so it commits, expires and is resolved like any other.

use waltz_protocol::id::Mark;

use super::{Attempt, Gate, Window};
use crate::base::Base;
use crate::call::{CallId, Conflict, Draft};
use crate::planted::ClientMachineBug;
use crate::trial::{TrialAppend, TrialVerdict};

/// The state of the latest trial's append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LatestTrial {
    /// With the sequence of its last record.
    Sent(u64),
    Decided(TrialVerdict),
}

impl Window {
    pub(in crate::partition) fn is_executing(&self, call: CallId) -> bool {
        self.executing.contains_key(&call)
    }

    /// Sends all records, or none if one of the calls has ended: the others may depend on it.
    pub(in crate::partition) fn append_trial(
        &mut self,
        base: &mut Base,
        gate: Option<&Gate>,
        TrialAppend { at, drafts, is_shared }: TrialAppend,
    ) {
        let planted = base.config.planted;
        let is_shared = is_shared && !planted.has(ClientMachineBug::ShareFailuresOfTrial);
        let mut attempts = Vec::new();
        let mut lengths = Vec::new();
        let mut is_whole = true;
        let mut group: Option<Draft> = None;
        for (call, draft) in drafts {
            let Some((attempt, applied)) = self.executing.remove(&call) else {
                is_whole &= planted.has(ClientMachineBug::AppendPartOfTrial);
                continue;
            };
            is_whole &= applied.is_some();
            attempts.push(attempt);
            lengths.push(draft.members().count() as u64);
            match &mut group {
                Some(group) => group.extend_group(draft),
                None => group = Some(draft),
            }
        }
        self.latest_trial = LatestTrial::Decided(TrialVerdict::Unconfirmed);
        let (Some(gate), Some(group), true) = (gate, group, is_whole) else {
            return self.wait_again(base, attempts);
        };
        let mut end = self.next_sequence;
        if let Err(failure) = self.add_to_frame(base, gate, &group, at) {
            self.latest_trial = LatestTrial::Decided(TrialVerdict::Refused);
            return match is_shared {
                true => self.wait_again(base, attempts),
                false => attempts.iter().for_each(|one| self.fail(base, one, failure.clone())),
            };
        }
        for (earlier, (attempt, length)) in (0..).zip(attempts.into_iter().zip(lengths)) {
            end += length;
            let one = self.track(base, gate, attempt, end - 1);
            one.earlier_in_trial = earlier;
            one.is_shared = is_shared;
        }
        self.latest_trial = LatestTrial::Sent(end - 1);
    }

    /// Returns `None` while the latest trial's append is in flight.
    pub(in crate::partition) fn trial_verdict(&self) -> Option<TrialVerdict> {
        match self.latest_trial {
            LatestTrial::Decided(verdict) => Some(verdict),
            LatestTrial::Sent(last) => {
                self.index_of(last).is_none().then_some(TrialVerdict::Unconfirmed)
            }
        }
    }

    pub(super) fn note_verdict(&mut self, sequence: u64, verdict: TrialVerdict) {
        if self.latest_trial == LatestTrial::Sent(sequence) {
            self.latest_trial = LatestTrial::Decided(verdict);
        }
    }

    /// Has decisions executed again after a conflict that is not theirs, without using up a retry.
    pub(super) fn decide_again(
        &mut self,
        base: &Base,
        attempts: Vec<Attempt>,
        Conflict { id, .. }: Conflict,
        applied: Mark,
    ) {
        match applied.includes(id) {
            true => self.wait_again(base, attempts),
            false => self.blocked.extend(attempts.into_iter().map(|one| ((id, one.call), one))),
        }
    }
}
