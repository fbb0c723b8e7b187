//! The public outcome and error types, and their conversion from the state machine's failures.

use thiserror::Error;
use waltz_core_client::gate::BrokenRule;
use waltz_core_client::{Conflict, Failure, InDoubt, LogFork, Unanswered};
use waltz_protocol::access::AccessRefusal;
use waltz_protocol::id::{ClusterKey, CreationId, Mark, NodeId, PartitionId, TransactionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::locks::LockId;
use waltz_protocol::net::Address;
use waltz_protocol::record::RecordError;
use waltz_protocol::wire::{AppendRefusal, FetchRefusal, OperatorRefusal, Refusal, TooLong};

/// An error of application code.
pub type CallbackError = Box<dyn std::error::Error + Send + Sync + 'static>;

/// The outcome of a submitted context. Use [`Self::into_result`] to handle it with `?`.
#[derive(Debug)]
#[must_use = "the context may have failed; match the outcome, or use `into_result`"]
pub enum Outcome {
    /// The transaction is in the log, exactly once. It is also applied unless applying failed; see
    /// [`Client::is_applied`](crate::Client::is_applied).
    Committed(TransactionId),
    /// The context declined to append anything.
    Ignored,
    /// The transaction is not in the log and never will be.
    Failed(SubmitError),
    /// The transaction was sent, but the call ended before its outcome was known, for example by a timeout or by
    /// closing the client. Use [`Client::outcome_of`](crate::Client::outcome_of) to learn whether it committed.
    InDoubt(InDoubt),
    /// The client's runtime was shut down. The transaction may or may not have committed.
    Abandoned,
}

impl Outcome {
    /// Returns the id of the committed transaction, or `None` if the context declined. Other outcomes become errors.
    ///
    /// ```no_run
    /// # use waltz_client::errors::OutcomeError;
    /// # use waltz_client::{Client, TransactionContext};
    /// # async fn example<C: TransactionContext>(client: Client, context: C) -> Result<(), OutcomeError> {
    /// if let Some(id) = client.submit(context).await.into_result()? {
    ///     println!("committed as {id}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When the submission failed or its outcome is unknown.
    pub fn into_result(self) -> Result<Option<TransactionId>, OutcomeError> {
        match self {
            Self::Committed(id) => Ok(Some(id)),
            Self::Ignored => Ok(None),
            Self::Failed(error) => Err(OutcomeError::Failed(error)),
            Self::InDoubt(in_doubt) => Err(OutcomeError::InDoubt(in_doubt)),
            Self::Abandoned => Err(OutcomeError::Abandoned),
        }
    }
}

/// The error of [`Outcome::into_result`]: the submission failed or its outcome is unknown.
#[derive(Debug, Error)]
pub enum OutcomeError {
    /// The transaction is not in the log and never will be.
    #[error(transparent)]
    Failed(#[from] SubmitError),
    /// The transaction was sent, but the call ended before its outcome was known, for example by a timeout or by
    /// closing the client. Use [`Client::outcome_of`](crate::Client::outcome_of) to learn whether it committed.
    #[error("no answer came in time: {0}")]
    InDoubt(InDoubt),
    /// The client's runtime was shut down. The transaction may or may not have committed.
    #[error("the runtime was shut down: whether the transaction is in the log is not known")]
    Abandoned,
}

/// Why a submission failed. Its transaction is not in the log and never will be.
#[derive(Debug, Error)]
pub enum SubmitError {
    /// The context's `execute` returned an error or panicked.
    #[error("executing the transaction failed: {0}")]
    Context(#[source] CallbackError),
    /// The last attempt had a conflict, and no retries were left.
    #[error("gave up after the allowed number of executions: {0}")]
    Conflict(Conflict),
    /// The last attempt was lost, and no retries were left.
    #[error("gave up after the allowed number of executions: the append got lost")]
    Lost,
    /// The server refused the record.
    #[error("the server refused the record: {0}")]
    Refused(AppendRefusal),
    /// The record is over a limit.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The partition is not among this client's configured partitions, or does not exist. See
    /// [`Client::set_partitions`](crate::Client::set_partitions).
    #[error(
        "partition {0} is not mounted by this client. If the log has it, add it to the client's `partitions` setting. Otherwise create the log or the test cluster with more partitions: a new one has only one"
    )]
    NotMounted(PartitionId),
    /// The partition was not mounted in time, is stalled, or has not confirmed a refusal. Also returned if its log is not
    /// the one that the application follows, was deleted or renamed, or denies this client access.
    #[error("partition {partition} is not available: {reason}")]
    MountTimeout {
        /// The partition.
        partition: PartitionId,
        /// The most recent cause of the failure.
        reason: String,
    },
    /// The submission's timeout expired.
    #[error("the deadline of the submission passed")]
    Deadline,
    /// The submission was dropped before its transaction was sent.
    #[error("the submission was dropped")]
    Cancelled,
    /// The application's database is ahead of the log.
    #[error(
        "partition {partition}: this client has applied up to {client} and the log ends at {log}; its database is from another cluster, or the log was reset to an earlier state"
    )]
    AheadOfLog {
        /// The partition.
        partition: PartitionId,
        /// The client's high-water mark.
        client: Mark,
        /// Where the log ends.
        log: Mark,
    },
    /// Transactions that the application has not applied were trimmed.
    #[error(
        "partition {partition}: this client has applied up to {client} and the log starts after {start}; the transactions in between were trimmed"
    )]
    Trimmed {
        /// The partition.
        partition: PartitionId,
        /// The client's high-water mark.
        client: Mark,
        /// The last transaction that is missing: the log's start, or the end of a gap in its archive.
        start: Mark,
    },
    /// The client has reached its limit of pending calls or bytes. The value is the number of pending calls.
    #[error("too many calls are pending ({0}); await some of them first")]
    TooManyPending(usize),
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

