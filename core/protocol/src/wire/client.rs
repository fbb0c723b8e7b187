//! The messages between a client and a server.
//!
//! ```text
//! client                      server                        replicas
//!   │ Mount {after, credit}      │                              │
//!   │───────────────────────────▶│ Confirm {round}              │
//!   │ Mounted {session}          │─────────────────────────────▶│
//!   │◀───────────────────────────│            Confirmed {round} │
//!   │ Feed … Feed                │◀─────────────────────────────│ from a quorum
//!   │◀───────────────────────────│                              │
//!   │ Ready {session, mark}      │                              │
//!   │◀───────────────────────────│                              │
//!   │ Append {mount, session} + records                         │
//!   │───────────────────────────▶│ Append {first, count, committed} + run
//!   │                            │─────────────────────────────▶│ journal, sync
//!   │                            │                 Acked {last} │
//!   │ Feed {first, count} + run  │◀─────────────────────────────│ from a quorum
//!   │◀───────────────────────────│                              │
//!   │ Credit {bytes}             │ Commit {committed}           │
//!   │───────────────────────────▶│─────────────────────────────▶│ when idle
//! ```
//!
//! A committed append has no separate acknowledgement: the client finds its own ReqId in the feed. Earlier attempts of
//! the same mount that have not appeared by then are lost. The feed uses credit-based flow control, and a server
//! exceeds its credit by at most one record. A client that only appends sends `Skip`, and then gets receipts for its
//! records in `Skipped`, which prove the same.
//!
//! A refusal that says where the log ends or starts, or which log it is, is sent only after a quorum has confirmed the
//! session. If the session ends first, the client is told to ask the next server.
//!
//! Partition numbers are relative to the connection's log, which is `default` until `UseLog` selects another. A client
//! that knows its log's id includes it in later `UseLog`s, so that it never switches to a new log of the same name. A
//! node sends `Log` again when the log is deleted, or renamed if the client requires the name.
//!
//! A node without a lease may resolve a name to a log that had it earlier. The client therefore repeats `UseLog` with
//! the id, and with `CONFIRM_NAME` before the name. The node serves the log only while it has that name, until it has a
//! lease and answers with the id. Nodes before 0.1.3 ignore such a name, and answer at once.
//!
//! `Operate` is answered once the request is in the cluster metadata, and `Status` shows its progress. `ForgetNode` and
//! `RestoreCluster` change several keys, and can be repeated after an interruption.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::access::AccessRefusal;
use crate::cluster::kafka::{KafkaQuestion, KafkaView};
use crate::cluster::{Log, LogRefusal, MetadataCopy, RetentionHolds};
use crate::id::{
    CreationId, Generation, LogId, Mark, MountId, PartitionId, SessionId, TransactionId,
};
use crate::locks::{HotLock, LockId};
use crate::search::Search;
use crate::text::secret::Secret;
use crate::wire::{
    ClusterView, ConsumerStatus, Lineages, NodeInfo, NodeInspection, NodeStatus, NodeTrend,
    OperatorRefusal, OperatorRequest,
};

