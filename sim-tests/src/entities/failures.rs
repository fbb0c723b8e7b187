//! Judges how long a call took, and the errors that depend on no state. Each kind of error needs a cause in the run.

use std::time::Duration;

use waltz_client::errors::{AppendError, AppendRefusal, EntityError, FeedError, RefusedAppend};

use super::observations::{Call, End, Observed};
use crate::plan::{FaultKind, Plan};

/// Once the faults are over, every call ends within this time. It includes a failover and reconnecting.
const RECOVERY: Duration = Duration::from_secs(20);
/// In a settled cluster, every call and every job ends within this time, however busy its entities are.
pub(super) const BOUND: Duration = Duration::from_secs(5);
/// How long after its timeout a call may end: 0.1 s as documented, and the resolution of timers.
const OVERRUN: Duration = Duration::from_millis(105);
/// For how long a call must have lost against rivals before it may give up.
const CONTENTION: Duration = Duration::from_secs(10);

fn timeout(call: &Call) -> Option<Duration> {
    call.request.decision()?.timeout
}

pub(super) fn check_duration(observed: &Observed, call: &Call, end: &End) -> Result<(), String> {
    if timeout(call).is_some_and(|timeout| end.waited > timeout + OVERRUN) {
        return Err(format!("but only after {:?}", end.waited));
    }
    let bound = if is_in_storm(observed, call) { RECOVERY } else { BOUND };
    match observed.healed.map(|healed| end.time.since(healed.max(call.began))) {
        Some(took) if took > bound => Err(format!("but it took {took:?} in a healed cluster")),
        _ => Ok(()),
    }
}

fn is_in_storm(observed: &Observed, call: &Call) -> bool {
    observed.settled.is_none_or(|settled| call.began < settled)
}

pub(super) fn justify(
    plan: &Plan,
    observed: &Observed,
    call: &Call,
    error: &EntityError,
) -> Result<(), String> {
    use FaultKind::{FailingRead, FullDisk, Misdirect, Rot};
    let waited = call.end.as_ref().expect("it has failed").waited;
    let has_expired = timeout(call).is_some_and(|timeout| waited >= timeout);
    let may_append = call.request.decision().is_none_or(|decision| decision.may_append());
    let is_in_storm = is_in_storm(observed, call);
    let has_met = |fault| is_in_storm && plan.faults.contains_key(&fault);
    let is_justified = match error {
        // The clients of a simulation have no other timeout than that of the call.
        EntityError::TimedOut(_)
        | EntityError::Read(FeedError::TimedOut(_))
        | EntityError::Append(AppendError::TimedOut { .. }) => has_expired,
        EntityError::InDoubt(_) | EntityError::Append(AppendError::InDoubt(_)) => {
            has_expired && may_append
        }
        EntityError::Contended { .. } => is_in_storm && waited >= CONTENTION,
        EntityError::Append(AppendError::Refused(RefusedAppend::Server(AppendRefusal::Full))) => {
            may_append && has_met(FullDisk)
        }
        // A writer without the entities' code has to try again by itself.
        EntityError::Append(
            AppendError::Failed(_)
            | AppendError::Refused(RefusedAppend::Server(AppendRefusal::Busy)),
        ) => is_in_storm && call.request.decision().is_some_and(|it| !it.versions.is_empty()),
        // Every replica that is up may have a record damaged, or be unable to read it.
        EntityError::Read(FeedError::Failed(_)) => {
            [FailingRead, Rot, Misdirect].into_iter().any(has_met)
        }
        _ => false,
    };
    is_justified.then_some(()).ok_or_else(|| format!("for which it has no cause after {waited:?}"))
}
