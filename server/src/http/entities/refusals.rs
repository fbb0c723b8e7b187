//! Translates the errors of reading and writing entities into statuses.

use std::fmt::Display;

use axum::http::StatusCode;
use waltz_client::errors::EntityError;
use waltz_client::operator::entities::{EntityId, InspectError};

use crate::http::history::PartitionReader;
use crate::http::refusal::{Refusal, Stale};

impl From<InspectError> for Refusal {
    fn from(error: InspectError) -> Self {
        match error {
            InspectError::Repaired { .. } => Self::new(StatusCode::CONFLICT, error),
            // The other routes give this status to a reused `Idempotency-Key` too.
            InspectError::Failed(EntityError::Reused(_)) => Self::wrong(error),
            InspectError::Failed(EntityError::Append(error)) => error.into(),
            other => Self::classified(&other),
        }
    }
}

/// The refusal of a request whose version of an entity is not the current one.
pub(super) fn stale(status: StatusCode, entity: EntityId, version: String) -> Refusal {
    let error = format!("{entity} is at version {version}; read it, and decide again");
    let mut refusal = Refusal::new(status, error);
    refusal.body.stale = Some(Stale { kind: entity.kind, key: entity.key, version });
    refusal
}

/// The refusal of a write whose outcome is unknown.
pub(super) fn in_doubt(error: impl Display, is_named: bool) -> Refusal {
    let unknown = format!("it is not known yet whether the changes are in the log: {error}");
    match is_named {
        true => Refusal::later(format_args!(
            "{unknown}; send the request again as it is, and they are appended once"
        )),
        false => Refusal::new(
            StatusCode::GATEWAY_TIMEOUT,
            format_args!("{unknown}; read the entity's changes before you retry"),
        ),
    }
}

/// The refusal of a write that has failed. A stale version gets the status `if_stale`.
pub(super) fn of_write(
    error: InspectError,
    if_stale: StatusCode,
    is_named: bool,
    log: &PartitionReader<'_>,
) -> Refusal {
    match error {
        InspectError::Stale { entity, current, .. } => stale(if_stale, entity, log.write(current)),
        InspectError::Failed(error) if error.is_in_doubt() => in_doubt(error, is_named),
        other => other.into(),
    }
}
