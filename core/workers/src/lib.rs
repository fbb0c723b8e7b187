//! The rules of workers and schedules, as state machines without I/O. `waltz-client` has the public API and drives them.
//!
//! A worker keeps all its state in the log. Each of its processes runs one [`WorkerMachine`], which receives the log, the
//! handlers' outcomes and the time as [`Input`]s, and answers with [`Effect`]s. It guarantees that:
//!
//! - a job's result is committed at most once, in one atomic group with the record that finishes the job;
//! - jobs with the same key start in order, each after the application has applied the results of the earlier ones;
//! - a timer does not fire before its deadline, and the result of a cancelled timer is not committed;
//! - while one process is alive and the log is available, every job is finished or parked;
//! - a job that meets a change which its process can't read uses no attempt, and moves to a process that can;
//! - a worker without jobs appends nothing.
//!
//! ```text
//!   handlers ──▶ machine    one per process: who wants jobs, stuck handlers, closing
//!                   │
//!                member     one per partition: attempts, appends, failure detection
//!                   │
//!   the log ───▶ queue      a fold over the log, which all processes agree on
//! ```
//!
//! [`opening`] has the rules for creating and redefining a worker, and [`schedules`] has the machine of a schedule.
//! `tests/explorer/` runs both machines against a model of the log.

#![allow(missing_docs, reason = "only this workspace reads it")]

mod config;
mod io;
mod machine;
mod member;
pub mod opening;
pub mod parts;
pub mod planted;
pub mod queue;
mod record;
pub mod results;
pub mod schedules;

pub use config::{BATCH_BYTES, Config, Policy, YEAR};
pub use io::{
    Assignment, AttemptId, AttemptInput, CloseId, DatabaseCheck, Effect, FeedPosition, FlightId,
    Input, Io, IoOutcome, Page, PartitionInput, Problem, Relayed, Reply, Report, Start,
    Surroundings,
};
pub use machine::{NotLoaded, WorkerMachine};
pub use record::{Append, AppendOutcome, Record, Request, Unreadable};
