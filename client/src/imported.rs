//! The labels of imported transactions, for their readers. `import/format.rs` describes the whole format.

use std::time::{Duration, SystemTime};

use crate::transaction::Transaction;

/// Has the id of the import.
pub(crate) const IMPORT_LABEL: &str = "waltz-import";
/// Has the row's original time in microseconds since 1970, which may be negative.
pub(crate) const TIME_LABEL: &str = "waltz-import-time";

impl Transaction {
    /// The id of the import that appended this transaction, or `None` if it was not imported.
    pub fn import_id(&self) -> Option<&str> {
        self.label(IMPORT_LABEL)
    }

    /// When an imported event originally happened, if its row said so. [`Self::time`] is when it was imported.
    pub fn original_time(&self) -> Option<SystemTime> {
        time_of_micros(self.original_micros()?)
    }

    /// [`Self::original_time`] in microseconds since 1970.
    #[doc(hidden)]
    pub fn original_micros(&self) -> Option<i64> {
        self.label(TIME_LABEL)?.parse().ok()
    }
}

/// Converts microseconds since 1970. Returns `None` if the platform can't represent that time.
pub fn time_of_micros(micros: i64) -> Option<SystemTime> {
    let distance = Duration::from_micros(micros.unsigned_abs());
    match micros {
        0.. => SystemTime::UNIX_EPOCH.checked_add(distance),
        _ => SystemTime::UNIX_EPOCH.checked_sub(distance),
    }
}
