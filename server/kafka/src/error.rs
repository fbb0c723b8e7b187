//! Kafka's error codes, and the reasons for closing a connection.

use thiserror::Error;
use waltz_client::errors::{ClientError, ConnectError};

/// The error codes that the listener returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "Kafka's protocol defines the codes under these names")]
pub enum ErrorCode {
    OffsetOutOfRange = 1,
    UnknownTopicOrPartition = 3,
    LeaderNotAvailable = 5,
    NotLeaderOrFollower = 6,
    OffsetMetadataTooLarge = 12,
    CoordinatorNotAvailable = 15,
    NotCoordinator = 16,
    IllegalGeneration = 22,
    InconsistentGroupProtocol = 23,
    InvalidGroupId = 24,
    UnknownMemberId = 25,
    InvalidSessionTimeout = 26,
    RebalanceInProgress = 27,
    InvalidCommitOffsetSize = 28,
    TopicAuthorizationFailed = 29,
    GroupAuthorizationFailed = 30,
    UnsupportedSaslMechanism = 33,
    IllegalSaslState = 34,
    UnsupportedVersion = 35,
    InvalidRequest = 42,
    PolicyViolation = 44,
    TransactionalIdAuthorizationFailed = 53,
    SaslAuthenticationFailed = 58,
    NonEmptyGroup = 68,
    GroupIdNotFound = 69,
    FetchSessionIdNotFound = 70,
    FencedLeaderEpoch = 74,
    UnknownLeaderEpoch = 75,
    MemberIdRequired = 79,
    GroupMaxSizeReached = 81,
    FencedInstanceId = 82,
    GroupSubscribedToTopic = 86,
}

pub(crate) type Result<T, E = ErrorCode> = std::result::Result<T, E>;

/// Logs why a partition can't be read now, and returns the code after which every client retries.
pub(crate) fn unavailable(reason: impl std::fmt::Display) -> ErrorCode {
    tracing::warn!("a Kafka client has to retry a read: {reason}");
    ErrorCode::NotLeaderOrFollower
}

/// Why the listener closes a connection.
#[derive(Debug, Error)]
pub(crate) enum Disconnect {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("{0}; a Kafka client sends its token as the password of SASL PLAIN")]
    Denied(ConnectError),
    #[error("its token was revoked")]
    Revoked,
    #[error("the cluster is not available: {0}")]
    Unreachable(ConnectError),
    #[error("the cluster did not answer: {0}")]
    Unanswered(#[from] ClientError),
    #[error("it produced with acks=0, and the listener is read-only: append with a Waltz client")]
    UnacknowledgedProduce,
    #[error(
        "the clients of its token have not read their responses, and have used their share of kafka.read_memory"
    )]
    UnreadResponses,
    #[error(
        "its token has used its share of the listener's connections; close clients that are not needed, or raise ulimit -n"
    )]
    TooManyConnections,
    #[error("it has not authenticated, and other clients need its place")]
    Unauthenticated,
}

impl From<ConnectError> for Disconnect {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Refused(waltz_client::errors::Refusal::Access(_)) => Self::Denied(error),
            _ => Self::Unreachable(error),
        }
    }
}

/// Why a request can't be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(crate) enum Malformed {
    #[error(
        "it announced a request of {bytes} bytes, and the limit is {limit}; does it use Kafka's protocol, with TLS only if this node does?"
    )]
    TooLong { bytes: u32, limit: u32 },
    #[error(
        "it sent version {version} of API key {key}, which this listener does not advertise; let it negotiate versions, or configure it for Kafka 2.3"
    )]
    Unsupported { key: i16, version: i16 },
    #[error("its request lists more than {MAX_ITEMS} items")]
    TooManyItems,
    #[error("its request is malformed: {0}")]
    Invalid(&'static str),
}

/// The most array elements in one request. It is enough to name every partition of a cluster several times.
pub(crate) const MAX_ITEMS: usize = 1 << 16;