/// A request from a client to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientRequest {
    /// Which partitions are there, and whose are they? Answered by `Cluster`, now and whenever it
    /// changes on this connection.
    Describe,
    /// Attach to a partition. The client's newest mount counts, older ones end.
    Mount {
        /// The partition.
        partition: PartitionId,
        /// The assignment the client knows.
        generation: Generation,
        /// Numbers the client's mounts of this partition; grows.
        mount: MountId,
        /// What the client has applied; the feed starts after it.
        after: Mark,
        /// What the feed carries.
        mode: FeedMode,
        /// How many bytes of feed payload the server may send before more credit comes.
        credit: u32,
    },
    /// More feed is welcome.
    Credit {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// Bytes of feed payload, on top of what is left.
        bytes: u32,
    },
    /// End a mount.
    Unmount {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
    },
    /// Append records. The frame's payload is them, encoded without ids, end to end; their ReqIds
    /// name this client and partition, and their sequences ascend.
    Append {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// The session that the mount named; any other refuses.
        session: SessionId,
        /// How many.
        count: u32,
    },
    /// One committed record, whole. Answered by `Fetched` or `FetchRefused`.
    Fetch {
        /// The partition.
        partition: PartitionId,
        /// Numbers the call.
        call: u64,
        /// Which one.
        id: TransactionId,
    },
    /// The high-water mark, confirmed by a quorum round begun after this. Answered by `Current`,
    /// or by `FetchRefused` where this server does not serve the partition.
    Current {
        /// The partition.
        partition: PartitionId,
        /// Numbers the call.
        call: u64,
    },
    /// How this node is. Answered by `Status`.
    Status {
        /// Numbers the call.
        call: u64,
    },
    /// Something an operator wants. Answered by `Operated`.
    Operate {
        /// Numbers the call.
        call: u64,
        /// What.
        request: OperatorRequest,
    },
    /// What this node knows of the cluster, and keeps. Answered by `Inspected`.
    Inspect {
        /// Numbers the call.
        call: u64,
    },
    /// Who asks presents a token, before anything that takes a role. There is no answer, unless the
    /// token has none: then the connection is closed with a refusal.
    Authenticate {
        /// The token.
        #[serde(with = "super::token")]
        token: Secret,
    },
    /// Attach to a partition as with `Mount`, and say which log the mark is of.
    MountLog {
        /// The partition.
        partition: PartitionId,
        /// The assignment the client knows.
        generation: Generation,
        /// Numbers the client's mounts of this partition; grows.
        mount: MountId,
        /// What the client has applied; the feed starts after it.
        after: Mark,
        /// What the feed carries.
        mode: FeedMode,
        /// How many bytes of feed payload the server may send before more credit comes.
        credit: u32,
        /// The log that `after` is a mark of; `None`: the client does not know.
        log: Option<CreationId>,
    },
    /// How far the registered consumers of the partitions are that this node serves. Answered by
    /// `Consumers`.
    Consumers {
        /// Numbers the call.
        call: u64,
    },
    /// Use this log from now on, on this connection: partitions are those of the log, by their numbers.
    /// Answered by `Log`.
    UseLog {
        /// Its name; [`ALL_LOGS`](crate::cluster::ALL_LOGS): all partitions, by their ids. After
        /// [`WHILE_NAMED`](crate::cluster::WHILE_NAMED), which nodes know since
        /// [`Version::IDENTITIES`](crate::version::Version::IDENTITIES), the log is used only while it has this name.
        /// Nodes know [`ALL_LOGS_OF_COPY`](crate::cluster::ALL_LOGS_OF_COPY) since
        /// [`Version::HOLDS`](crate::version::Version::HOLDS).
        name: String,
        /// Its number, if the client was told it before.
        id: Option<LogId>,
    },
    /// Which named logs there are. Answered by `Logs`.
    Logs {
        /// Numbers the call.
        call: u64,
    },
    /// Which locks refused most transactions, in the partitions that this node serves. Answered by
    /// `HotLocks`.
    HotLocks {
        /// Numbers the call.
        call: u64,
    },
    /// Requests the retention holds. Answered by `Terms`.
    Terms {
        /// Numbers the call.
        call: u64,
    },
    /// Requests the node's on-disk copy of the metadata. Answered by `Recollection`.
    Recollect {
        /// Numbers the call.
        call: u64,
    },
    /// Which release this node runs, and who the voters are. Answered by `Standing`.
    Standing {
        /// Numbers the call.
        call: u64,
    },
    /// The first page of a search. Answered by `Found` or `FetchRefused`.
    Search {
        /// The partition.
        partition: PartitionId,
        /// Numbers the call.
        call: u64,
        /// What is to be found.
        search: Search,
    },
    /// What this node's partitions did in the last hour. Answered by `Trend`.
    Trend {
        /// Numbers the call.
        call: u64,
    },
    /// The names that logs have had. Answered by `Lineages`.
    Lineages {
        /// Numbers the call.
        call: u64,
        /// The one partition that is meant, unless all are.
        partition: Option<PartitionId>,
    },
    /// Requests brokers, topics and committed offsets for a Kafka listener. Answered by `Kafka`.
    Kafka {
        /// Numbers the call.
        call: u64,
        /// Which topics and groups.
        question: KafkaQuestion,
    },
    /// Like `Search`, but a page of trimmed records comes from the archive. It is refused as `Trimmed` if the archive
    /// can't supply it now.
    SearchArchive {
        /// The partition.
        partition: PartitionId,
        /// Numbers the call.
        call: u64,
        /// What is to be found.
        search: Search,
    },
    /// Says which records a mount does not need from now on. The server may send `Skipped` in their place.
    Skip {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// Which records.
        skip: Skip,
    },
}