impl SubmitError {
    /// If the context was discarded because its [request name](crate::TransactionBuilder::once) is already in the log,
    /// returns the transaction that has the name.
    pub fn repeated(&self) -> Option<TransactionId> {
        let Self::Context(cause) = self else { return None };
        cause.downcast_ref().map(|crate::values::request_name::Repeated(id)| *id)
    }

    pub(crate) fn new(partition: PartitionId, failure: Failure) -> Self {
        match failure {
            Failure::Conflict(conflict) => Self::Conflict(conflict),
            Failure::Refused(refusal) => Self::Refused(refusal),
            Failure::Record(error) => Self::Record(error),
            Failure::Lost => Self::Lost,
            Failure::NotMounted => Self::NotMounted(partition),
            Failure::MountTimeout(reason) => Self::MountTimeout { partition, reason },
            Failure::Deadline => Self::Deadline,
            Failure::Cancelled => Self::Cancelled,
            Failure::AheadOfLog { client, log } => Self::AheadOfLog { partition, client, log },
            other @ (Failure::OtherLog { .. }
            | Failure::Forked(_)
            | Failure::Diverged(_)
            | Failure::LogDeleted { .. }
            | Failure::LogRenamed { .. }
            | Failure::TurnedAway(_)) => {
                Self::MountTimeout { partition, reason: other.to_string() }
            }
            Failure::Trimmed { client, start } => Self::Trimmed { partition, client, start },
            Failure::Context => Self::Context("the context failed".into()),
            Failure::Search | Failure::Outrun(_) => unreachable!("only plain appends search"),
            Failure::Closed => Self::Closed,
        }
    }
}

