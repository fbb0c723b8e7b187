//! The Rust client of Waltz, a replicated write-ahead log. Services append transactions to the log, and build their
//! databases from it.
//!
#![cfg_attr(feature = "plain", doc = "```no_run")]
#![cfg_attr(not(feature = "plain"), doc = "```ignore")]
//! use waltz_client::*;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(ClientConfig::new(["127.0.0.1:7400"]), NoDatabase::newest()).await?;
//! let account = PartitionLocalLock::new("account", 7);
//! let deposit = AppendRequest::new("deposit 25").write_lock(account);
//! let id = client.append(PartitionId(0), deposit).await?;
//!
//! let mut feed = client.feed(PartitionId(0), Mark::NONE);
//! while let Some(transaction) = feed.next().await {
//!     println!("{:?}", transaction?.bytes().await?);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A [`Client`] mounts (attaches to) partitions and passes every committed transaction to the application's
//! [`ClientCallbacks`], in order. The position up to which they have applied a partition is its *high-water mark*.
//!
//! Writes use optimistic concurrency control. A transaction names *locks*, the keys that it depends on or changes. It
//! conflicts if a key that it depends on was changed after the mark at which it was computed. A [`TransactionContext`]
//! computes a transaction from the applied state, and [`Client::submit`] executes it again after each conflict.
//! [`Client::submit_fn`] does the same with a closure. [`Client::append`] makes a single attempt.
//!
//! A service can also work without a database: [`Client::history`] queries transactions by lock or event,
//! [`Client::append_unless`] appends only if the query has no newer match, and `Entities` combines reading and
//! appending into event-sourced aggregates.
//!
//! The protocol is implemented in `waltz_core_client`. This crate runs it, and the application's code, on an async
//! runtime.
//!
//! # Features
//!
//! | feature | default | provides |
//! |---|---|---|
//! | `tokio` | yes | [`Client::connect`] on tokio, with TLS |
//! | `plain` | | the same without TLS, for a shorter build |
//! | `json`, `postcard` | yes | the serializers `Json` and `Postcard`; `json` also enables `Entities` |
//! | `workers` | yes | `workers`: jobs, timers and messages between partitions |
//! | `erasure` | yes | `erasure`: encrypted fields that can be erased |
//! | `blocking` | | `blocking::Client`, for programs without async code |
//! | `testing` | | `testing::TestCluster`: a whole cluster within a test; `testing::execute`: a context without one |

// The private modules form these layers, from the bottom up:
// 1. Value types and traits (`error`, `transaction`, `context`, `callbacks`, ...), and their trait objects in `erased`.
// 2. `channel` and `shared`: the calls and the state that handles exchange with the driver task.
// 3. `driver`, which runs the state machine, and `feed`.
// 4. `client`: the `Client` handle.
// 5. Features built on `Client` (`history`, `entities`, `carrier`, `health`, `blocking`, ...).
mod applied;
mod at_once;
mod batch;
#[cfg(feature = "blocking")]
pub mod blocking;
mod callbacks;
mod carrier;
mod channel;
#[doc(hidden)]
pub mod classify;
mod client;
mod closure;
mod compat;
mod conditional;
mod consumers;
mod context;
mod driver;
#[cfg(feature = "json")]
mod entities;
mod erased;
#[cfg(feature = "erasure")]
pub mod erasure;
mod error;
mod event_kind;
mod feed;
mod health;
mod history;
mod kafka;
mod marks;
mod named;
mod newest;
mod notices;
mod partitioning;
mod request_name;
#[cfg(any(feature = "json", feature = "erasure"))]
mod retained;
mod search;
mod serializer;
mod settings;
mod shared;
mod stall;
mod submission;
#[cfg(feature = "workers")]
mod taps;
mod telemetry;
mod time_search;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod tools;
mod trace;
mod transaction;
mod watches;
#[cfg(feature = "workers")]
pub mod workers;

#[cfg(feature = "testing")]
pub mod testing;
#[cfg(test)]
mod tests;

