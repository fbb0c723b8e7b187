//! The Rust client of Waltz, a replicated write-ahead log. Services append transactions to the log, and build their
//! state from it. The [`prelude`] has the names that most services need.
//!
//! Writes use optimistic concurrency control. A transaction names *locks*, the keys that it depends on or changes. It
//! conflicts if a key that it depends on was changed after the state from which it was computed. The client then
//! computes it again. There are two ways to decide.
//!
//! # With a database: `submit`
//!
//! A [`Client`] mounts (attaches to) partitions and passes every committed transaction to the application's
//! [`ClientCallbacks`], in order. The position up to which they have applied a partition is its *high-water mark*.
//! The crate `waltz-sql` has callbacks for SQL databases. A [`TransactionContext`] computes a transaction from the
//! applied state, and [`Client::submit`] executes it again after each conflict.
//!
//! ```
//! use waltz_client::prelude::*;
//!
//! struct Sell {
//!     seat: u64,
//! }
//!
//! impl TransactionContext for Sell {
//!     fn partition(&self, _: u32) -> PartitionId {
//!         PartitionId(0)
//!     }
//!
//!     async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
//!         if is_sold_in_database(self.seat).await? {
//!             return Ok(false);
//!         }
//!         builder.write_lock(PartitionLocalLock::new("seat", self.seat));
//!         builder.event("sold").data_bytes(self.seat.to_string());
//!         Ok(true)
//!     }
//! }
//!
//! # async fn is_sold_in_database(_: u64) -> Result<bool, CallbackError> { Ok(false) }
//! # async fn example(client: Client) -> Result<(), OutcomeError> {
//! client.submit(Sell { seat: 12 }).await.into_result()?;
//! # Ok(())
//! # }
//! ```
//!
//! # Without a database: entities
//!
//! An entity is an event-sourced aggregate. The client builds its state from the log, and runs decisions on it.
//!
#![cfg_attr(all(feature = "plain", feature = "json"), doc = "```no_run")]
#![cfg_attr(not(all(feature = "plain", feature = "json")), doc = "```ignore")]
//! use waltz_client::prelude::*;
//!
//! #[derive(Default, Clone)]
//! struct Seat {
//!     guest: Option<String>,
//! }
//!
//! impl Entity for Seat {
//!     const KIND: &str = "seat";
//!     type Change = String;
//!
//!     fn apply(&mut self, guest: &String) {
//!         self.guest = Some(guest.clone());
//!     }
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(ClientConfig::new(["127.0.0.1:7400"]), NoDatabase::newest()).await?;
//! let seats = client.entities::<Seat>(1);
//! let sale = seats.decide("12", |seat: &Seat| match seat.guest {
//!     Some(_) => Err("already sold"),
//!     None => Ok((vec!["Ada".to_owned()], ())),
//! });
//! println!("{:?}", sale.await);
//! # Ok(())
//! # }
//! ```
//!
//! With either way, [`Client::worker`] runs what follows from a decision: jobs with retries, timers, and messages to
//! other partitions.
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
//! | `workers` | yes | `workers`: jobs, timers and messages between partitions; `schedules`: recurring events; `import`: existing data in bulk |
//! | `erasure` | yes | `erasure`: encrypted fields that can be erased |
//! | `blocking` | | `blocking::Client`, for programs without async code |
//! | `testing` | | `testing::TestCluster`: a whole cluster within a test; `testing::execute`: a context without one |

// The layers, from the bottom up. Each uses only those before it; ARCHITECTURE.md has a diagram.
mod values;

mod connection;

mod reading;
mod writing;

#[cfg(feature = "json")]
mod entities;
#[cfg(feature = "workers")]
pub mod workers;

#[cfg(feature = "erasure")]
pub mod erasure;
#[cfg(feature = "workers")]
pub mod import;
mod rebuild;
#[cfg(feature = "workers")]
pub mod schedules;

#[cfg(feature = "blocking")]
pub mod blocking;
pub mod legacy;
pub mod operator;
#[cfg(feature = "testing")]
pub mod testing;

/// The names that most services need: for `submit` with a database, for entities without one, and for workers.
///
/// ```
/// use waltz_client::prelude::*;
/// ```
pub mod prelude {
    #[cfg(feature = "json")]
    #[doc(no_inline)]
    pub use crate::errors::DecideError;
    #[doc(no_inline)]
    pub use crate::errors::{AppendError, CallbackError, NotYetKnown, OutcomeError};
    #[cfg(feature = "workers")]
    #[doc(no_inline)]
    pub use crate::workers::{
        Completion, Job, JobError, Timer, Worker, WorkerOptions, WorkerStart, message,
    };
    #[doc(no_inline)]
    pub use crate::{
        AppendRequest, Client, ClientCallbacks, ClientConfig, FeedOptions, FromSettings, Mark,
        NoDatabase, Outcome, PartitionId, PartitionLocalLock, Query, SubmitOptions, Transaction,
        TransactionBuilder, TransactionContext, TransactionId, partition_of,
    };
    #[cfg(feature = "json")]
    #[doc(no_inline)]
    pub use crate::{Entities, Entity, Json};
}

