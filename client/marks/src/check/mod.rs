//! The Replay and Locks checks, which an application runs at the end of its own tests. `docs/contributing/checks.md`
//! has the design.

mod choice;
mod clock;
mod coarse_times;
mod diagnosis;
mod lock_texts;
mod operation;
mod other_tables;
mod outcome;
mod races;
mod record;
mod replay;
mod run;
mod sandbox;
mod setup;

pub use operation::{CheckFailure, CheckOperation, CheckReply, CheckStep, Checked, Rerun};
pub use outcome::Outcome;
pub use record::Record;
pub use setup::{CheckOptions, CheckedTest, SubmittedDecision};

pub use crate::observer::Observer;