/// Why an append did not succeed. After `InDoubt` and `Abandoned` the record may have committed. After any other error
/// it is not in the log and never will be.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AppendError {
    /// A lock was changed after the mark the append was computed at.
    #[error(
        "lock {lock} {} transaction {id}; apply that one and compute again",
        if *.exact { "was changed by" } else { "may have been changed up to" }
    )]
    Conflict {
        /// The transaction that the client must apply before it tries again.
        id: TransactionId,
        /// The lock.
        lock: LockId,
        /// Whether `id` is known to have changed the lock. It is `true` for a plain append. If `false`, the mark was
        /// older than the server's lock table, and the conflict may be a false positive.
        exact: bool,
    },
    /// The record is invalid, exceeds a limit or has a mark that can't be checked, or the client or server is
    /// overloaded.
    #[error("refused: {0}")]
    Refused(RefusedAppend),
    /// The record was lost when the partition's server changed. It is safe to append it again.
    #[error("the append to partition {0} got lost when its server changed; append it again")]
    Failed(PartitionId),
    /// The partition is not among this client's configured partitions, or does not exist. See
    /// [`Client::set_partitions`](crate::Client::set_partitions).
    #[error(
        "partition {0} is not mounted by this client. If the log has it, add it to the client's `partitions` setting. Otherwise create the log or the test cluster with more partitions: a new one has only one"
    )]
    NotMounted(PartitionId),
    /// The record could not be sent in time. Also returned if the partition's log is not the one that the application
    /// follows, was deleted or renamed, or denies this client access.
    #[error("partition {partition} was not ready for the append: {reason}")]
    TimedOut {
        /// The partition.
        partition: PartitionId,
        /// The most recent cause of the failure.
        reason: String,
    },
    /// The application's database is ahead of the log.
    #[error(
        "partition {partition}: this client has applied up to {client} and the log ends at {log}; its database is from another cluster, or the log was reset to an earlier state"
    )]
    AheadOfLog {
        /// The partition.
        partition: PartitionId,
        /// The client's high-water mark.
        client: Mark,
        /// Where the log ends.
        log: Mark,
    },
    /// Transactions that the application has not applied were trimmed.
    #[error(
        "partition {partition}: this client has applied up to {client} and the log starts after {start}; the transactions in between were trimmed"
    )]
    Trimmed {
        /// The partition.
        partition: PartitionId,
        /// The client's high-water mark.
        client: Mark,
        /// The last transaction that is missing: the log's start, or the end of a gap in its archive.
        start: Mark,
    },
    /// The client was closed before the record was sent.
    #[error("the client was closed")]
    Closed,
    /// The append was cancelled before the record was sent.
    #[error("the append was cancelled")]
    Cancelled,
    /// The transaction was sent, but the call ended before its outcome was known, for example by a timeout or by
    /// closing the client. Use [`Client::outcome_of`](crate::Client::outcome_of) to learn whether it committed.
    #[error("no answer came in time: {0}")]
    InDoubt(InDoubt),
    /// The client's runtime was shut down. The transaction may or may not have committed.
    #[error("the runtime was shut down: whether the append is in the log is not known")]
    Abandoned,
}

/// Why [`Client::append_once`](crate::Client::append_once) failed. It is always safe to call it again with the same name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OnceError {
    /// This attempt failed or is in doubt. Only a conflict also shows that no earlier attempt has committed.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The log could not be searched, for example because it was trimmed. This attempt is not in the log.
    #[error("could not check whether this request was already appended: {0}{advice}", advice = search_advice(.0))]
    Search(FeedError),
}

fn search_advice(error: &FeedError) -> &'static str {
    match error {
        FeedError::Trimmed { .. } => {
            ". Request names need an archive, or a window that has passed for all trimmed \
             transactions: see `waltz admin log names`"
        }
        _ => "",
    }
}

/// Who refused an append, and why.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RefusedAppend {
    /// The server refused the record.
    #[error("{0}")]
    Server(AppendRefusal),
    /// The record exceeds one of the client's limits.
    #[error("{0}")]
    Record(RecordError),
    /// The request is malformed. For example, it has a reserved label or an empty condition.
    #[error("{0}")]
    Invalid(String),
    /// It breaks one of the rules that hold for every write.
    #[error(transparent)]
    Rule(BrokenRule),
    /// The append's mark is older than the server's lock window, and the log could not be searched for conflicts.
    #[error("its locks can't be checked against its mark: {0}{advice}", advice = unchecked_advice(.0))]
    Unchecked(FeedError),
    /// The append's mark is older than the server's lock window. A search found no conflict, but came too late. It is
    /// safe to append the record again.
    #[error("{0}")]
    Outrun(&'static str),
    /// The data, whose size in bytes is given, is larger than any node can be configured to accept.
    #[error(
        "{0} bytes of data are over the highest limit of a record, {limit} bytes; a retry can't help, so send less",
        limit = Limits::WIDEST.record
    )]
    TooLarge(usize),
    /// The client has reached its limit of pending calls or bytes. The value is the number of pending calls, or 0 if
    /// the append alone exceeds the limit.
    #[error("{}", no_room(*.0))]
    TooManyPending(usize),
}

impl From<BrokenRule> for AppendError {
    fn from(broken: BrokenRule) -> Self {
        Self::Refused(RefusedAppend::Rule(broken))
    }
}

