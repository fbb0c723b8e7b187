//! Translates the Rust client's errors into the kinds that Python and Java map to exception classes.

use std::fmt;

use tokio::task::JoinError;
use waltz_client::classify::{Classify, ErrorKind as Kind};
use waltz_client::erasure::VaultError;
use waltz_client::errors::{
    AppendError, ClientError, Conflict, ConnectError, EntityError, FeedError, FetchError,
    OnceError, RebuildError, SubmitError, WaitError,
};
use waltz_client::import::ImportError;
use waltz_client::operator::{Generation, OperateError};
use waltz_client::workers::{FinalFailure, UnreadableChange, WorkerError};
use waltz_client::{ClientId, ClusterKey, InDoubt, Mark, PartitionId, ReqId, TransactionId};

use crate::value::{Value, list};

/// Why a call failed.
#[derive(Debug, Clone)]
pub struct Fault {
    kind: Kind,
    message: String,
}

impl Fault {
    fn new(kind: Kind, message: impl ToString) -> Self {
        Self { kind, message: message.to_string() }
    }

    /// An argument is wrong.
    pub fn invalid(message: impl ToString) -> Self {
        Self::new(Kind::Invalid, message)
    }

    /// The called object was closed.
    pub fn closed() -> Self {
        Self::new(Kind::Closed, ClientError::Closed)
    }

    pub(crate) fn failed(message: impl ToString) -> Self {
        Self::new(Kind::Failed, message)
    }

    pub(crate) fn refused(message: impl ToString) -> Self {
        Self::new(Kind::Refused, message)
    }

    pub(crate) fn timed_out(message: String) -> Self {
        Self::new(Kind::TimedOut, message)
    }

    pub(crate) fn of_application(message: String) -> Self {
        Self::new(Kind::Application, message)
    }

    pub(crate) fn unknown(call: &str) -> Self {
        Self::failed(format!("version mismatch: the native library has no call {call}"))
    }

