//! The names that most services need: for `submit` with a database, for entities without one, and for workers.
//!
//! ```
//! use waltz_client::prelude::*;
//! ```

#[cfg(feature = "json")]
#[doc(no_inline)]
pub use crate::errors::DecideError;
#[doc(no_inline)]
pub use crate::errors::{AppendError, CallbackError, NotYetKnown, OutcomeError};
#[cfg(feature = "workers")]
#[doc(no_inline)]
pub use crate::workers::{Completion, Job, JobError, Timer, Worker, WorkerOptions, message};
#[doc(no_inline)]
pub use crate::{
    AppendRequest, Client, ClientCallbacks, ClientConfig, FeedOptions, FromSettings, Mark,
    NoDatabase, Outcome, PartitionId, PartitionLocalLock, Query, SubmitOptions, Transaction,
    TransactionBuilder, TransactionContext, TransactionId, partition_of,
};
#[cfg(feature = "json")]
#[doc(no_inline)]
pub use crate::{Entities, Entity, Json};