fn unchecked_advice(error: &FeedError) -> &'static str {
    match error {
        FeedError::Trimmed { .. } => {
            ". Set `at` to the mark of a state that you have read, or give the log an archive before it is trimmed"
        }
        _ => "",
    }
}

fn no_room(pending: usize) -> String {
    match pending {
        0 => "the append alone is over this client's `max_pending_bytes` or `max_pending`; a retry can't help, so send \
              less or raise the limit"
            .to_owned(),
        _ => format!("too many calls are pending ({pending}); await some of them first"),
    }
}

impl AppendError {
    /// The error for a request that this client refuses as malformed.
    pub(crate) fn invalid(reason: impl ToString) -> Self {
        Self::Refused(RefusedAppend::Invalid(reason.to_string()))
    }

    pub(crate) fn new(partition: PartitionId, failure: Failure) -> Self {
        match failure {
            Failure::Conflict(Conflict { id, lock, exact }) => Self::Conflict { id, lock, exact },
            Failure::Refused(refusal) => Self::Refused(RefusedAppend::Server(refusal)),
            Failure::Record(error) => Self::Refused(RefusedAppend::Record(error)),
            Failure::Lost | Failure::Context | Failure::Search => Self::Failed(partition),
            Failure::Outrun(reason) => Self::Refused(RefusedAppend::Outrun(reason)),
            Failure::NotMounted => Self::NotMounted(partition),
            Failure::MountTimeout(reason) => Self::TimedOut { partition, reason },
            Failure::Deadline => {
                Self::TimedOut { partition, reason: "its deadline passed".to_owned() }
            }
            Failure::AheadOfLog { client, log } => Self::AheadOfLog { partition, client, log },
            other @ (Failure::OtherLog { .. }
            | Failure::Forked(_)
            | Failure::Diverged(_)
            | Failure::LogDeleted { .. }
            | Failure::LogRenamed { .. }
            | Failure::TurnedAway(_)) => Self::TimedOut { partition, reason: other.to_string() },
            Failure::Trimmed { client, start } => Self::Trimmed { partition, client, start },
            Failure::Cancelled => Self::Cancelled,
            Failure::Closed => Self::Closed,
        }
    }
}

/// Why a client has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ClientEnd {
    /// The application closed it, or dropped its last handle.
    #[error("the client was closed")]
    Closed,
    /// The callbacks of this partition panicked, so it is unknown which transactions they had applied.
    #[error("the callbacks of partition {0} panicked; connect a new client")]
    Panicked(PartitionId),
    /// The client's runtime was shut down.
    #[error("the client's runtime was shut down")]
    Abandoned,
}

/// Why a client could not connect.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ConnectError {
    /// The configuration names no address.
    #[error("the configuration names no address to connect to")]
    NoAddress,
    /// The callbacks are a read model of entities, and have trials.
    #[error(
        "a read model can't have trials, because entities make its service's decisions; remove the option `trials`"
    )]
    ReadModelWithTrials,
    /// The files for TLS can't be used.
    #[error("TLS can't be used: {0}")]
    Tls(String),
    /// No node answered in time.
    #[error("{}{reason}", unanswered(addresses))]
    Unreachable {
        /// The addresses that were tried.
        addresses: Vec<Address>,
        /// The last failure.
        reason: String,
    },
    /// A node refused the connection.
    #[error("{0}")]
    Refused(Refusal),
}

/// Formats the addresses that did not answer, for the message of a connection error.
fn unanswered(addresses: &[Address]) -> String {
    let listed = addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(", ");
    if listed.is_empty() { listed } else { format!("no node answered at {listed}: ") }
}

