//! Batches, which pack several records into the data of one transaction.
//!
//! New services should prefer [an atomic group](crate::AppendRequest::followed_by) to a [`Batch`], because each record of a
//! group gets its own id, event name and locks.

pub use crate::values::batch::{Batch, BatchError, BatchRecord, Batches};
