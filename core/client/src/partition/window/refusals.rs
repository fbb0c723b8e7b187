//! Confirms refusals: the executions in which a context declines, or fails with an error of its own.
//!
//! A refusal appends nothing, so no lock shows that the context has read an old state. The client therefore asks for the
//! quorum-confirmed end of the log, like Raft's ReadIndex. The refusal stands if the application had applied that much when
//! the execution began. Otherwise the context is executed again once it has, and a second refusal needs no further request.
//!
//! A partition has at most one request in flight. It answers only the refusals that were there when it was made.

use std::collections::BTreeMap;

use waltz_protocol::id::Mark;

use super::{Attempt, Window};
use crate::base::Base;
use crate::call::{CallId, Ending, Failure, Unanswered};
use crate::planted::ClientMachineBug;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Refusals {
    unconfirmed: BTreeMap<CallId, Refusal>,
    /// Identifies the request in flight by one of its calls.
    request: Option<CallId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    attempt: Attempt,
    /// The mark that was applied when the execution began.
    at: Mark,
    ending: Ending,
    /// Whether the request in flight answers it.
    is_asked: bool,
}

impl Refusals {
    pub(super) fn attempts(&self) -> impl Iterator<Item = &Attempt> {
        self.unconfirmed.values().map(|refusal| &refusal.attempt)
    }

    pub(super) fn remove(&mut self, call: CallId) -> Option<Attempt> {
        self.unconfirmed.remove(&call).map(|refusal| refusal.attempt)
    }

    pub(super) fn take_all(&mut self) -> impl DoubleEndedIterator<Item = Attempt> + use<> {
        std::mem::take(&mut self.unconfirmed).into_values().map(|refusal| refusal.attempt)
    }

    /// Returns the id of a new request for the end of the log, if one is due.
    pub(super) fn next_request(&mut self) -> Option<CallId> {
        if self.request.is_some() {
            return None;
        }
        self.unconfirmed.values_mut().for_each(|refusal| refusal.is_asked = true);
        self.request = self.unconfirmed.keys().next().copied();
        self.request
    }
}

impl Window {
    /// Handles a refusal by an execution that began at the mark `at`.
    pub(super) fn refused_by_context(
        &mut self,
        base: &mut Base,
        attempt: Attempt,
        at: Mark,
        ending: Ending,
    ) {
        // A context of an append-only client has no state of the log to read.
        if base.is_append_only
            || attempt.log_end.is_some_and(|end| end <= at)
            || base.config.planted.has(ClientMachineBug::RefuseOnOldState)
        {
            return self.end(base, &attempt, ending);
        }
        self.turns.leave(attempt.call);
        let refusal = Refusal { attempt, at, ending, is_asked: false };
        self.refusals.unconfirmed.insert(attempt.call, refusal);
    }

    pub(in crate::partition) fn next_refusal_check(&mut self) -> Option<CallId> {
        self.refusals.next_request()
    }

    /// Handles the answer to a request for the end of the log. The application has applied up to `applied`.
    pub(in crate::partition) fn on_log_end(
        &mut self,
        base: &mut Base,
        request: CallId,
        end: &Result<Mark, Unanswered>,
        applied: Mark,
    ) {
        // The request may be one of a window that was detached.
        if self.refusals.request.take_if(|own| *own == request).is_none() {
            return;
        }
        let answers_all = base.config.planted.has(ClientMachineBug::ShareEarlierCheck);
        let answered = self.refusals.unconfirmed.extract_if(.., |_, it| it.is_asked || answers_all);
        for (_, Refusal { attempt, at, ending, .. }) in answered.collect::<Vec<_>>() {
            match *end {
                Ok(end) if end <= at => self.end(base, &attempt, ending),
                Ok(end) => {
                    let attempt = Attempt { log_end: Some(end), ..attempt };
                    self.execute_after(base, attempt, end, applied);
                }
                Err(ref why) => {
                    let reason = format!(
                        "the decision has appended nothing, and the log has not confirmed that it has read the \
                         current state: {why}"
                    );
                    self.fail(base, &attempt, Failure::MountTimeout(reason));
                }
            }
        }
    }
}
