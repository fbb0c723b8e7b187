//! The calls that an application makes, and how they end.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::access::AccessRefusal;
use crate::cluster::{Log, MetadataCopy, RetentionHolds};
use crate::id::{ClusterKey, CreationId, LogId, Mark, NodeId, PartitionId, ReqId, TransactionId};
use crate::locks::{HotLock, LockId, LockKind};
use crate::query::Page;
use crate::record::{Labels, RecordError, Records, said_count};
use crate::wire::{
    AppendRefusal, ClusterView, ConsumerStatus, FetchRefusal, Lineages, NodeInfo, NodeInspection,
    NodeStatus, NodeTrend, OperatorRefusal, Refusal, TooLong, Version,
};

/// Numbers the calls of one client; ascending in the order they were made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// What a record will hold, before it has a ReqId.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Draft {
    /// The application's 32 bits.
    pub header: u32,
    /// What it depends on, and what it changes.
    pub locks: Vec<(LockKind, LockId)>,
    /// Texts beside the data, and the name of the event.
    pub labels: Labels,
    /// The application's bytes.
    pub data: Bytes,
}

/// How long and how often a call may try.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CallLimits {
    /// The application gives up after this long.
    pub timeout: Option<Duration>,
    /// How many times a context may be executed again: without a number, without end. How many times an
    /// append may be sent again when it got lost: without a number, never.
    pub retries: Option<u32>,
}

impl CallLimits {
    /// Whether there is no time at all.
    pub(super) fn is_over(&self) -> bool {
        self.timeout.is_some_and(|timeout| timeout.is_zero())
    }
}

/// Where a partition's feed starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// After what the application has applied.
    After(Mark),
    /// After everything that is committed now.
    Newest,
}

impl From<Mark> for Start {
    fn from(mark: Mark) -> Self {
        Self::After(mark)
    }
}

/// Where a partition's feed starts, and in which log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeedStart {
    /// Where.
    pub start: Start,
    /// The log that an application has stored with its mark; another one is refused. `None`: it has
    /// stored none, and follows the one that answers.
    pub log: Option<CreationId>,
}

impl<S: Into<Start>> From<S> for FeedStart {
    fn from(start: S) -> Self {
        Self { start: start.into(), log: None }
    }
}

/// The fork of a log that an application follows: it was recovered by force, and goes on under another name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogFork {
    /// The log that the application follows.
    pub former: CreationId,
    /// What it goes on as.
    pub log: CreationId,
    /// Up to here both are the same. What the former one had after it is given up.
    pub shared: Mark,
}

/// What running a context came to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Executed {
    /// Append this.
    Append {
        /// What.
        draft: Draft,
        /// The mark of the state that the context has read, if that is older than what was applied before.
        at: Option<Mark>,
    },
    /// The context declined.
    Ignored,
    /// The context failed; the driver keeps the error.
    Failed,
    /// The context found that the application's database lacks what was applied before.
    WentBack(String),
}

/// A lock was changed after the mark a transaction was computed at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "lock {lock} {} transaction {id}",
    if *.exact { "was changed by" } else { "may have been changed up to" }
)]
pub struct Conflict {
    /// Apply this before trying again.
    pub id: TransactionId,
    /// The lock.
    pub lock: LockId,
    /// Whether `id` changed the lock for certain; when not, the mark was older than what the
    /// server remembers of locks.
    pub exact: bool,
}

/// How an append or a context ended; each does so exactly once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// It is in the log.
    Committed(TransactionId),
    /// The context declined; nothing was appended.
    Ignored,
    /// It is not in the log and never will be.
    Failed(Failure),
    /// The application gave up while the answer could not be had. The feed will tell.
    InDoubt(InDoubt),
}

/// An attempt that was sent and given up before it was decided: a question that can be answered
/// later, by any client of the cluster. It may be kept for as long as the log keeps what follows
/// the mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
#[error(
    "whether {req_id} is in the log of cluster {cluster} after {mark} was not known when it was given up"
)]
pub struct InDoubt {
    /// Where it was sent: no other cluster can tell.
    pub cluster: ClusterKey,
    /// The attempt.
    pub req_id: ReqId,
    /// It is not in the log up to here.
    pub mark: Mark,
}

impl InDoubt {
    /// The partition it was sent to, as clients of its log number it.
    pub fn partition(&self) -> PartitionId {
        self.req_id.partition.within_log()
    }

    /// The log it was sent to: clients of others can't tell.
    pub fn log(&self) -> LogId {
        self.req_id.partition.log()
    }
}

/// What became of an attempt in doubt; for certain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Resolution {
    /// It is in the log.
    Committed(TransactionId),
    /// It is not in the log and never will be.
    NotCommitted,
}