/// Why a request to the cluster failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ClientError {
    /// No node answered in time.
    #[error("no answer in time: {0}")]
    TimedOut(String),
    /// There is no such node.
    #[error("the cluster has no {0}")]
    UnknownNode(NodeId),
    /// There is no such partition.
    #[error("the cluster has no partition {0}")]
    UnknownPartition(PartitionId),
    /// The part of the log that the request needs was trimmed.
    #[error("partition {partition}: the transactions after {client} were trimmed up to {start}")]
    Trimmed {
        /// The partition.
        partition: PartitionId,
        /// The mark after which the request needs the log.
        client: Mark,
        /// The last transaction that is missing: the log's start, or the end of a gap in its archive.
        start: Mark,
    },
    /// The request refers to a mark beyond the end of the log.
    #[error(
        "partition {partition}: the log ends at {log}, before {client}; that mark is from another cluster, or the log was reset to an earlier state"
    )]
    AheadOfLog {
        /// The partition.
        partition: PartitionId,
        /// The mark after which the request needs the log.
        client: Mark,
        /// Where the log ends.
        log: Mark,
    },
    /// The attempt in doubt was sent to another cluster.
    #[error(
        "the attempt was sent to cluster {attempt}, but this client is connected to cluster {client}; ask a client of the attempt's cluster"
    )]
    OtherCluster {
        /// The cluster that the attempt was sent to.
        attempt: ClusterKey,
        /// The cluster that this client is connected to.
        client: ClusterKey,
    },
    /// Access control has denied the request. Retrying does not help.
    #[error("access denied: {0}")]
    Denied(AccessRefusal),
    /// The request was refused for this reason.
    #[error("{0}")]
    Refused(String),
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

impl From<Unanswered> for ClientError {
    fn from(unanswered: Unanswered) -> Self {
        match unanswered {
            Unanswered::TimedOut(reason) => Self::TimedOut(reason),
            Unanswered::UnknownNode(node) => Self::UnknownNode(node),
            Unanswered::UnknownPartition(partition) => Self::UnknownPartition(partition),
            Unanswered::Broken(partition, Failure::Trimmed { client, start }) => {
                Self::Trimmed { partition, client, start }
            }
            Unanswered::Broken(partition, Failure::AheadOfLog { client, log }) => {
                Self::AheadOfLog { partition, client, log }
            }
            Unanswered::OtherCluster { attempt, client } => Self::OtherCluster { attempt, client },
            Unanswered::Denied(refusal)
            | Unanswered::Hello(Refusal::Access(refusal))
            | Unanswered::Broken(_, Failure::TurnedAway(refusal)) => Self::Denied(refusal),
            Unanswered::Closed => Self::Closed,
            other => Self::Refused(other.to_string()),
        }
    }
}

/// Why an admin request failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OperateError {
    /// The cluster refused.
    #[error(transparent)]
    Refused(OperatorRefusal),
    /// This client is not authorized to make the request.
    #[error("access denied: {0}")]
    Denied(AccessRefusal),
    /// No node answered in time. The request may still have taken effect.
    #[error("no answer in time: {0}")]
    TimedOut(String),
    /// The request exceeds the node's size limit.
    #[error("{0}: ask for less at once")]
    TooLong(TooLong),
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

impl From<Unanswered> for OperateError {
    fn from(unanswered: Unanswered) -> Self {
        match unanswered {
            Unanswered::NotGranted(refusal) => Self::Refused(refusal),
            Unanswered::Denied(refusal) => Self::Denied(refusal),
            Unanswered::UnknownPartition(partition) => {
                Self::Refused(OperatorRefusal::UnknownPartition { partition })
            }
            Unanswered::TooLong(error) => Self::TooLong(error),
            Unanswered::Closed => Self::Closed,
            other => Self::TimedOut(other.to_string()),
        }
    }
}

/// Why a feed ended.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FeedError {
    /// The cluster has no such partition.
    #[error("the cluster has no partition {0}")]
    UnknownPartition(PartitionId),
    /// The feed's next transactions were trimmed.
    #[error(
        "partition {partition}: the feed has reached {client} and the log starts after {start}; the transactions in between were trimmed"
    )]
    Trimmed {
        /// The partition.
        partition: PartitionId,
        /// The mark that the feed or the application has reached.
        client: Mark,
        /// The last transaction that is missing: the log's start, or the end of a gap in its archive.
        start: Mark,
    },
    /// The feed's starting mark is beyond the end of the log.
    #[error(
        "partition {partition}: the feed starts after {client} but the log ends at {log}; the mark is from another cluster, or the log was reset to an earlier state"
    )]
    AheadOfLog {
        /// The partition.
        partition: PartitionId,
        /// The feed's starting mark.
        client: Mark,
        /// Where the log ends.
        log: Mark,
    },
    /// The mark of the feed or of the application's database belongs to a different log than the server's.
    #[error(
        "partition {partition}: the mark of the database or feed belongs to log {client}, but the server has log {log}: that log forked before the mark (the client logs where), is another cluster's, or was recreated; connect to the original log, begin with an empty database, or, if the log was restored from a backup, clear the log id that is stored with the mark"
    )]
    OtherLog {
        /// The partition.
        partition: PartitionId,
        /// The id of the log that the client's marks belong to.
        client: CreationId,
        /// The id of the server's log.
        log: CreationId,
    },
    /// The cluster did not answer in time when the feed started, or when it asked for the end of the log.
    #[error("no answer in time: {0}")]
    TimedOut(String),
    /// Any other failure, for example that the server can't read a transaction's data.
    #[error("the feed can't continue: {0}")]
    Failed(String),
    /// The client was closed before the feed began.
    #[error("the client was closed")]
    Closed,
}