    pub(crate) fn abandoned() -> Self {
        Self::new(Kind::InDoubt(None), AppendError::Abandoned)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Fault {}

/// Encodes a fault as its kind, its message, and the details of that kind.
impl From<Fault> for Value {
    fn from(Fault { kind, message }: Fault) -> Self {
        match kind {
            Kind::Invalid => list!["invalid", message],
            Kind::Conflict(Conflict { id, lock, exact }) => {
                list!["conflict", message, id, lock.0, exact]
            }
            Kind::InDoubt(attempt) => list!["in_doubt", message, attempt.map(attempt_text)],
            Kind::Unavailable | Kind::Busy => list!["unavailable", message],
            Kind::TimedOut => list!["timed_out", message],
            Kind::Refused | Kind::Malformed | Kind::TooLarge => list!["refused", message],
            Kind::Denied(_) => list!["denied", message],
            Kind::NotFound => list!["not_found", message],
            Kind::Trimmed(start) => list!["trimmed", message, start],
            Kind::OtherLog => list!["other_log", message],
            Kind::Unreadable(partition, id) => list!["unreadable", message, partition, id],
            Kind::Closed => list!["closed", message],
            Kind::Application => list!["application", message],
            Kind::Failed => list!["failed", message],
        }
    }
}

/// An attempt in doubt as a text that applications can store.
fn attempt_text(InDoubt { cluster, req_id, mark }: InDoubt) -> String {
    let ReqId { client, generation, partition, sequence } = req_id;
    let parts = [cluster.0, client.0, generation.0, partition.0.into(), sequence, mark.count()];
    parts.map(|part| format!("{part:x}")).join("-")
}

pub(crate) fn parse_attempt(text: &str) -> Result<InDoubt, Fault> {
    let wrong = || Fault::invalid(format!("{text:?} does not name an attempt in doubt"));
    let parts: Option<Vec<_>> =
        text.split('-').map(|it| u64::from_str_radix(it, 16).ok()).collect();
    let Some(&[cluster, client, generation, partition, sequence, count]) = parts.as_deref() else {
        return Err(wrong());
    };
    let partition = PartitionId(partition.try_into().map_err(|_| wrong())?);
    let client = ClientId(client);
    let generation = Generation(generation);
    let req_id = ReqId { client, generation, partition, sequence };
    Ok(InDoubt { cluster: ClusterKey(cluster), req_id, mark: Mark::before(TransactionId(count)) })
}

impl From<InDoubt> for Fault {
    fn from(attempt: InDoubt) -> Self {
        AppendError::InDoubt(attempt).into()
    }
}

macro_rules! from_classified {
    ($($error:ty),*) => {$(
        impl From<$error> for Fault {
            fn from(error: $error) -> Self {
                Self::new(error.kind(), error)
            }
        }
    )*};
}

from_classified!(
    AppendError,
    ClientError,
    ConnectError,
    EntityError,
    FeedError,
    FetchError,
    OnceError,
    OperateError,
    RebuildError,
    WaitError
);

impl From<SubmitError> for Fault {
    fn from(error: SubmitError) -> Self {
        if let SubmitError::Context(cause) = &error
            && let wrapped = cause
                .source()
                .filter(|_| cause.is::<FinalFailure>() || cause.is::<UnreadableChange>())
            && let Some(fault) = wrapped.unwrap_or(&**cause).downcast_ref::<Self>()
        {
            return fault.clone();
        }
        Self::new(error.kind(), error)
    }
}

impl From<WorkerError> for Fault {
    fn from(error: WorkerError) -> Self {
        match error {
            WorkerError::Invalid(_) => Self::invalid(error),
            WorkerError::Read(cause) => cause.into(),
            WorkerError::Fetch(cause) => cause.into(),
            WorkerError::Append(cause) => cause.into(),
            WorkerError::Hold(cause) => Self::new(cause.kind(), cause),
            WorkerError::Cluster(cause) => cause.into(),
            _ => Self::new(Kind::Refused, error),
        }
    }
}

impl From<VaultError> for Fault {
    fn from(error: VaultError) -> Self {
        let message = error.to_string();
        let kind = match error {
            VaultError::Invalid(_) => Kind::Invalid,
            VaultError::Store(_) => Kind::Unavailable,
            VaultError::Replay(cause) => cause.kind(),
            VaultError::Append(cause) => cause.kind(),
            VaultError::Hold(cause) => cause.kind(),
            VaultError::Consumers(cause) => cause.kind(),
            _ => Kind::Refused,
        };
        Self { kind, message }
    }
}

impl From<ImportError> for Fault {
    fn from(error: ImportError) -> Self {
        let message = error.to_string();
        let kind = match error {
            ImportError::Invalid(_) | ImportError::BadRow { .. } => Kind::Invalid,
            ImportError::Trimmed { start, .. } => Kind::Trimmed(start),
            ImportError::Read(cause) => cause.kind(),
            ImportError::Append(cause) => cause.kind(),
            ImportError::Cluster(cause) => cause.kind(),
            _ => Kind::Refused,
        };
        Self { kind, message }
    }
}

impl From<JoinError> for Fault {
    fn from(error: JoinError) -> Self {
        match error.is_panic() {
            true => Self::failed(format!("the native library failed: {error}")),
            false => Self::closed(),
        }
    }
}

#[cfg(test)]
mod tests {
    use waltz_client::errors::AccessRefusal;
    use waltz_client::operator::OperatorRefusal;

    use super::*;

    #[test]
    fn a_revoked_token_is_reported_as_denied() {
        let error = ClientError::Denied(AccessRefusal::Token);
        assert!(matches!(Fault::from(error).kind, Kind::Denied { .. }));
    }

    #[test]
    fn a_metadata_outage_is_temporary() {
        let outage = || OperateError::Refused(OperatorRefusal::NoCoordinator);
        assert!(matches!(Fault::from(WorkerError::Hold(outage())).kind, Kind::Unavailable));
        assert!(matches!(Fault::from(VaultError::Hold(outage())).kind, Kind::Unavailable));
        assert!(matches!(Fault::from(outage()).kind, Kind::Unavailable));
    }
}