/// Why something is not in the log and never will be.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Failure {
    /// A lock stood against it.
    #[error("{0}")]
    Conflict(Conflict),
    /// The server refused it.
    #[error("the server refused the record: {0}")]
    Refused(AppendRefusal),
    /// It can't be encoded within the limits.
    #[error("{0}")]
    Record(RecordError),
    /// It got lost on the way: the server changed, or passed over it.
    #[error("the append got lost when the server changed")]
    Lost,
    /// The partition is not among those mounted.
    #[error("the partition is not mounted by this client")]
    NotMounted,
    /// The partition could not be mounted in time.
    #[error("the partition could not be mounted in time: {0}")]
    MountTimeout(String),
    /// The application's time for it is over.
    #[error("its deadline passed")]
    Deadline,
    /// The application no longer wants it.
    #[error("it was withdrawn")]
    Cancelled,
    /// The application's database is from another cluster or another time.
    #[error(
        "this client has applied up to {client} and the log ends at {log}: its database is from another cluster or another time"
    )]
    AheadOfLog {
        /// What the client has applied.
        client: Mark,
        /// Where the log ends.
        log: Mark,
    },
    /// The application's database follows another log.
    #[error(
        "its database follows log {client}, and log {log} answered: it is another cluster's, or the log was made anew"
    )]
    OtherLog {
        /// The log that the database follows.
        client: CreationId,
        /// The one that answered.
        log: CreationId,
    },
    /// The application has applied what its log no longer has.
    #[error(
        "its database follows log {}, which was recovered by force or restored, and goes on as log {} after {}; it has applied more than that, which may be lost",
        .0.former, .0.log, .0.shared
    )]
    Forked(LogFork),
    /// What the application has not applied was trimmed.
    #[error(
        "this client has applied up to {client} and the log starts after {start}: what is between was trimmed"
    )]
    Trimmed {
        /// What the client has applied.
        client: Mark,
        /// Where the log starts.
        start: Mark,
    },
    /// The client's log was deleted.
    #[error("log {log} was deleted; what is called so from now on is another one")]
    LogDeleted {
        /// Its name.
        log: String,
    },
    /// The client's log got another name, and the client wanted it only under the former one.
    #[error("log {log} has another name by now; what is called so from now on is another one")]
    LogRenamed {
        /// Its former name.
        log: String,
    },
    /// The partition's server turns this client away.
    #[error("its server turns this client away: {0}")]
    TurnedAway(AccessRefusal),
    /// The context failed to execute.
    #[error("the context failed")]
    Context,
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

/// The answer to a question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// It is done.
    Done,
    /// A whole record.
    Record(Bytes),
    /// The cluster.
    Cluster(ClusterView),
    /// One node, and the version of the protocol agreed on with it.
    Status(NodeStatus, Version),
    /// What one node knows and keeps.
    Inspection(Box<NodeInspection>),
    /// How far the consumers of the partitions are that one node serves.
    Consumers(Vec<ConsumerStatus>),
    /// The named logs.
    Logs(Vec<(LogId, Log)>),
    /// The locks that refused most transactions, in the partitions that one node serves.
    HotLocks(Vec<(PartitionId, HotLock)>),
    /// On which terms logs are kept.
    Terms(RetentionHolds),
    /// What one node's disk remembers of the record's logs.
    Recollection(Box<MetadataCopy>),
    /// Which release one node runs, and who keeps the cluster's record.
    Standing(Box<NodeInfo>),
    /// What one node's partitions did in the last hour.
    Trend(NodeTrend),
    /// The names that logs have had.
    Lineages(Lineages),
    /// What became of an attempt.
    Resolved(Resolution),
    /// The first page of a search.
    Found(SearchPage),
}

/// The first page of a search, verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SearchPage {
    /// Which log was searched.
    pub log: CreationId,
    /// Where the search ends: where it was to, or at the log's end.
    pub upto: Mark,
    /// The page.
    pub page: Page,
}

impl SearchPage {
    /// How many records the page has.
    pub fn matches(&self) -> usize {
        said_count(&self.page.records)
    }

    /// The records of the page.
    pub fn records(&self) -> Records<'_> {
        Records::of_verified(&self.page.records)
    }
}

/// Why a question has no answer.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Unanswered {
    /// In time, nobody answered.
    #[error("no answer in time: {0}")]
    TimedOut(String),
    /// A node won't talk to this client.
    #[error("{0}")]
    Hello(Refusal),
    /// The server can't answer it.
    #[error("{0}")]
    Refused(FetchRefusal),
    /// A partition can't be mounted at all.
    #[error("partition {0}: {1}")]
    Broken(PartitionId, Failure),
    /// What an operator wants is not granted.
    #[error("{0}")]
    NotGranted(OperatorRefusal),
    /// This client may not ask this.
    #[error("access denied: {0}")]
    Denied(AccessRefusal),
    /// The cluster has no such partition.
    #[error("the cluster has no partition {0}")]
    UnknownPartition(PartitionId),
    /// The cluster has no such node.
    #[error("the cluster has no {0}")]
    UnknownNode(NodeId),
    /// The node that is to answer speaks an older version of the protocol than the question needs.
    #[error(
        "the node speaks version {spoken} of the protocol and this takes version {needed}: upgrade it first"
    )]
    TooOld {
        /// What was agreed on with the node.
        spoken: Version,
        /// What it takes.
        needed: Version,
    },
    /// The question is longer than a node takes.
    #[error("{0}: upgrade the node if it is older than this client, or ask for less at once")]
    TooLong(TooLong),
    /// An attempt was sent to another cluster than this client's.
    #[error("the attempt was sent to cluster {attempt}; this client is of cluster {client}")]
    OtherCluster {
        /// Where it was sent.
        attempt: ClusterKey,
        /// Whom the client talks to.
        client: ClusterKey,
    },
    /// The cluster has no log of the name that this client uses.
    #[error(
        "the cluster has no log {0}: make it with `waltz admin log create {0}`, or name another one"
    )]
    NoLog(String),
    /// An attempt was sent to another log than this client's.
    #[error("the attempt was sent to log {attempt} of the cluster; this client uses log {client}")]
    WrongLog {
        /// Where it was sent.
        attempt: LogId,
        /// Which one the client uses.
        client: LogId,
    },
    /// This client does not know what became of an attempt; the log tells.
    #[error("this client does not know what became of the attempt")]
    Forgotten,
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}
