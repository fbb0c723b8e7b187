//! Imports the public items of 0.1.1 (6456851f) by their released paths, so that removing one fails the build.

#![allow(unused_imports, reason = "resolving the imports is the test")]

const _: () = {
    use waltz_archive::{
        Archive, ArchiveError, ArchiveReader, ArchiveStatistics, Archiver, ArchiverConfig, Catalog,
        CatalogLog, CatalogPartition, Catalogs, Chain, Inventory, LogLine, LogName, Moment,
        MomentError, PIECE_BYTES, Packer, Piece, PieceFormat, PieceStore, PieceWriter, SoundPiece,
        State, StateLog, StatePartition, StorePort,
    };
};
const _: () = {
    use waltz_archive::stream::{Format, Holding, RecordReader, RecordWriter, StreamError};
};
const _: () = {
    use waltz_chronicle::{
        About, Beginning, Chronicle, Event, Filter, Kind, Lane, LockUse, Notes, Told, UpTo, entry,
        frame, read_recording, write_page,
    };
};
const _: () = {
    use waltz_client::{
        AccessRefusal, Address, Alternative, Append, AppendError, AppendRefusal, AppendRequest,
        ArchiveId, ArchiveTerms, AtOnce, Batch, BatchError, BatchRecord, Batches, CallbackError,
        Carrier, CarrierError, CarrierProgress, Carriers, CertificateFiles, Client,
        ClientCallbacks, ClientConfig, ClientEnd, ClientError, ClientId, Cluster, ClusterKey,
        ClusterView, Conflict, ConnectError, ConsumerLag, ConsumerStatus, CopyStep, CreationId,
        DataError, DatabaseWentBack, DecideError, Decided, Deciding, Decision, Delivery, Entities,
        Entity, EntityError, Epoch, Feed, FeedAll, FeedError, FeedMode, FeedOptions, FeedStart,
        FetchError, FormatError, FromSettings, Generation, History, HistoryOptions, HotLock,
        InDoubt, Json, KnownPartition, Layout, LayoutError, Layouts, Limits, Lineage, Lineages,
        Locality, LockId, LockKind, Log, LogChange, LogFork, LogId, LogSettings, LogTerms, Mark,
        Marks, Member, NamedLog, NoDatabase, NodeId, NodeInspection, NodeRegistration,
        NodeStanding, NodeStatus, NodeTrend, NodeView, NotYetKnown, OperateError, Operations,
        OperatorRefusal, OperatorRequest, Origin, OriginError, Outcome, OutcomeError, PartitionId,
        PartitionLocalLock, PartitionMeta, PartitionStatus, PartitionView, Partitions,
        PlacementStorage, Planted, Postcard, Query, QueryError, RawBytes, Recipient, RecordError,
        Refusal, RefusedAppend, ReplicaInspection, ReplicaSet, ReplicaStatus, ReqId, Resolution,
        Role, Runtime, Serializer, SessionId, SetVersion, SettingsError, Start, StorageId, Stuck,
        Submission, SubmitError, SubmitOptions, Terms, TermsChange, TlsFiles, Token, TooLong,
        Transaction, TransactionBuilder, TransactionContext, TransactionId, TrendStep, Utf8,
        Version, partition_of, read_settings,
    };
};
const _: () = {
    use waltz_client::blocking::{
        Append, Client, ConnectError, Deciding, Feed, FeedAll, Pending, Submission,
    };
};
const _: () = {
    use waltz_client::testing::{Draft, TestCluster, TestClusterConfig, execute};
};
const _: () = {
    use waltz_core::access::{
        AccessConfig, AccessRefusal, Bearer, Identity, LogPattern, NotALogPattern, NotATokenHash,
        NotByLog, Rights, Role, TokenHash,
    };
};
const _: () = {
    use waltz_core::address::Address;
};
const _: () = {
    use waltz_core::archiving::{ARCHIVE_CONSUMER, Listing, PieceSizes};
};
const _: () = {
    use waltz_core::client::{
        Answer, Attachment, CallId, ClientConfig, ClientEffect, ClientInput, ClientMachine,
        Conflict, Draft, Ending, Executed, Failure, FeedStart, Found, InDoubt, LogFork,
        NodeQuestion, NotApplied, Partitions, Patience, Resolution, Start, Token, Unanswered,
    };
};
const _: () = {
    use waltz_core::coordinator::{
        Change, Coordinator, CoordinatorRefusal, FromCoordinator, Key, LEASE_GRACE, LONGEST_LEASE,
        LeaseId, ReplayError, Revision, Snapshot, ToCoordinator, Versioned, check_request,
    };
};
const _: () = {
    use waltz_core::council::{
        Council, CouncilConfig, CouncilOutput, CouncilOutputs, EntryError, changes_in,
        kept_outside, needless, noted_stamps, seats_in,
    };
};
const _: () = {
    use waltz_core::crc::{crc32c, crc32c_append};
};
const _: () = {
    use waltz_core::duration::parse_duration;
};
const _: () = {
    use waltz_core::hash::stable_hash;
};
const _: () = {
    use waltz_core::id::{
        IdRange, MAX_MEMBERS, Mark, Member, NotAPartition, PartitionId, Position, ReplicaSet,
        ReqId, SHARD_NUMBERS, SessionId, SetVersion,
    };
};
const _: () = {
    use waltz_core::io::{
        Address, ArchiveFailure, ArchiveRead, ArchiveTicket, Caller, ConnectionId, Context,
        CoordinatorEvent, Effect, Input, Level, Report, Ticket, Tickets,
    };
};
const _: () = {
    use waltz_core::journal::{
        BLOCK_BYTES, Batch, BatchFault, DEFAULT_SEGMENT_BYTES, Damage, EncodedBatch, Entry,
        EntryHead, Evidence, Fault, Fold, FoundBatch, FoundEntry, HeaderError, HeaderVersion,
        Layout, Lost, Place, Previous, Rewrite, SECTOR_BYTES, SegmentEnd, SegmentHeader,
        SegmentScan, SegmentWriter, Torn, UnknownEntry, are_zeros, parse_segment_name,
        parse_spare_name, segment_name, spare_name,
    };
};
const _: () = {
    use waltz_core::limits::{Limits, MAX_SHARDS};
};
const _: () = {
    use waltz_core::lineage::{Descent, ForkPoint, Forks, Lineage};
};
const _: () = {
    use waltz_core::lock::{LockId, LockKind, NotALock};
};
const _: () = {
    use waltz_core::locks::{HotLock, HotLocks, LockConflict, LockTable, LockWindow};
};
const _: () = {
    use waltz_core::log::{LogSummary, SetChange};
};
const _: () = {
    use waltz_core::measure::{
        BUCKETS, Connections, Histogram, Measurements, Missing, MountMeasurements, PartitionCounts,
        PartitionMeasurements, Refusals, ReplicaProgress, ServingState, StorageMeasurements,
        StoredReplica, TrendStep,
    };
};
const _: () = {
    use waltz_core::membership::{
        ALL_LOGS, Agent, AgentConfig, AgentEvent, ArchiveTerms, Assignment, Cluster, ClusterView,
        ConsumerLogs, Consumers, Control, ControllerConfig, ControllerConfigError, CopyStep,
        DEFAULT_LOG, Directory, DiskRecord, DiskStamp, Edit, EditId, Fact, HEAL_AFTER,
        KnownPartition, LEASE_TTL, Locality, LocalityError, Log, LogChange, LogRefusal,
        LogSettings, LogTerms, Logs, MAX_CONSUMER_NAME, MAX_CONSUMERS, MAX_LOCALITY_NAME,
        MAX_LOG_NAME, MAX_LOGS, MAX_PARTITIONS, MAX_REPLICAS, MissingReplicas, Name, NodeRecord,
        NodeView, Operation, Operations, OperatorRefusal, OperatorRequest, PartitionMeta,
        PartitionView, Placed, PlacementError, PlacementStorage, PlacementWish, Processes,
        Recollection, Restoration, RestorationError, SchemaError, Scope, Seat, Seats,
        StorageRecord, Target, Terms, TermsChange, USUAL_REPLICAS, WHILE_NAMED, assign, edits_of,
        is_locality_name, is_log_name, lacking, place, relieve, replicas_beside, restoration,
    };
};
const _: () = {
    use waltz_core::node::{
        CoordinatorAt, LinkConfig, LogRate, Node, NodeConfig, Recovered, Roles,
    };
};
const _: () = {
    use waltz_core::outputs::{Letter, Outputs};
};
const _: () = {
    use waltz_core::partition::instructions::Instructions;
};
const _: () = {
    use waltz_core::partition::mounts::{
        MountName, MountRequest, Mounts, MountsConfig, MountsOutput, MountsOutputs, NamedLog,
    };
};
const _: () = {
    use waltz_core::partition::retention::RetentionConfig;
};
const _: () = {
    use waltz_core::partition::server::{
        PartitionConfig, PartitionOutput, PartitionOutputs, PartitionServer,
    };
};
const _: () = {
    use waltz_core::partition::tail::Tail;
};
const _: () = {
    use waltz_core::planted::Planted;
};
const _: () = {
    use waltz_core::query::{
        Alternative, Condition, HashedAlternative, Order, Page, Query, QueryError, Search,
    };
};
const _: () = {
    use waltz_core::rate::{Meter, Rates, TokenBucket};
};
const _: () = {
    use waltz_core::record::{
        Encoding, HEADER_BYTES, Labels, LabelsView, NewRecord, RecordError, RecordHead, RecordView,
        Records, Run, RunWriter, TIME_BYTES, append_with_id, known_to, parse, said_extent,
    };
};
const _: () = {
    use waltz_core::recorder::{
        DEFAULT_GENERATION_BYTES, Fingerprint, Played, Recorded, Recorder, Recording,
        RecordingError, Replay, Step, Verdict, effect_text, input_text,
    };
};
const _: () = {
    use waltz_core::repeats::{Repeated, Repeats};
};
const _: () = {
    use waltz_core::search::TimeSearch;
};
const _: () = {
    use waltz_core::sequencer::{Sequencer, SequencerConfig, SequencerOutput, SequencerOutputs};
};
const _: () = {
    use waltz_core::storage::{
        CheckpointConfig, Inconsistency, NoCheckpoint, ReplayError, Replayed, Replica, ScrubConfig,
        SpaceConfig, Storage, StorageConfig, StorageReply,
    };
};
const _: () = {
    use waltz_core::text::{TextError, UNREAD, Utf16, decode, decode_around};
};
const _: () = {
    use waltz_core::time::{Random, Time, WallTime};
};
const _: () = {
    use waltz_core::tls::{CertificateFiles, TlsFiles};
};
const _: () = {
    use waltz_core::transcript::{
        answer_text, change_text, entry_text, ids, output_text, position_text, request_text, short,
        summary_text,
    };
};
const _: () = {
    use waltz_core::version::{Unspoken, Version};
};
const _: () = {
    use waltz_core::wire::{
        AppendRefusal, ClientRequest, ClusterView, ConsumerLag, ConsumerStatus, CoordinatorRefusal,
        FRAME_HEADER_BYTES, FeedMode, FetchRefusal, Frame, FrameError, FromCoordinator,
        FromReplica, Hello, KnownPartition, Lineages, MAX_RANGES, Message, MessageError,
        MountRefusal, NodeInspection, NodeRegistration, NodeStanding, NodeStatus, NodeTrend,
        NodeView, OperatorRefusal, OperatorRequest, PREFACE_BYTES, PartitionStatus, PartitionView,
        Refusal, ReplicaAnswer, ReplicaInspection, ReplicaRequest, ReplicaStatus, ServerReply,
        ToCoordinator, ToReplica, TooLong, Unspoken, Version, Welcome, Who, agree,
        announced_frame_bytes, may_be_preface, preface, records_for, shard_of, split_frame,
    };
};
const _: () = {
    use waltz_core::words::{LogNames, listed, nodes, number, ranges};
};
const _: () = {
    use waltz_lab::Running;
};
const _: () = {
    use waltz_lab::bench::{BenchArgs, BenchCommand, run};
};
const _: () = {
    use waltz_lab::bench::failover::{Appender, FailoverBench, Outcome, Report, append_to, print};
};
const _: () = {
    use waltz_lab::checked::{
        Counters, Findings, InMemory, Lane, Ledger, Load, Name, Prefix, Progress, Step, Told,
        read_all,
    };
};
const _: () = {
    use waltz_lab::checked::client::{ClientArgs, Prefix, Progress, run};
};
const _: () = {
    use waltz_lab::cluster::{ClusterError, ClusterPlan, LocalCluster, NodeProcess, Place};
};
const _: () = {
    use waltz_lab::demo::{BankArgs, DemoCommand, run};
};
const _: () = {
    use waltz_lab::measure::disk::{SyncSpeed, measure_sync};
};
const _: () = {
    use waltz_lab::measure::latency::{Latencies, Percentiles};
};
const _: () = {
    use waltz_lab::parts::{Bounces, ClientProgram, Outside, Parts};
};
const _: () = {
    use waltz_lab::trial::{
        Bank, Contents, Crew, Digest, Evidence, Kill, PATIENCE, Pauses, Plan, Report, Sets,
        compare_logs, wait_until_whole,
    };
};
const _: () = {
    use waltz_node::archive_claim::{Claim, check, logs_of};
};
const _: () = {
    use waltz_node::census::Census;
};
const _: () = {
    use waltz_node::checks::{Check, Inspections, Outcome, check};
};
const _: () = {
    use waltz_node::config::{
        AccessSettings, Address, ArchiveSettings, ArchiveUrl, Bytes, ClusterSettings,
        CoordinatorLoginSettings, CoordinatorTlsSettings, DEFAULT_CLUSTER, Effective, Flag, Flags,
        HealthSettings, HttpSettings, Initial, Keep, Key, LimitSettings, Listen, Loaded,
        LocalityName, LogFilter, LogFormat, LogSettings, Names, NodeSettings, Period, Problem,
        Problems, Protocol, RecordBytes, RecorderSettings, RetentionSettings, Role, Roles,
        SECTIONS, Section, Settings, StorageSettings, TlsClients, TlsSettings, UnknownsRole,
        cluster_key, environment, example, keys, load,
    };
};
const _: () = {
    use waltz_node::connect::{CredentialArgs, ServerArgs, connect, require_partition};
};
const _: () = {
    use waltz_node::endpoint::Endpoint;
};
const _: () = {
    use waltz_node::exit::{Exit, explain, is_denied_append, is_reader_gone};
};
const _: () = {
    use waltz_node::health::{HealthListener, ObserverPort, Watched, Watcher, observer};
};
const _: () = {
    use waltz_node::logging::{filter_by, start, start_with};
};
const _: () = {
    use waltz_node::logs::{LogLine, default_log, list};
};
const _: () = {
    use waltz_node::metrics::{CONTENT_TYPE, Partitions, Snapshot, encode};
};
const _: () = {
    use waltz_node::operate::operation::{Operation, Outcome};
};
const _: () = {
    use waltz_node::operate::operator::Operator;
};
const _: () = {
    use waltz_node::operate::plan::{Layout, Move, Placing, PlanError};
};
const _: () = {
    use waltz_node::operate::replicas::{drain, exchange, replace, request};
};
const _: () = {
    use waltz_node::operate::roster::Roster;
};
const _: () = {
    use waltz_node::output::{Check, Output, ReaderGone, Table, complain, reader_gone};
};
const _: () = {
    use waltz_node::process::{cpu_time, open_files, peak_memory, resident_memory};
};
const _: () = {
    use waltz_node::serve::{
        Conflict, Connect, Ready, ServeArgs, further_directories, journal_config,
        journal_directory, limits, node_config, outside, run,
    };
};
const _: () = {
    use waltz_node::silence::{silence, unanswered};
};
const _: () = {
    use waltz_node::status::{
        ClusterStatus, ConsumerLine, MemberLine, NodeLine, PartitionLine, ReplicaLine,
        date_consumers, gather, members_of,
    };
};
const _: () = {
    use waltz_node::survey::{Survey, ask_all, consumer_lags, describe, inspect_all, names, terms};
};
const _: () = {
    use waltz_node::values::{
        Coordinator, parse_bytes, parse_coordinator, parse_moment, parse_protocol_version,
        shown_moment, wall_time,
    };
};
const _: () = {
    use waltz_node::values::address::{parse_address, parse_listen, parse_node_address};
};
const _: () = {
    use waltz_node::values::lock_name::{LockName, lock_or_hash};
};
const _: () = {
    use waltz_node::values::log_mark::{AmbiguousMark, LogMark, had_others, parse_mark, reach};
};
const _: () = {
    use waltz_node::values::ranges::{PartitionRanges, RangesError};
};
const _: () = {
    use waltz_node::window::Window;
};
const _: () = {
    use waltz_runtime::{
        AccessPort, ArchiveEvent, ArchivePort, CoordinatorPort, JournalEvent, JournalPort, Net,
        NetEvent, Observer, Runtime, Timer,
    };
};
const _: () = {
    use waltz_runtime::disk::{Disk, ReadDisk};
};
const _: () = {
    use waltz_runtime::journal::{
        Abandoned, Examination, Examiner, Journal, JournalConfig, JournalError, Reader, Recovery,
        Released, Spare, SpareRequest, Synced, examine, fold_batch, is_full,
    };
};
const _: () = {
    use waltz_runtime::node::{Reporter, World, run_node, run_recorded_node};
};
const _: () = {
    use waltz_runtime::recorder::{Asked, FlightRecorder, Occasion, Save};
};
const _: () = {
    use waltz_runtime::world::{
        AccessPort, ArchiveEvent, ArchivePort, CoordinatorPort, JournalEvent, JournalPort, Net,
        NetEvent, Observer, Runtime, Timer,
    };
};
const _: () = {
    use waltz_runtime_tokio::{
        ClientCertificates, DiskError, Dispatcher, Entrance, FileDisk, JournalStatistics,
        JournalThread, Names, NetConfig, ReadOnlyDisk, TcpNet, Tls, TlsError, TokioRuntime,
        TokioTimer, run_shard,
    };
};
const _: () = {
    use waltz_runtime_tokio::disk::{DiskError, FileDisk, ReadOnlyDisk};
};
const _: () = {
    use waltz_runtime_tokio::journal::{JournalStatistics, JournalThread};
};
const _: () = {
    use waltz_runtime_tokio::net::{Dispatcher, Entrance, Names, NetConfig, TcpNet};
};
const _: () = {
    use waltz_runtime_tokio::priority::lower_priority;
};
const _: () = {
    use waltz_runtime_tokio::runtime::{TokioRuntime, random};
};
const _: () = {
    use waltz_runtime_tokio::shard::run_shard;
};
const _: () = {
    use waltz_runtime_tokio::timer::TokioTimer;
};
const _: () = {
    use waltz_runtime_tokio::tls::{ClientCertificates, Secured, Tls, TlsError, Validity};
};
const _: () = {
    use waltz_server::cli::run;
};
const _: () = {
    use waltz_server::cli::admin::AdminCommand;
};
const _: () = {
    use waltz_server::cli::admin::cluster::ClusterCommand;
};
const _: () = {
    use waltz_server::cli::admin::cluster::create::CreateArgs;
};
const _: () = {
    use waltz_server::cli::admin::cluster::delete::{DeleteArgs, run};
};
const _: () = {
    use waltz_server::cli::admin::cluster::describe::DescribeArgs;
};
const _: () = {
    use waltz_server::cli::admin::cluster::recover::RecoverArgs;
};
const _: () = {
    use waltz_server::cli::admin::cluster::restore::RestoreArgs;
};
const _: () = {
    use waltz_server::cli::admin::cluster::verify::VerifyArgs;
};
const _: () = {
    use waltz_server::cli::admin::connectivity::ConnectivityArgs;
};
const _: () = {
    use waltz_server::cli::admin::log::{
        AlterArgs, ArchiveLogArgs, ConfirmLogArgs, CreateArgs, DeleteArgs, DescribeArgs, ListArgs,
        LogCommand,
    };
};
const _: () = {
    use waltz_server::cli::admin::partition::PartitionCommand;
};
const _: () = {
    use waltz_server::cli::admin::partition::add::AddArgs;
};
const _: () = {
    use waltz_server::cli::admin::partition::assign::{
        AssignArgs, MoveArgs, assign, move_replicas,
    };
};
const _: () = {
    use waltz_server::cli::admin::partition::list::{DescribeArgs, ListArgs, describe, list};
};
const _: () = {
    use waltz_server::cli::admin::partition::recover::RecoverArgs;
};
const _: () = {
    use waltz_server::cli::admin::partition::region::RegionArgs;
};
const _: () = {
    use waltz_server::cli::admin::partition::trim::TrimArgs;
};
const _: () = {
    use waltz_server::cli::admin::server::ServerCommand;
};
const _: () = {
    use waltz_server::cli::admin::server::balance::BalanceArgs;
};
const _: () = {
    use waltz_server::cli::admin::server::drain::DrainArgs;
};
const _: () = {
    use waltz_server::cli::admin::server::list::ListArgs;
};
const _: () = {
    use waltz_server::cli::admin::server::prefer::{PreferArgs, run};
};
const _: () = {
    use waltz_server::cli::admin::storage::StorageCommand;
};
const _: () = {
    use waltz_server::cli::admin::storage::add::AddArgs;
};
const _: () = {
    use waltz_server::cli::admin::storage::drain::DrainArgs;
};
const _: () = {
    use waltz_server::cli::admin::storage::list::ListArgs;
};
const _: () = {
    use waltz_server::cli::admin::storage::remove::RemoveArgs;
};
const _: () = {
    use waltz_server::cli::admin::storage::replace::ReplaceArgs;
};
const _: () = {
    use waltz_server::cli::append::AppendArgs;
};
const _: () = {
    use waltz_server::cli::archive::{
        ArchiveArgs, ArchiveCommand, Archived, ArchivedLine, Logs, Upload, wait_until_served,
    };
};
const _: () = {
    use waltz_server::cli::args::{Cli, Command};
};
const _: () = {
    use waltz_server::cli::backup::{BackupCommand, CreateArgs, VerifyArgs};
};
const _: () = {
    use waltz_server::cli::completions::CompletionsArgs;
};
const _: () = {
    use waltz_server::cli::config::{CheckArgs, ConfigCommand, ShowArgs, run};
};
const _: () = {
    use waltz_server::cli::consumer::{ConsumerCommand, ListArgs, NameArgs, RemoveArgs, SetArgs};
};
const _: () = {
    use waltz_server::cli::disk::DiskCommand;
};
const _: () = {
    use waltz_server::cli::disk::dump::DumpArgs;
};
const _: () = {
    use waltz_server::cli::disk::index::IndexArgs;
};
const _: () = {
    use waltz_server::cli::disk::records::RecordsArgs;
};
const _: () = {
    use waltz_server::cli::disk::stats::StatsArgs;
};
const _: () = {
    use waltz_server::cli::disk::verify::VerifyArgs;
};
const _: () = {
    use waltz_server::cli::feed::FeedArgs;
};
const _: () = {
    use waltz_server::cli::man::ManArgs;
};
const _: () = {
    use waltz_server::cli::replay::ReplayArgs;
};
const _: () = {
    use waltz_server::cli::restore::RestoreArgs;
};
const _: () = {
    use waltz_server::cli::status::{
        StatusArgs, consumer_table, nodes_of, or_none, partition_table, replica_table,
    };
};
const _: () = {
    use waltz_server::cli::token::TokenArgs;
};
const _: () = {
    use waltz_sql::{
        Connection, SqlApply, SqlCallbacks, SqlDatabase, SqlError, SqlOptions, StatementError,
        TableName, TableNameError, sqlx,
    };
};
