//! `Store`: all that one handle knows and keeps of its entities.

use std::sync::Arc;

use super::cache::Cache;
use super::kind::Kind;
use super::registration::Registration;
use super::snapshots::Snapshots;

/// Clones share the cache.
#[derive(Clone)]
pub(super) struct Store {
    pub(super) kind: Kind,
    pub(super) cache: Arc<Cache>,
    /// `None` for entities that get no layout record and no retention hold.
    pub(super) registration: Option<Arc<Registration>>,
    pub(super) snapshots: Option<Arc<Snapshots>>,
}
