//! The labels of imported transactions, for their readers. `import/format.rs` describes the whole format.

use std::time::{Duration, SystemTime};

use waltz_protocol::locks::LockId;
use waltz_protocol::record::RecordView;

use crate::values::transaction::Transaction;

/// Has the id of the import. The import's lock has this name too.
pub(crate) const IMPORT_LABEL: &str = "waltz-import";
/// Has the row's original time in microseconds since 1970, which may be negative.
pub(crate) const TIME_LABEL: &str = "waltz-import-time";
/// Is set on the rows of an import that asks for jobs.
#[cfg(feature = "workers")]
pub(crate) const JOB_LABEL: &str = "waltz-import-job";

/// The label alone does not count, because an application may copy a row's labels to a live transaction, which databases
/// and workers must not skip.
pub(crate) fn import_id_of<'a>(record: &RecordView<'a>) -> Option<&'a str> {
    let id = record.labels().get(IMPORT_LABEL)?;
    let lock = LockId::keyed(IMPORT_LABEL, id.as_bytes());
    record.locks().any(|(_, own)| own == lock).then_some(id)
}

impl Transaction {
    /// The id of the import that appended this transaction, or `None` if it was not imported.
    pub fn import_id(&self) -> Option<&str> {
        import_id_of(&self.raw())
    }

    /// When an imported event originally happened, if its row said so. [`Self::time`] is when it was imported.
    pub fn original_time(&self) -> Option<SystemTime> {
        time_of_micros(self.original_micros()?)
    }

    /// [`Self::original_time`] in microseconds since 1970.
    #[doc(hidden)]
    pub fn original_micros(&self) -> Option<i64> {
        self.import_id().and(self.label(TIME_LABEL))?.parse().ok()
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
