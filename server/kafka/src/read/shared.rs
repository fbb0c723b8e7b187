//! The budget and settings that the reads of all connections of one listener share.

use futures_util::future::BoxFuture;
use waltz_runtime::Clock;

use super::{Gaps, ReadBudget};

pub(crate) struct SharedReads {
    pub(crate) clock: Clock,
    pub(crate) spawn: Box<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>,
    pub(crate) budget: ReadBudget,
    /// The label whose value becomes a record's key.
    pub(crate) key_label: String,
    /// The gaps of all connections. Only a planted bug shares them.
    pub(crate) gaps: Option<Gaps>,
}