/// The errors of the client's calls, and the reasons that they carry. `workers` and `erasure` have their own.
pub mod errors {
    pub use waltz_core_client::Conflict;
    pub use waltz_protocol::access::AccessRefusal;
    pub use waltz_protocol::locks::NotALock;
    pub use waltz_protocol::query::QueryError;
    pub use waltz_protocol::record::{RecordError, ReservedLabel};
    pub use waltz_protocol::wire::{AppendRefusal, OverLimit, ReadOnly, Refusal, TooLong};

    pub use crate::connection::applied::WaitError;
    #[cfg(feature = "json")]
    pub use crate::entities::{ChangeError, DecideError, EntityError};
    pub use crate::rebuild::RebuildError;
    pub use crate::values::context::EmptyCondition;
    pub use crate::values::error::{
        AppendError, CallbackError, ClientEnd, ClientError, ConnectError, DataError, FeedError,
        FetchError, OnceError, OutcomeError, RefusedAppend, SubmitError,
    };
    pub use crate::values::partitioning::LayoutError;
    #[cfg(any(feature = "json", feature = "postcard"))]
    pub use crate::values::serializer::FormatError;
    pub use crate::values::settings::SettingsError;
    pub use crate::values::stall::{DatabaseWentBack, NotYetKnown, StaleSnapshot};
    pub use crate::values::trial::{Overloaded, TrialError};
    pub use waltz_core_client::gate::{ApplyFault, BrokenRule, NoLock};
    pub use waltz_core_client::{InvalidEvents, UndeclaredEvent};
}

/// The gate's table, and what a binding needs to describe its callers.
#[doc(hidden)]
pub mod gate {
    pub use waltz_core_client::Unhandled;
    pub use waltz_core_client::gate::{Entrance, Rule};

    pub use crate::values::gate::Handler;
}

pub use connection::client::Client;
pub use connection::health::{Health, PartitionHealth, PartitionState};
#[doc(hidden)]
pub use connection::standard_error;
#[cfg(feature = "json")]
#[doc(hidden)]
pub use entities::untyped_entities;
#[cfg(feature = "json")]
pub use entities::{
    Answer, Entities, Entity, EntityDecision, EntityRef, EntitySet, Evolution, Home, Request,
    decode_change,
};
#[cfg(feature = "json")]
#[doc(no_inline)]
pub use errors::DecideError;
#[doc(no_inline)]
pub use errors::{CallbackError, NotYetKnown};
#[cfg(feature = "tools")]
#[doc(hidden)]
pub use operator::tools;
#[doc(hidden)]
pub use reading::feed::SharedFeed;
pub use reading::feed::{Feed, FeedAll, FeedOptions};
pub use reading::history::HistoryOptions;
pub use reading::named::NamedLog;
#[doc(hidden)]
pub use reading::newest::BackwardSearch;
pub use reading::search::History;
#[doc(hidden)]
pub use rebuild::catch_up::CatchUp;
pub use rebuild::catch_up::RebuildProgress;
pub use rebuild::{Rebuild, RebuildOptions};
pub use values::at_once::AtOnce;
#[doc(hidden)]
pub use values::callbacks::ImportStep;
pub use values::callbacks::{ClientCallbacks, NoDatabase};
pub use values::context::{AppendRequest, SubmitOptions, TransactionBuilder, TransactionContext};
pub use values::error::Outcome;
#[doc(hidden)]
pub use values::import_labels::time_of_micros;
pub use values::marks::Marks;
pub use values::partitioning::{Layout, Layouts, partition_of};
#[doc(hidden)]
pub use values::remedy::Remedy;
pub use values::request_name::RequestName;
#[cfg(feature = "json")]
pub use values::serializer::Json;
#[cfg(feature = "postcard")]
pub use values::serializer::Postcard;
pub use values::serializer::{RawBytes, Serializer, Utf8};
pub use values::settings::{FromSettings, read_settings, read_token};
pub use values::trace::TraceContext;
pub use values::transaction::Transaction;
#[doc(hidden)]
pub use values::{classify, planted, trial};
#[doc(hidden)]
pub use waltz_core_client::Treatment;
#[doc(hidden)]
pub use waltz_core_client::read_model::{SkippedChange, declaration as read_model_events};
pub use waltz_core_client::{
    ClientConfig, DatabaseFact, EventKind, Events, FeedStart, Fingerprint, InDoubt, LogFork,
    Partitions, Resolution, Start, StoredFact, Token,
};
pub use waltz_protocol::id::{
    ClientId, ClusterKey, CreationId, Mark, PartitionId, ReqId, TransactionId,
};
pub use waltz_protocol::locks::{LockId, LockKind, PartitionLocalLock, Tag};
pub use waltz_protocol::net::Address;
pub use waltz_protocol::net::tls::{CertificateFiles, TlsFiles};
#[doc(hidden)]
pub use waltz_protocol::planted::Planted;
pub use waltz_protocol::query::{Alternative, Query};
pub use waltz_protocol::wire::FeedMode;
pub use waltz_runtime::Runtime;
#[doc(hidden)]
pub use writing::checking;
pub use writing::closure::{Decided, Deciding, Decision};
pub use writing::conditional::AppendedOnce;
#[doc(hidden)]
pub use writing::conditional::{ConditionalAppend, window::NameHolds};
pub use writing::submission::{Append, Submission};
