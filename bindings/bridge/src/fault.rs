//! Classifies the Rust client's errors by how an application should react. Each kind maps to an exception class in
//! Python and Java.

use std::fmt;

use tokio::task::JoinError;
use waltz_client::erasure::VaultError;
use waltz_client::workers::WorkerError;
use waltz_client::{
    AppendError, AppendRefusal, ClientError, ClientId, ClusterKey, Conflict, ConnectError,
    EntityError, FeedError, FetchError, Generation, InDoubt, Mark, OnceError, OperateError,
    OperatorRefusal, PartitionId, Refusal, RefusedAppend, ReqId, SubmitError, TransactionId,
    WaitError,
};

use crate::value::{Value, list};

/// Why a call failed.
#[derive(Debug, Clone)]
pub struct Fault {
    kind: Kind,
    message: String,
}

#[derive(Debug, Clone)]
enum Kind {
    /// An argument or a setting is wrong.
    Invalid,
    /// Apply what is in the way, and compute again.
    Conflict(Conflict),
    /// Ask what became of it.
    InDoubt(Option<InDoubt>),
    /// Nothing was appended: try again later.
    Unavailable,
    /// The same, after a deadline.
    TimedOut,
    /// Trying again does not help.
    Refused,
    Denied,
    NotFound,
    /// The log starts after this mark.
    Trimmed(Mark),
    /// The application's state is not of this log.
    OtherLog,
    /// This transaction blocks an entity.
    Unreadable(PartitionId, TransactionId),
    Closed,
    /// The application's code failed; the language knows how.
    Application,
    Failed,
}

impl Fault {
    fn new(kind: Kind, message: impl ToString) -> Self {
        Self { kind, message: message.to_string() }
    }

    /// An argument is wrong.
    pub fn invalid(message: impl ToString) -> Self {
        Self::new(Kind::Invalid, message)
    }

    /// What is called was closed.
    pub fn closed() -> Self {
        Self::new(Kind::Closed, ClientError::Closed)
    }

