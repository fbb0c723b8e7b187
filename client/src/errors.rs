//! The errors of the client's calls, and the reasons that they carry. `workers` and `erasure` have their own.

pub use waltz_core_client::Conflict;
pub use waltz_protocol::access::AccessRefusal;
pub use waltz_protocol::locks::NotALock;
pub use waltz_protocol::query::QueryError;
pub use waltz_protocol::record::{RecordError, ReservedLabel};
pub use waltz_protocol::wire::{AppendRefusal, Refusal, TooLong};

pub use crate::applied::WaitError;
pub use crate::conditional::OnceError;
pub use crate::context::EmptyCondition;
#[cfg(feature = "json")]
pub use crate::entities::{DecideError, EntityError};
pub use crate::error::{
    AppendError, CallbackError, ClientEnd, ClientError, ConnectError, DataError, FeedError,
    FetchError, OutcomeError, RefusedAppend, SubmitError,
};
pub use crate::partitioning::LayoutError;
pub use crate::rebuild::RebuildError;
#[cfg(any(feature = "json", feature = "postcard"))]
pub use crate::serializer::FormatError;
pub use crate::settings::SettingsError;
pub use crate::stall::{DatabaseWentBack, NotYetKnown, StaleSnapshot};