pub use applied::WaitError;
pub use at_once::AtOnce;
pub use batch::{Batch, BatchError, BatchRecord, Batches};
pub use callbacks::{ClientCallbacks, NoDatabase};
pub use carrier::{
    Carrier, CarrierError, CarrierProgress, Carriers, Delivery, Origin, OriginError, Recipient,
    Stuck,
};
pub use client::Client;
pub use closure::{Decided, Deciding, Decision};
#[doc(hidden)]
pub use compat::*;
#[doc(hidden)]
pub use conditional::ConditionalAppend;
pub use conditional::{AppendedOnce, OnceError};
pub use context::{
    AppendRequest, EmptyCondition, SubmitOptions, TransactionBuilder, TransactionContext,
};
#[cfg(feature = "json")]
#[doc(hidden)]
pub use entities::untyped_entities;
#[cfg(feature = "json")]
pub use entities::{DecideError, Entities, Entity, EntityError};
pub use error::{
    AppendError, CallbackError, ClientEnd, ClientError, ConnectError, DataError, FeedError,
    FetchError, OperateError, Outcome, OutcomeError, RefusedAppend, SubmitError,
};
pub use event_kind::{EventKind, SkipRecords};
#[doc(hidden)]
pub use feed::SharedFeed;
pub use feed::{Feed, FeedAll, FeedOptions};
pub use health::{Health, PartitionHealth, PartitionState};
pub use history::HistoryOptions;
pub use marks::Marks;
pub use named::NamedLog;
#[doc(hidden)]
pub use newest::BackwardSearch;
pub use partitioning::{Layout, LayoutError, Layouts, partition_of};
pub use request_name::RequestName;
pub use search::History;
#[cfg(any(feature = "json", feature = "postcard"))]
pub use serializer::FormatError;
#[cfg(feature = "json")]
pub use serializer::Json;
#[cfg(feature = "postcard")]
pub use serializer::Postcard;
pub use serializer::{RawBytes, Serializer, Utf8};
pub use settings::{FromSettings, SettingsError, read_settings};
pub use stall::{DatabaseWentBack, NotYetKnown};
pub use submission::{Append, Submission};
pub use trace::TraceContext;
pub use transaction::Transaction;
pub use waltz_core_client::{
    ClientConfig, Conflict, FeedStart, InDoubt, LogFork, Partitions, Resolution, Start, Token,
};
pub use waltz_protocol::access::{AccessRefusal, Role};
pub use waltz_protocol::cluster::{
    ArchiveHold, Cluster, CopyStep, HoldsChange, Locality, Log, LogChange, LogHolds, LogSettings,
    Operations, PartitionMeta, PlacementStorage, RetentionHolds,
};
pub use waltz_protocol::id::{
    ArchiveId, ClientId, ClusterKey, CreationId, Epoch, Generation, LogId, Mark, Member, NodeId,
    PartitionId, ReplicaSet, ReqId, SessionId, SetVersion, StorageId, TransactionId,
};
pub use waltz_protocol::limits::Limits;
pub use waltz_protocol::locks::{HotLock, LockId, LockKind, NotALock, PartitionLocalLock, Tag};
pub use waltz_protocol::log::lineage::Lineage;
pub use waltz_protocol::net::Address;
pub use waltz_protocol::net::tls::{CertificateFiles, TlsFiles};
pub use waltz_protocol::planted::Planted;
pub use waltz_protocol::query::{Alternative, Query, QueryError};
pub use waltz_protocol::record::{RecordError, ReservedLabel};
pub use waltz_protocol::wire::{
    AppendRefusal, ClusterView, ConsumerLag, ConsumerStatus, FeedMode, KnownPartition, Lineages,
    NodeInfo, NodeInspection, NodeRegistration, NodeStatus, NodeTrend, NodeView, OperatorRefusal,
    OperatorRequest, PartitionStatus, PartitionView, Refusal, ReplicaInspection, ReplicaStatus,
    TooLong, TrendStep, Version,
};
pub use waltz_runtime::Runtime;