    pub(crate) fn failed(message: impl ToString) -> Self {
        Self::new(Kind::Failed, message)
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

/// Its kind, its message, and what else that kind tells.
impl From<Fault> for Value {
    fn from(Fault { kind, message }: Fault) -> Self {
        match kind {
            Kind::Invalid => list!["invalid", message],
            Kind::Conflict(Conflict { id, lock, exact }) => {
                list!["conflict", message, id, lock.0, exact]
            }
            Kind::InDoubt(attempt) => list!["in_doubt", message, attempt.map(attempt_text)],
            Kind::Unavailable => list!["unavailable", message],
            Kind::TimedOut => list!["timed_out", message],
            Kind::Refused => list!["refused", message],
            Kind::Denied => list!["denied", message],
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
    let (client, generation) = (ClientId(client), Generation(generation));
    let req_id = ReqId { client, generation, partition, sequence };
    Ok(InDoubt { cluster: ClusterKey(cluster), req_id, mark: Mark::before(TransactionId(count)) })
}

fn of_refusal(refusal: &AppendRefusal) -> Kind {
    match refusal {
        AppendRefusal::Limit(_) => Kind::Refused,
        AppendRefusal::Ahead { .. } => Kind::OtherLog,
        AppendRefusal::Access(_) => Kind::Denied,
        _ => Kind::Unavailable,
    }
}

impl From<InDoubt> for Fault {
    fn from(attempt: InDoubt) -> Self {
        AppendError::InDoubt(attempt).into()
    }
}

impl From<AppendError> for Fault {
    fn from(error: AppendError) -> Self {
        let kind = match &error {
            &AppendError::Conflict { id, lock, exact } => {
                Kind::Conflict(Conflict { id, lock, exact })
            }
            AppendError::Refused(RefusedAppend::Server(refusal)) => of_refusal(refusal),
            AppendError::Refused(RefusedAppend::Record(_)) => Kind::Refused,
            AppendError::Refused(RefusedAppend::TooManyPending(_)) | AppendError::Failed(_) => {
                Kind::Unavailable
            }
            AppendError::NotMounted(_) => Kind::NotFound,
            AppendError::TimedOut { .. } => Kind::TimedOut,
            AppendError::AheadOfLog { .. } => Kind::OtherLog,
            AppendError::Trimmed { start, .. } => Kind::Trimmed(*start),
            AppendError::Closed | AppendError::Cancelled => Kind::Closed,
            AppendError::InDoubt(attempt) => Kind::InDoubt(Some(*attempt)),
            AppendError::Abandoned => Kind::InDoubt(None),
        };
        Self::new(kind, error)
    }
}

impl From<OnceError> for Fault {
    fn from(error: OnceError) -> Self {
        match error {
            OnceError::Append(error) => error.into(),
            OnceError::Search(ref cause) => {
                Self { message: error.to_string(), ..cause.clone().into() }
            }
        }
    }
}

impl From<SubmitError> for Fault {
    fn from(error: SubmitError) -> Self {
        let kind = match &error {
            SubmitError::Context(cause) => match cause.downcast_ref::<Self>() {
                Some(fault) => return fault.clone(),
                None => Kind::Application,
            },
            SubmitError::Conflict(conflict) => Kind::Conflict(*conflict),
            SubmitError::Lost | SubmitError::TooManyPending(_) => Kind::Unavailable,
            SubmitError::Refused(refusal) => of_refusal(refusal),
            SubmitError::Record(_) => Kind::Refused,
            SubmitError::NotMounted(_) => Kind::NotFound,
            SubmitError::MountTimeout { .. } | SubmitError::Deadline => Kind::TimedOut,
            SubmitError::AheadOfLog { .. } => Kind::OtherLog,
            SubmitError::Trimmed { start, .. } => Kind::Trimmed(*start),
            SubmitError::Cancelled | SubmitError::Closed => Kind::Closed,
        };
        Self::new(kind, error)
    }
}

impl From<ConnectError> for Fault {
    fn from(error: ConnectError) -> Self {
        let kind = match &error {
            ConnectError::NoAddress | ConnectError::Tls(_) => Kind::Invalid,
            ConnectError::Unreachable { .. } => Kind::Unavailable,
            ConnectError::Refused(Refusal::Access(_)) => Kind::Denied,
            ConnectError::Refused(_) => Kind::Refused,
        };
        Self::new(kind, error)
    }
}

impl From<ClientError> for Fault {
    fn from(error: ClientError) -> Self {
        let kind = match &error {
            ClientError::TimedOut(_) => Kind::TimedOut,
            ClientError::UnknownNode(_) | ClientError::UnknownPartition(_) => Kind::NotFound,
            ClientError::Trimmed { start, .. } => Kind::Trimmed(*start),
            ClientError::AheadOfLog { .. } | ClientError::OtherCluster { .. } => Kind::OtherLog,
            ClientError::Refused(_) => Kind::Refused,
            ClientError::Closed => Kind::Closed,
        };
        Self::new(kind, error)
    }
}

impl From<OperateError> for Fault {
    fn from(error: OperateError) -> Self {
        let kind = match &error {
            OperateError::Refused(OperatorRefusal::UnknownPartition { .. }) => Kind::NotFound,
            OperateError::Refused(_) | OperateError::TooOld { .. } | OperateError::TooLong(_) => {
                Kind::Refused
            }
            OperateError::Denied(_) => Kind::Denied,
            OperateError::TimedOut(_) => Kind::TimedOut,
            OperateError::Closed => Kind::Closed,
        };
        Self::new(kind, error)
    }
}

impl From<FeedError> for Fault {
    fn from(error: FeedError) -> Self {
        let kind = match &error {
            FeedError::UnknownPartition(_) => Kind::NotFound,
            FeedError::Trimmed { start, .. } => Kind::Trimmed(*start),
            FeedError::AheadOfLog { .. } | FeedError::OtherLog { .. } => Kind::OtherLog,
            FeedError::TimedOut(_) => Kind::TimedOut,
            FeedError::Failed(_) => Kind::Failed,
            FeedError::Closed => Kind::Closed,
        };
        Self::new(kind, error)
    }
}

impl From<FetchError> for Fault {
    fn from(error: FetchError) -> Self {
        let kind = match &error {
            FetchError::NotCommitted { .. } | FetchError::UnknownPartition(_) => Kind::NotFound,
            FetchError::Trimmed { start, .. } => Kind::Trimmed(*start),
            FetchError::Failed(_) => Kind::Unavailable,
            FetchError::TimedOut(_) => Kind::TimedOut,
            FetchError::Closed => Kind::Closed,
        };
        Self::new(kind, error)
    }
}

impl From<WaitError> for Fault {
    fn from(error: WaitError) -> Self {
        let kind = match &error {
            WaitError::FeedEnded(end) => return end.clone().into(),
            WaitError::TimedOut { .. } => Kind::TimedOut,
            WaitError::NotMounted(_) => Kind::NotFound,
            WaitError::Closed => Kind::Closed,
            _ => Kind::Failed,
        };
        Self::new(kind, error)
    }
}

impl From<EntityError> for Fault {
    fn from(error: EntityError) -> Self {
        let kind = match error.clone() {
            EntityError::Read(cause) => Self::from(cause).kind,
            EntityError::Append(cause) => Self::from(cause).kind,
            EntityError::Hold(_, OperateError::Refused(OperatorRefusal::NoCoordinator))
            | EntityError::NotFed(_) => Kind::Unavailable,
            EntityError::Hold(_, cause) => Self::from(cause).kind,
            EntityError::Unreadable { partition, id, .. } => Kind::Unreadable(partition, id),
            EntityError::Unwritable(_) | EntityError::Apart(..) | EntityError::Twice(_) => {
                Kind::Invalid
            }
            EntityError::Layout { .. } | EntityError::NotBlocked(..) => Kind::Refused,
            EntityError::Closed => Kind::Closed,
            EntityError::Abandoned => Kind::InDoubt(None),
            _ => Kind::Failed,
        };
        Self::new(kind, error)
    }
}

impl From<WorkerError> for Fault {
    fn from(error: WorkerError) -> Self {
        match error {
            WorkerError::Invalid(_) => Self::invalid(error),
            WorkerError::Read(cause) => cause.into(),
            WorkerError::Fetch(cause) => cause.into(),
            WorkerError::Append(cause) => cause.into(),
            WorkerError::Hold(cause) => cause.into(),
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
            VaultError::Replay(cause) => Self::from(cause).kind,
            VaultError::Append(cause) => Self::from(cause).kind,
            VaultError::Hold(cause) => Self::from(cause).kind,
            VaultError::Consumers(cause) => Self::from(cause).kind,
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