impl FeedError {
    /// Converts the failure of a request for metadata that a read depends on.
    pub(crate) fn of_request(error: ClientError) -> Self {
        match error {
            ClientError::TimedOut(reason) => Self::TimedOut(reason),
            ClientError::Closed => Self::Closed,
            error => Self::Failed(error.to_string()),
        }
    }

    /// Why the data of a partition's transaction can't be loaded.
    pub(crate) fn loading(partition: PartitionId, why: Unanswered) -> Self {
        match why {
            Unanswered::Refused(FetchRefusal::Trimmed { start }) => {
                Self::Trimmed { partition, client: Mark::NONE, start }
            }
            Unanswered::Refused(refusal) => {
                Self::Failed(format!("partition {partition}: {refusal}"))
            }
            other => other.into(),
        }
    }
}

impl From<Unanswered> for FeedError {
    fn from(why: Unanswered) -> Self {
        match why {
            Unanswered::UnknownPartition(partition) => Self::UnknownPartition(partition),
            Unanswered::Broken(partition, Failure::Trimmed { client, start }) => {
                Self::Trimmed { partition, client, start }
            }
            Unanswered::Broken(partition, Failure::AheadOfLog { client, log }) => {
                Self::AheadOfLog { partition, client, log }
            }
            Unanswered::Broken(partition, Failure::OtherLog { client, log }) => {
                Self::OtherLog { partition, client, log }
            }
            Unanswered::Broken(partition, Failure::Forked(LogFork { former, log, .. })) => {
                Self::OtherLog { partition, client: former, log }
            }
            Unanswered::TimedOut(reason) => Self::TimedOut(reason),
            Unanswered::Closed => Self::Closed,
            other => Self::Failed(other.to_string()),
        }
    }
}

/// Why a transaction could not be fetched.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FetchError {
    /// No committed transaction has this id.
    #[error("transaction {id} of partition {partition} is not committed")]
    NotCommitted {
        /// The partition.
        partition: PartitionId,
        /// The id.
        id: TransactionId,
    },
    /// The transaction was trimmed.
    #[error("transaction {id} of partition {partition} was trimmed: the log starts after {start}")]
    Trimmed {
        /// The partition.
        partition: PartitionId,
        /// The id.
        id: TransactionId,
        /// The last transaction that is missing: the log's start, or the end of a gap in its archive.
        start: Mark,
    },
    /// The cluster has no such partition.
    #[error("the cluster has no partition {0}")]
    UnknownPartition(PartitionId),
    /// Any other failure, for example that the server could not read the transaction.
    #[error("the record could not be fetched: {0}")]
    Failed(String),
    /// No node answered in time.
    #[error("no answer in time: {0}")]
    TimedOut(String),
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

impl FetchError {
    pub(crate) fn new(partition: PartitionId, id: TransactionId, why: Unanswered) -> Self {
        match why {
            Unanswered::TimedOut(reason) => Self::TimedOut(reason),
            Unanswered::UnknownPartition(partition) => Self::UnknownPartition(partition),
            Unanswered::Refused(FetchRefusal::NotCommitted) => Self::NotCommitted { partition, id },
            Unanswered::Refused(FetchRefusal::Trimmed { start }) => {
                Self::Trimmed { partition, id, start }
            }
            Unanswered::Closed => Self::Closed,
            other => Self::Failed(other.to_string()),
        }
    }
}

/// Why a transaction's data could not be read as a value.
#[derive(Debug, Error)]
pub enum DataError {
    /// The data could not be fetched.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The data could not be deserialized.
    #[error("the data of transaction {id} can't be read: {error}")]
    Serializer {
        /// The transaction.
        id: TransactionId,
        /// The serializer's error.
        error: CallbackError,
    },
}
