//! The rules that a submitted decision has to follow if its client has a database.

use thiserror::Error;
use waltz_core_client::{Draft, Events};

use crate::values::error::CallbackError;

/// A decision has read the database, and appends without saying what it depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the decision has read the database but names no read or write lock, so a concurrent change would go unnoticed; nothing \
     was appended. Add a write lock for what it changes, and a read lock for what else it depends on"
)]
pub struct NoLock;

/// Checks what a decision appends, before its request names add their locks.
pub(crate) fn check(events: &Events, draft: &Draft, has_read: bool) -> Result<(), CallbackError> {
    draft.members().try_for_each(|member| events.check_appended(member.labels.event()))?;
    let is_protected = |member: &Draft| {
        member.labels.has_condition() || member.locks.iter().any(|(kind, _)| kind.checks())
    };
    if has_read && !draft.members().any(is_protected) {
        return Err(NoLock.into());
    }
    Ok(())
}