/// The records that a mount does not need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Skip {
    /// It needs all records. This is how a mount begins.
    Nothing,
    /// Once it is ready, it needs only receipts for the client's own records.
    Others,
    /// The same, and the client awaits no append of an earlier mount, so it needs nothing before `Ready` either.
    OthersAndBacklog,
}

/// Says that records with consecutive sequences were committed with consecutive ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The sequence of the first record's ReqId.
    pub sequence: u64,
    /// Its id.
    pub first: TransactionId,
    /// The number of records.
    pub count: u32,
}

/// What a feed carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedMode {
    /// Records without their data: lengths of the data are zero, everything else is there.
    Headers,
    /// Whole records, exactly as stored.
    Records,
}

/// A reply or feed message from a node to a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerReply {
    /// The cluster as this node knows it.
    Cluster(ClusterView),
    /// The mount counts from now on. Appends may name it and the session once `Ready` came.
    Mounted {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// The serving session; a client that has seen a higher one closes the connection.
        session: SessionId,
    },
    /// There is no such mount, or no more.
    Unmounted {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// Why.
        reason: MountRefusal,
    },
    /// Committed records, directly after what was fed before; the frame's payload is a run.
    Feed {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// The first record.
        first: TransactionId,
        /// How many.
        count: u32,
    },
    /// Everything committed when the mount was made has been fed, earlier requests of the client
    /// are decided, and a quorum confirmed the session since: what the client had outstanding
    /// before this mount and has not seen by now has failed for certain.
    Ready {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// The serving session.
        session: SessionId,
        /// What was fed up to here.
        mark: Mark,
    },
    /// A lock of an appended record was changed after the mark it was computed at; it is not in
    /// the log and never will be. Sent once `id` is committed.
    Conflict {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// The sequence of the refused ReqId.
        sequence: u64,
        /// Apply this id before trying again.
        id: TransactionId,
        /// The lock that caused it.
        lock: LockId,
        /// Whether `id` changed the lock for certain. When not, the mark was below the lock table's window and the
        /// refusal may be a false positive.
        exact: bool,
    },
    /// These records are not in the log and never will be.
    AppendRefused {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// The first refused ReqId's sequence.
        first: u64,
        /// The last one's.
        last: u64,
        /// Why.
        reason: AppendRefusal,
    },
    /// A fetched record is the frame's payload.
    Fetched {
        /// The call.
        call: u64,
    },
    /// It could not be fetched, or the mark could not be told.
    FetchRefused {
        /// The call.
        call: u64,
        /// Why.
        reason: FetchRefusal,
    },
    /// The confirmed high-water mark.
    Current {
        /// The call.
        call: u64,
        /// The mark.
        mark: Mark,
    },
    /// How this node is.
    Status {
        /// The call.
        call: u64,
        /// The node.
        status: NodeStatus,
    },
    /// The result of an admin request.
    Operated {
        /// The call.
        call: u64,
        /// Why it was not granted, if it was not.
        result: Result<(), OperatorRefusal>,
    },
    /// What this node knows and keeps.
    Inspected {
        /// The call.
        call: u64,
        /// What was found.
        inspection: NodeInspection,
    },
    /// Who asked may not ask this.
    Denied {
        /// The call.
        call: u64,
        /// Why not.
        refusal: AccessRefusal,
    },
    /// As `Mounted`, to who has asked with `MountLog`.
    MountedLog {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// The serving session; a client that has seen a higher one closes the connection.
        session: SessionId,
        /// Which log this is.
        log: CreationId,
    },
    /// How far consumers are.
    Consumers {
        /// The call.
        call: u64,
        /// The consumers, ascending by partition and name.
        consumers: Vec<ConsumerStatus>,
    },
    /// The log that the client uses from now on; or why it uses none, which may come later, too.
    Log {
        /// Its number.
        result: Result<LogId, LogRefusal>,
    },
    /// The named logs.
    Logs {
        /// The call.
        call: u64,
        /// All of them, by number.
        logs: Vec<(LogId, Log)>,
    },
    /// The locks that refused most transactions.
    HotLocks {
        /// The call.
        call: u64,
        /// The hottest ones first, each with its partition.
        locks: Vec<(PartitionId, HotLock)>,
    },
    /// The retention holds.
    Terms {
        /// The call.
        call: u64,
        /// Those of all logs.
        terms: RetentionHolds,
    },
    /// The node's on-disk copy of the metadata.
    Recollection {
        /// The call.
        call: u64,
        /// The copy.
        recollection: MetadataCopy,
    },
    /// The node's release and the voters.
    Standing {
        /// The call.
        call: u64,
        /// That.
        standing: NodeInfo,
    },
    /// A [page](crate::search::Page) of a search; the frame's payload is its records.
    Found {
        /// The call.
        call: u64,
        /// Which log this is.
        log: CreationId,
        /// Where the search ends: where it was to, or at the log's end.
        upto: Mark,
        /// Where the page ends.
        reached: Mark,
    },
    /// What a node's partitions did in the last hour.
    Trend {
        /// The call.
        call: u64,
        /// That.
        trend: NodeTrend,
    },
    /// The names that logs have had.
    Lineages {
        /// The call.
        call: u64,
        /// Those.
        lineages: Lineages,
    },
    /// Brokers, topics and committed offsets.
    Kafka {
        /// The call.
        call: u64,
        /// What the client may see of the topics and groups that it asked for.
        view: KafkaView,
    },
    /// The feed passes over committed records. It uses no credit.
    Skipped {
        /// The partition.
        partition: PartitionId,
        /// The mount.
        mount: MountId,
        /// What was fed or skipped before.
        after: Mark,
        /// The last record that is skipped.
        upto: Mark,
        /// All records of this mount among them, ascending.
        own: Vec<Receipt>,
    },
}

