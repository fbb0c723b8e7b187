//! The ids, settings and protocol types that `waltz-client` re-exports.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use waltz_client::testing::Draft;
use waltz_client::{
    AccessRefusal, Address, Alternative, AppendRefusal, ArchiveId, CertificateFiles, ClientConfig,
    ClientId, ClusterKey, Conflict, CreationId, Epoch, FeedMode, FeedStart, Generation, InDoubt,
    Limits, LockId, LockKind, LogFork, LogId, Mark, Member, NodeId, PartitionId, Partitions,
    Planted, QueryError, RecordError, Refusal, ReplicaSet, ReqId, Resolution, Role, SessionId,
    SetVersion, Start, StorageId, TlsFiles, Token, TooLong, TransactionId, Version,
};
use waltz_core::access::Identity;
use waltz_core::io::ConnectionId;
use waltz_core::record::Labels;
use waltz_core::time::{Time, WallTime};
use waltz_core::wire::Frame;
use waltz_runtime::NetEvent;

released! {
    enum AccessRefusal { Unknown, Token, Role { needed: Role }, NotANode };
    enum Role { Reader, Writer, Admin, Node };
    enum Start { After(Mark), Newest };
    struct FeedStart { start: Start, log: Option<CreationId> };
    struct LogFork { former: CreationId, log: CreationId, shared: Mark };
    struct Conflict { id: TransactionId, lock: LockId, exact: bool };
    struct InDoubt { cluster: ClusterKey, req_id: ReqId, mark: Mark };
    enum Resolution { Committed(TransactionId), NotCommitted };
    enum Partitions { All, Only(BTreeSet<PartitionId>) };
    struct ClientConfig {
        bootstrap: Vec<Address>, cluster: Option<ClusterKey>, tls: Option<TlsFiles>,
        token: Option<Token>, log: Option<String>, log_while_named: bool,
        ends_when_turned_away: bool, needs_labels: bool, partitions: Partitions, feed: FeedMode,
        credit_bytes: u32, batch_bytes: u32, max_outstanding: usize, max_executing: usize,
        max_pending: usize, max_pending_bytes: usize, connect_timeout: Duration,
        mount_timeout: Duration, request_timeout: Duration, nudge_interval: Duration,
        limits: Limits, planted: Planted,
    };
    struct LogId(u32);
    struct NodeId(u32);
    struct ClientId(u64);
    struct TransactionId(u64);
    struct CreationId(u64);
    struct StorageId(u64);
    struct ArchiveId(u64);
    struct ClusterKey(u64);
    struct Generation(u64);
    struct Epoch(u64);
    struct PartitionId(u32);
    struct SessionId { epoch: Epoch, server: NodeId, nonce: u64 };
    struct ReqId {
        client: ClientId, generation: Generation, partition: PartitionId, sequence: u64,
    };
    struct Member { node: NodeId, storage: StorageId };
    struct ReplicaSet(Vec<Member>);
    struct SetVersion(u64);
    struct Address(String);
    struct TlsFiles { authorities: PathBuf, certificate: Option<CertificateFiles> };
    struct CertificateFiles { chain: PathBuf, key: PathBuf };
    struct Limits { frame_head: u32, frame_payload: u32, record: u32, locks: u32 };
    struct LockId(u64);
    enum LockKind { Write, Read, Append };
    struct Alternative { events: Vec<String>, locks: Vec<LockId> };
    enum QueryError { Parts(usize), Names(usize) };
    struct Draft { header: u32, locks: Vec<(LockKind, LockId)>, labels: Labels, data: Bytes };
    enum RecordError {
        Short { have: usize, need: usize },
        TooLong { length: usize, limit: u32 },
        Locks { locks: usize, limit: u32 },
        NoRoom { locks: usize, length: usize },
        Labels { length: usize },
        LabelsUnknown,
        Checksum { found: u32, computed: u32 },
        Version(u16),
        Order { found: TransactionId, expected: TransactionId },
        Count { said: u32, held: u32 },
    };
    struct Time(u64);
    struct WallTime(u64);
    struct Version(u16);
    enum FeedMode { Headers, Records };
    enum AppendRefusal {
        Stale,
        Limit(String),
        Busy,
        Ahead { computed_at: Mark, log: Mark },
        Access(AccessRefusal),
        Full,
    };
    struct Frame { head: Bytes, payload: Bytes };
    enum Refusal {
        Version { oldest: Version, newest: Version },
        Cluster(ClusterKey),
        Protocol,
        Access(AccessRefusal),
        Full { most: u32 },
    };
    struct TooLong { bytes: usize, limit: u32, agreed: Version };
    enum NetEvent {
        Opened { conn: ConnectionId, identity: Option<Identity>, from: Option<IpAddr> },
        Received { conn: ConnectionId, frame: Frame },
        Closed { conn: ConnectionId, reason: String },
        Refused { conn: ConnectionId, reason: String },
    };
}
