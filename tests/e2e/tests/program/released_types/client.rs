//! The errors, options and results that `waltz-client` defines.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use waltz_client::testing::TestClusterConfig;
use waltz_client::workers::{Unpark, WorkerStart};
use waltz_client::{
    AccessRefusal, Address, AppendError, AppendRefusal, AppendedOnce, BatchError, BatchRecord,
    Batches, CallbackError, ClientError, ClusterKey, Conflict, ConnectError, CreationId, DataError,
    DecideError, Decided, EmptyCondition, EntityError, FeedError, FetchError, FormatError, InDoubt,
    Json, Layout, LayoutError, LockId, Mark, NodeId, OnceError, OperateError, OperatorRefusal,
    Origin, Outcome, OutcomeError, PartitionId, Postcard, RawBytes, RecordError, Refusal,
    RefusedAppend, SettingsError, SubmitError, TooLong, TransactionId, Utf8, Version, blocking,
};

use super::Argument;

released! {
    struct BatchRecord { header: u32, data: Bytes };
    enum BatchError { NotABatch, Version(u32), Short { index: usize, have: usize, need: usize } };
    struct Batches;
    enum blocking::ConnectError { Thread(std::io::Error), Connect(ConnectError) };
    struct Origin { log: CreationId, partition: PartitionId, id: TransactionId };
    struct Decided<Argument> { value: Argument, id: Option<TransactionId> };
    struct AppendedOnce { id: TransactionId, is_repeated: bool };
    enum OnceError { Append(AppendError), Search(FeedError) };
    struct EmptyCondition;
    enum DecideError<Argument> { Declined(Argument), Failed(EntityError) };
    enum Outcome {
        Committed(TransactionId),
        Ignored,
        Failed(SubmitError),
        InDoubt(InDoubt),
        Abandoned,
    };
    enum OutcomeError { Failed(SubmitError), InDoubt(InDoubt), Abandoned };
    enum SubmitError {
        Context(CallbackError),
        Conflict(Conflict),
        Lost,
        Refused(AppendRefusal),
        Record(RecordError),
        NotMounted(PartitionId),
        MountTimeout { partition: PartitionId, reason: String },
        Deadline,
        Cancelled,
        AheadOfLog { partition: PartitionId, client: Mark, log: Mark },
        Trimmed { partition: PartitionId, client: Mark, start: Mark },
        TooManyPending(usize),
        Closed,
    };
    enum AppendError {
        Conflict { id: TransactionId, lock: LockId, exact: bool },
        Refused(RefusedAppend),
        Failed(PartitionId),
        NotMounted(PartitionId),
        TimedOut { partition: PartitionId, reason: String },
        AheadOfLog { partition: PartitionId, client: Mark, log: Mark },
        Trimmed { partition: PartitionId, client: Mark, start: Mark },
        Closed,
        Cancelled,
        InDoubt(InDoubt),
        Abandoned,
    };
    enum RefusedAppend { Server(AppendRefusal), Record(RecordError), TooManyPending(usize) };
    enum ConnectError {
        NoAddress,
        Tls(String),
        Unreachable { addresses: Vec<Address>, reason: String },
        Refused(Refusal),
    };
    enum ClientError {
        TimedOut(String),
        UnknownNode(NodeId),
        UnknownPartition(PartitionId),
        Trimmed { partition: PartitionId, client: Mark, start: Mark },
        AheadOfLog { partition: PartitionId, client: Mark, log: Mark },
        OtherCluster { attempt: ClusterKey, client: ClusterKey },
        Refused(String),
        Closed,
    };
    enum OperateError {
        Refused(OperatorRefusal),
        Denied(AccessRefusal),
        TimedOut(String),
        TooOld { spoken: Version, needed: Version },
        TooLong(TooLong),
        Closed,
    };
    enum FeedError {
        UnknownPartition(PartitionId),
        Trimmed { partition: PartitionId, client: Mark, start: Mark },
        AheadOfLog { partition: PartitionId, client: Mark, log: Mark },
        OtherLog { partition: PartitionId, client: CreationId, log: CreationId },
        TimedOut(String),
        Failed(String),
        Closed,
    };
    enum FetchError {
        NotCommitted { partition: PartitionId, id: TransactionId },
        Trimmed { partition: PartitionId, id: TransactionId, start: Mark },
        UnknownPartition(PartitionId),
        Failed(String),
        TimedOut(String),
        Closed,
    };
    enum DataError { Fetch(FetchError), Serializer { id: TransactionId, error: CallbackError } };
    struct Layout(u16);
    enum LayoutError {
        Empty,
        TooMany(usize),
        NotGrown { index: usize, partitions: u32 },
        Unknown { layout: Layout, known: usize },
    };
    struct RawBytes;
    struct Utf8;
    struct Json;
    struct Postcard;
    enum FormatError {
        Write { format: &'static str, error: CallbackError },
        Read { format: &'static str, error: CallbackError },
    };
    struct SettingsError { origin: String, problem: String };
    struct TestClusterConfig {
        nodes: u32, replicas: u32, partitions: u32, latency: Duration, seed: u64,
    };
    enum Unpark { Retry, Discard };
    enum WorkerStart { Beginning, End, Time(SystemTime) };
}