/// Why a mount was not made or has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum MountRefusal {
    /// Another node serves the partition, or none does now.
    #[error("this node does not serve the partition")]
    NotOwner,
    /// The request names another assignment than the current one.
    #[error("the partition's assignment is {current}")]
    Generation {
        /// The current assignment.
        current: Generation,
    },
    /// The client has seen more than a log that a quorum has just confirmed.
    #[error(
        "the client is at {client} and the log, confirmed by a quorum, ends at {log}: the client's database is from another cluster, or the log was reset to an earlier state"
    )]
    AheadOfLog {
        /// What the client says it has applied.
        client: Mark,
        /// The high-water mark.
        log: Mark,
    },
    /// What the client has not applied yet was trimmed: it can't go on from where it is.
    #[error("everything up to {start} was trimmed, and the client has not applied that")]
    Trimmed {
        /// The last missing transaction: the log's start mark, or the end of a gap in its archive.
        start: Mark,
    },
    /// The session ended; mount again.
    #[error("the session ended")]
    SessionEnded,
    /// A newer mount of this client took its place.
    #[error("a newer mount took its place")]
    Replaced,
    /// Asked for.
    #[error("unmounted")]
    Asked,
    /// As many clients are mounted as this partition takes.
    #[error("the partition has reached its limit of mounts; try again later")]
    Busy,
    /// The client's mark is of another log than the partition's.
    #[error("the client's database follows log {client}, and this is log {log}")]
    OtherLog {
        /// The one that the client has named.
        client: CreationId,
        /// The partition's.
        log: CreationId,
    },
    /// The client's mark is of what the partition's log was before a recovery by force.
    #[error(
        "the client's database follows log {client}, which continues as log {log} after {shared}"
    )]
    Forked {
        /// The one that the client has named.
        client: CreationId,
        /// What it goes on as.
        log: CreationId,
        /// Up to here both are the same.
        shared: Mark,
    },
}

