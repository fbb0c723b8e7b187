//! The rules of schedules. A schedule is a worker with one timer, whose job appends a run and sets the timer again.
//!
//! No run is doubled, because a run commits with the completion of its timer, and the next deadline is computed from a
//! time that is not before the run's. Any other change is conditional on the timer that it was computed from.
//!
//! Of the definitions that live processes declare, the most recently introduced one holds. An earlier definition returns
//! when its process is alone, or when its challenge gets no answer. Functions can't be compared, so they are told apart
//! by their results, and the process that started last wins.

pub mod calendar;
mod challenge;
pub mod format;
mod machine;
mod operations;
mod planning;
pub mod rule;
mod stored;

pub use machine::{ScheduleEffect, ScheduleInput, ScheduleMachine};
pub use operations::Operation;
pub use planning::Declaration;
pub use stored::{ChainView, Plan, Snapshot, Stored};
