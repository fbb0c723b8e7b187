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
//! | `workers` | yes | `workers`: jobs, timers and messages between partitions; `import`: existing data in bulk |
//! | `erasure` | yes | `erasure`: encrypted fields that can be erased |
//! | `blocking` | | `blocking::Client`, for programs without async code |
//! | `testing` | | `testing::TestCluster`: a whole cluster within a test; `testing::execute`: a context without one |

// The private modules form these layers, from the bottom up:
// 1. Value types and traits (`error`, `transaction`, `context`, `callbacks`, ...), and their trait objects in `erased`.
// 2. `channel` and `shared`: the calls and the state that handles exchange with the driver task.
// 3. `driver`, which runs the state machine, and `feed`.
// 4. `client`: the `Client` handle.
// 5. Features built on `Client` (`history`, `entities`, `carrier`, `health`, `blocking`, ...).
//
// rustdoc lists the `impl Client` blocks in the order of these declarations, so the everyday ones come first.
mod client;
mod closure;
#[cfg(feature = "json")]
mod entities;
#[cfg(feature = "workers")]
pub mod workers;

#[cfg(feature = "workers")]
pub mod import;

mod applied;
mod at_once;
mod batch;
#[cfg(feature = "blocking")]
pub mod blocking;
mod callbacks;
mod catch_up;
mod channel;
#[doc(hidden)]
pub mod classify;
mod compat;
mod conditional;
mod consumers;
mod context;
mod deletion;
mod driver;
mod erased;
#[cfg(feature = "erasure")]
pub mod erasure;
mod error;
pub mod errors;
mod event_kind;
mod feed;
mod final_checks;
mod health;
mod history;
mod imported;
mod interrupt;
mod kafka;
pub mod legacy;
mod mark_checks;
mod marks;
mod named;
mod newest;
mod notices;
pub mod operator;
mod partitioning;
pub mod prelude;
mod rebuild;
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

mod carrier;

#[doc(hidden)]
pub mod planted;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(test)]
mod tests;

pub use at_once::AtOnce;
pub use callbacks::{ClientCallbacks, NoDatabase};
#[doc(hidden)]
pub use catch_up::CatchUp;
pub use catch_up::RebuildProgress;
pub use client::Client;
pub use closure::{Decided, Deciding, Decision};
#[doc(hidden)]
pub use compat::*;
pub use conditional::AppendedOnce;
#[doc(hidden)]
pub use conditional::ConditionalAppend;
pub use context::{AppendRequest, SubmitOptions, TransactionBuilder, TransactionContext};
#[cfg(feature = "json")]
#[doc(hidden)]
pub use entities::untyped_entities;
#[cfg(feature = "json")]
pub use entities::{Entities, Entity};
pub use error::Outcome;
#[doc(hidden)]
pub use event_kind::SkipRule;
pub use event_kind::{EventKind, SkipRecords};
#[doc(hidden)]
pub use feed::SharedFeed;
pub use feed::{Feed, FeedAll, FeedOptions};
pub use health::{Health, PartitionHealth, PartitionState};
pub use history::HistoryOptions;
#[doc(hidden)]
pub use imported::time_of_micros;
pub use marks::Marks;
pub use named::NamedLog;
#[doc(hidden)]
pub use newest::BackwardSearch;
pub use partitioning::{Layout, Layouts, partition_of};
pub use rebuild::{Rebuild, RebuildOptions};
pub use request_name::RequestName;
pub use search::History;
#[cfg(feature = "json")]
pub use serializer::Json;
#[cfg(feature = "postcard")]
pub use serializer::Postcard;
pub use serializer::{RawBytes, Serializer, Utf8};
pub use settings::{FromSettings, read_settings};
pub use submission::{Append, Submission};
pub use trace::TraceContext;
pub use transaction::Transaction;
pub use waltz_core_client::{
    ClientConfig, FeedStart, InDoubt, LogFork, Partitions, Resolution, Start, Token,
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

// These items are documented in their modules, and keep their released paths at the root.
#[doc(hidden)]
pub use self::{errors::*, legacy::*, operator::*};
