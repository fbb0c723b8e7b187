//! A reader's cache of the archive's index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use waltz_core::id::Mark;
use waltz_core::index::{BlockCache, TableName};
use waltz_core::planted::Planted;

use crate::LogName;

/// What a reader remembers of the index.
#[derive(Debug, Default)]
pub(crate) struct IndexMemory {
    pub(crate) cache: Mutex<BlockCache>,
    pub(crate) listings: Mutex<BTreeMap<LogName, Listing>>,
    pub(crate) planted: Planted,
}

#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) tables: Vec<TableName>,
    /// The highest end of a search for which the tables were listed.
    pub(crate) upto: Mark,
    /// The tables whose filters have not been loaded yet.
    pub(crate) cold: BTreeSet<TableName>,
}

impl IndexMemory {
    pub(crate) fn new(cache_bytes: u64) -> Self {
        let mut cache = BlockCache::default();
        cache.set_bound(cache_bytes);
        Self { cache: Mutex::new(cache), ..Self::default() }
    }
}
