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
//! the id, and with [`NameCheck::Confirm`]. The node serves the log only while it has that name, until it has a lease
//! and answers with the id.
//!
//! `Operate` is answered once the request is in the cluster metadata, and `Status` shows its progress. `ForgetNode` and
//! `RestoreCluster` change several keys, and can be repeated after an interruption.

use serde::{Deserialize, Serialize};

use crate::access::AccessRefusal;
use crate::cluster::kafka::{KafkaQuestion, KafkaView};
use crate::cluster::{Log, LogRefusal, MetadataCopy, RetentionHolds};
use crate::id::{
    ClientId, CreationId, Generation, LogId, Mark, MountId, NodeId, PartitionId, SessionId,
    TransactionId,
};
use crate::locks::{HotLock, LockId};
use crate::search::Search;
use crate::text::secret::Secret;
use crate::wire::job_errors::{JobErrorId, JobErrorReport};
use crate::wire::stalls::StallReport;
use crate::wire::{
    AppendRefusal, ClusterView, ConsumerStatus, FetchRefusal, Lineages, MountRefusal, NodeInfo,
    NodeInspection, NodeStatus, NodeTrend, OperatorRefusal, OperatorRequest,
};

/// A request from a client to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientRequest {
    /// Which partitions are there, and whose are they? Answered by `Cluster`, now and whenever it
    /// changes on this connection.
    Describe,
    /// Asks whether a client of the same log is connected to this node. Answered by `IsConnected`.
    IsConnected {
        /// Numbers the call.
        call: u64,
        /// The client.
        client: ClientId,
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
    /// Attaches to a partition. The client's newest mount counts, and its older ones end.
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
        /// The log that `after` is a mark of; `None`: the client does not know.
        log: Option<CreationId>,
    },
    /// How far the registered consumers of the partitions are that this node serves. Answered by
    /// `Consumers`.
    Consumers {
        /// Numbers the call.
        call: u64,
        /// A partition whose consumers the node has to read linearizably first. If it can't, it refuses.
        confirm: Option<PartitionId>,
    },
    /// Use this log from now on, on this connection: partitions are those of the log, by their numbers.
    /// Answered by `Log`.
    UseLog {
        /// Its name; [`ALL_LOGS`](crate::cluster::ALL_LOGS): all partitions, by their ids.
        name: String,
        /// Its number, if the client was told it before.
        id: Option<LogId>,
        /// For how long the log must have this name.
        check: NameCheck,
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
    /// Requests the node's release, the voters and its health measurements. Answered by `Standing`.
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
    /// Reports a live node that this client can't reach. There is no reply.
    ReportUnreachable(NodeId),
    /// Reports the partitions that the client's application does not apply. There is no reply.
    ReportStalls(StallReport),
    /// Reports the error of a failed job. There is no reply.
    ReportJobError(JobErrorReport),
    /// Requests the text of a reported error. Answered by `JobError`.
    JobError {
        /// Numbers the call.
        call: u64,
        /// The error.
        id: JobErrorId,
    },
}

/// For how long a node requires a client's log to have the name that the client gave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameCheck {
    /// The name only finds the log. A client that knows the log's id keeps the log after a rename.
    Lookup,
    /// The name must belong to the id until a node with a lease has confirmed that. The node then replies.
    Confirm,
    /// The client uses the log only while it has this name.
    Always,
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
    /// Whether the client that was asked for is connected.
    IsConnected {
        /// The call.
        call: u64,
        /// Whether it is.
        is_connected: bool,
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
    /// The mount counts from now on. Appends may name it and the session once `Ready` came.
    Mounted {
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
    /// The node's release, the voters and its health measurements.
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
    /// The text of a job's error.
    JobError {
        /// The call.
        call: u64,
        /// `None` if the node does not have it, or the client is no admin.
        text: Option<String>,
    },
}