/// Why appended records were refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum AppendRefusal {
    /// The append names an outdated mount or session.
    #[error("the mount or session is not the current one")]
    Stale,
    /// The server does not take this record, and sending it again won't help: it is
    /// [over a limit](Self::is_over_limit), the cluster is a read-only copy, or a node has to be upgraded first.
    #[error("{}{}", if self.is_over_limit() { "record over the limit: " } else { "" }, .0)]
    Limit(String),
    /// Too many appends are in flight, or the log has reached its rate limit. Retry later.
    #[error(
        "too many appends are in flight in this partition, or its log has reached its rate limit"
    )]
    Busy,
    /// The record was computed at a mark beyond the end of the log.
    #[error("it was computed at {computed_at}, and the log ends at {log}")]
    Ahead {
        /// The mark that the record names.
        computed_at: Mark,
        /// The last committed transaction.
        log: Mark,
    },
    /// The client is not allowed to append.
    #[error("access denied: {0}")]
    Access(AccessRefusal),
    /// Too many of the partition's replicas have full disks or are over the quota. Reads and trims continue, and
    /// appends resume when space is available.
    #[error(
        "the disks of the partition's replicas are full, or it has reached its quota; trim, \
         or allow it more space"
    )]
    Full,
}

impl AppendRefusal {
    /// The reason given for a record whose condition is over the limit of queries.
    #[doc(hidden)]
    pub const LONG_CONDITION: &str = "its condition has too many alternatives, events and locks";

    /// What separates the two numbers in the reason for a record that is too long.
    #[doc(hidden)]
    pub const BYTES_OVER_LIMIT: &str = " bytes; the server takes ";

    /// The reason given while the cluster is being restored.
    #[doc(hidden)]
    pub const BEING_RESTORED: &str =
        "the cluster is a copy of an archive, and takes no appends until `waltz restore` has ended";

    /// The reason given while the cluster is sealed.
    #[doc(hidden)]
    pub const SEALED: &str = "the cluster is sealed, because another cluster replaces it: append there, or run \
        `waltz admin cluster seal --undo`";

    /// The reason given while the log's deletion waits for its archives.
    #[doc(hidden)]
    pub const BEING_DELETED: &str = "the log is being deleted. If `waltz admin log delete` was interrupted, run it \
        again, or add --cancel to keep the log";

    /// Whether the log refuses all appends for now, so that the refusal says nothing about the record.
    #[doc(hidden)]
    pub fn is_read_only(&self) -> bool {
        let reasons = [Self::BEING_RESTORED, Self::SEALED, Self::BEING_DELETED];
        matches!(self, Self::Limit(reason) if reasons.contains(&reason.as_str()))
    }

    /// The record's length and the server's limit, if the record was refused for its length.
    #[doc(hidden)]
    pub fn record_over_limit(&self) -> Option<(usize, u32)> {
        let Self::Limit(reason) = self else { return None };
        let (length, limit) = reason.split_once(Self::BYTES_OVER_LIMIT)?;
        length.parse().ok().zip(limit.parse().ok())
    }

    /// Whether the record was refused for its size, its number of locks or the size of its condition.
    ///
    /// The protocol has only [`Self::Limit`] for all permanent refusals, so the text has to tell them apart. In
    /// every version, the reason for too many bytes or locks begins with their number.
    pub fn is_over_limit(&self) -> bool {
        let Self::Limit(reason) = self else { return false };
        reason.starts_with(|first: char| first.is_ascii_digit()) || reason == Self::LONG_CONDITION
    }
}

/// Why a record or the high-water mark could not be fetched.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
pub enum FetchRefusal {
    /// This node does not serve the partition.
    #[error("this node does not serve the partition")]
    NotOwner,
    /// Not committed yet, or never.
    #[error("the transaction is not committed")]
    NotCommitted,
    /// It was trimmed.
    #[error("everything up to {start} was trimmed")]
    Trimmed {
        /// The log's start mark. A fetch that meets a gap in the archive gets the end of that gap.
        start: Mark,
    },
    /// It could not be read.
    #[error("the record could not be read: {0}")]
    Failed(String),
}
