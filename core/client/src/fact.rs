//! Facts that a database stores about itself, beside its marks.

use waltz_protocol::id::PartitionId;

/// Names a fact about a whole database. Its value is a number, which is recorded once and never changed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DatabaseFact {
    /// A hash of the name of the rebuild that began this copy.
    RebuildOwner,
}

impl DatabaseFact {
    /// Returns a stable text for this fact, under which a database can store it.
    pub fn key(&self) -> String {
        match self {
            Self::RebuildOwner => "rebuild-owner".to_owned(),
        }
    }

    /// The partition whose row holds this fact in a marks table, in the place of a log id. No log has that partition.
    #[doc(hidden)]
    pub fn marks_row(&self) -> PartitionId {
        match self {
            Self::RebuildOwner => PartitionId(i32::MAX as u32),
        }
    }

    /// The inverse of [`Self::key`].
    pub fn from_key(key: &str) -> Option<Self> {
        Some(Self::RebuildOwner).filter(|fact| fact.key() == key)
    }
}

/// What a database answers when it is asked for a [`DatabaseFact`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoredFact {
    /// The database has no place for this fact.
    Unsupported,
    /// The fact has not been recorded.
    Absent,
    /// The recorded value.
    Value(u64),
}
