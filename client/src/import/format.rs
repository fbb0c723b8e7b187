//! The format of imports in the log. An import has no records of its own: each row is one of the application's
//! transactions, with these additions.
//!
//! | addition | value | purpose |
//! |---|---|---|
//! | a write lock | `waltz-import=ID` | finds the import's rows, and makes concurrent runs conflict |
//! | an append lock, the last of the record | `waltz-import-row=ID/KEY` | finds one row; the key's text is not stored |
//! | the label `waltz-import` | `ID` | together with that write lock, lets databases and workers recognize the row |
//! | the label `waltz-import-job` | empty | only present if workers should treat the event as a job |
//! | the label `waltz-import-time` | microseconds since 1970 | only present if the row has an original time |

use std::time::SystemTime;

use waltz_core_client::EventKind;
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{ClientId, Generation, Mark, PartitionId, ReqId};
use waltz_protocol::locks::{LockKind, PartitionLocalLock};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::record::NewRecord;

use super::{ImportError, ImportRow, NOT_STRICT};
use crate::values::context::AppendRequest;
use crate::values::import_labels::{IMPORT_LABEL, JOB_LABEL, TIME_LABEL};
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

/// A row that is ready to be appended.
#[derive(Debug)]
pub(super) struct Prepared {
    /// Its position in the source, counted from 1.
    pub(super) number: u64,
    pub(super) key: String,
    pub(super) partition: PartitionId,
    pub(super) lock: PartitionLocalLock,
    pub(super) request: AppendRequest,
    /// The size of its record.
    pub(super) bytes: usize,
    pub(super) doubt: Option<Doubt>,
}

/// Why a row is probably a mistake.
#[derive(Debug, Clone)]
pub(super) struct Doubt {
    pub(super) reason: String,
    /// Whether a correct program can have such a row. Only a rehearsal then refuses it.
    pub(super) may_be_intended: bool,
}

/// The properties by which rows with the same key are compared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Outline {
    pub(super) partition: PartitionId,
    event: Option<Box<str>>,
    header: u32,
    data_bytes: usize,
    data_hash: u64,
}

impl Outline {
    pub(super) fn of(stored: &Transaction) -> Self {
        Self {
            partition: stored.partition(),
            event: stored.event().map(Box::from),
            header: stored.header(),
            data_bytes: stored.data_at_hand().len(),
            data_hash: hash_unencrypted(&stored.data_at_hand()),
        }
    }

    /// Whether the rows may be the same. Their data may differ, because an application can encode or encrypt it.
    pub(super) fn resembles(self, other: &Self) -> bool {
        Self { data_hash: other.data_hash, ..self } == *other
    }
}

/// Hashes data without the vault's values, which differ in each run because encryption is randomized.
fn hash_unencrypted(data: &[u8]) -> u64 {
    let mut is_encrypted = false;
    stable_hash(data.iter().enumerate().filter_map(|(at, &byte)| {
        is_encrypted = match is_encrypted {
            true => byte.is_ascii_alphanumeric() || b"-_.".contains(&byte),
            false => matches!(data[at..], [b'w', b'a', b'l', b't', b'z', b'1'..=b'9', b'.', ..]),
        };
        (!is_encrypted).then_some(byte)
    }))
}

impl Prepared {
    pub(super) fn outline(&self) -> Outline {
        let draft = &self.request.draft;
        let event = draft.labels.event().map(Box::from);
        let header = draft.header;
        Outline {
            partition: self.partition,
            event,
            header,
            data_bytes: draft.data.len(),
            data_hash: hash_unencrypted(&draft.data),
        }
    }

    /// Fails unless this row may be left out for an `earlier` row with its key. Returns whether their contents differ.
    pub(super) fn check_repeat(
        &self,
        earlier: &Outline,
        is_strict: bool,
    ) -> Result<bool, ImportError> {
        let own = self.outline();
        let (own_kind, earlier_kind) = match (&own.event, &earlier.event) {
            (Some(own), Some(earlier)) if own != earlier => {
                (format!("event {own:?}"), format!("event {earlier:?}"))
            }
            // An application without event names tells its kinds of events apart by the header.
            (None, None) if own.header != earlier.header => {
                (format!("header {}", own.header), format!("header {}", earlier.header))
            }
            _ if own.partition != earlier.partition => {
                return Err(self.refused(format!(
                    "it names partition {}, but its key already belongs to partition {}; choose the partition as before, or make the keys unique",
                    own.partition.0, earlier.partition.0
                )));
            }
            _ if is_strict && own != *earlier => {
                return Err(self.refused(format!(
                    "its key already belongs to a row with other data, and an import never replaces a row. Make the keys unique, or append the change as an event. To leave such rows out, {NOT_STRICT}"
                )));
            }
            _ => return Ok(own != *earlier),
        };
        Err(self.refused(format!(
            "it has the {own_kind}, but its key already belongs to a row with the {earlier_kind}; give each table an import of its own, or put the table's name into the keys"
        )))
    }

    pub(super) fn refused(&self, reason: impl ToString) -> ImportError {
        ImportError::BadRow {
            number: self.number,
            key: self.key.clone(),
            reason: reason.to_string(),
        }
    }
}

/// Writes and recognizes the rows of one import.
#[derive(Debug)]
pub(super) struct Format {
    pub(super) id: String,
    pub(super) makes_jobs: bool,
    lock: PartitionLocalLock,
    lock_kind: LockKind,
}

impl Format {
    pub(super) fn new(id: String, makes_jobs: bool, planted: Planted) -> Self {
        let lock_kind = match planted.has(ClientBug::ImportIgnoresRival) {
            true => LockKind::Append,
            false => LockKind::Write,
        };
        Self { lock: PartitionLocalLock::keyed(IMPORT_LABEL, &id), id, makes_jobs, lock_kind }
    }

    /// Matches all rows of the import.
    pub(super) fn query(&self) -> Query {
        Query::new().lock(self.lock)
    }

    pub(super) fn prepare(&self, number: u64, row: ImportRow) -> Result<Prepared, ImportError> {
        let ImportRow { key, partition, request, time, doubt } = row;
        if let Err(reason) = check(&request) {
            return Err(ImportError::BadRow { number, key, reason });
        }
        let lock = row_lock(&self.id, &key);
        let mut request = AppendRequest { draft: request.draft, ..AppendRequest::default() }
            .lock(self.lock_kind, self.lock)
            .append_lock(lock)
            .label(IMPORT_LABEL, &self.id);
        // The row's key is its last stored lock, which an alias would displace.
        request.draft.labels.drop_aliases();
        if self.makes_jobs {
            request = request.label(JOB_LABEL, "");
        }
        if let Some(time) = time {
            request = request.label(TIME_LABEL, micros_since_1970(time).to_string());
        }
        let draft = &request.draft;
        let record = NewRecord {
            req_id: ReqId {
                client: ClientId(0),
                generation: Generation(0),
                partition,
                sequence: 0,
            },
            header: draft.header,
            computed_at: Mark::NONE,
            locks: &draft.locks,
            labels: &draft.labels,
            data: &draft.data,
        };
        let bytes = record.encoded_bytes();
        Ok(Prepared { number, key, partition, lock, request, bytes, doubt })
    }

    /// Returns the lock of a stored row's key, or `None` if the transaction is not a row of this import.
    pub(super) fn key_lock(&self, stored: &Transaction) -> Option<PartitionLocalLock> {
        let is_own = stored.import_id() == Some(&*self.id);
        stored.view().exact_locks().last().filter(|_| is_own).map(|(_, lock)| lock)
    }

    /// Refuses to continue an import in which only some rows would be jobs.
    pub(super) fn check_jobs(&self, stored: &Transaction) -> Result<(), ImportError> {
        let id = &self.id;
        let made_jobs = stored.label(JOB_LABEL).is_some();
        if made_jobs == self.makes_jobs {
            return Ok(());
        }
        let way = if made_jobs { "with" } else { "without" };
        Err(ImportError::Invalid(format!(
            "import {id:?} was begun {way} the option `jobs`; continue it in the same way"
        )))
    }
}

/// The lock by which a row of an import is found.
pub(super) fn row_lock(import: &str, key: &str) -> PartitionLocalLock {
    PartitionLocalLock::keyed("waltz-import-row", [import, key].join("/"))
}

/// Explains why a request can't be a row.
fn check(request: &AppendRequest) -> Result<(), String> {
    let draft = &request.draft;
    let labels = &request.draft.labels;
    let own_label =
        [IMPORT_LABEL, JOB_LABEL, TIME_LABEL].into_iter().find(|name| labels.get(name).is_some());
    Err(if let Some(reserved) = request.reserved_label {
        reserved.to_string()
    } else if let Some(name) = own_label {
        format!("the import sets the label {name:?} itself; choose another name")
    } else if !labels.preceding.is_empty() {
        "it is a group; make each transaction a row with its own key".to_owned()
    } else if draft.checked_locks().next().is_some() {
        "it has a write or read lock, but an import checks no conflicts; use append locks"
            .to_owned()
    } else if EventKind::of(labels.event()) != EventKind::Application {
        format!("the event {:?} is one of Waltz's own", labels.event().unwrap_or_default())
    } else {
        return Ok(());
    })
}

fn micros_since_1970(time: SystemTime) -> i128 {
    match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(after) => after.as_micros().cast_signed(),
        Err(before) => -before.duration().as_micros().cast_signed(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use waltz_protocol::id::TransactionId;
    use waltz_workers::queue::format::is_exempt_from_jobs;

    use super::*;
    use crate::Planted;

    /// Later runs recognize rows by these bytes, so a change would import them again.
    #[test]
    fn rows_keep_their_bytes() {
        let partition = PartitionId(0);
        let time = SystemTime::UNIX_EPOCH - Duration::from_secs(2);
        let request = AppendRequest::new("Ada")
            .event("registered")
            .append_lock(PartitionLocalLock::new("customer", 17));
        let row = ImportRow::new("17", partition, request);
        let mut lines = String::new();
        for (makes_jobs, row) in [(false, row.clone()), (true, row.time(time))] {
            let format = Format::new("customers".to_owned(), makes_jobs, Planted::NONE);
            let row = format.prepare(1, row).unwrap();
            let stored = Transaction::new(partition, TransactionId(0), row.request).unwrap();
            assert!(format.key_lock(&stored).unwrap().has_key_of(row.lock));
            assert_eq!(stored.original_time(), makes_jobs.then_some(time));
            assert_eq!(is_exempt_from_jobs(&stored.view(), Planted::NONE), !makes_jobs);
            lines.push_str(&hex::encode(stored.view().to_plain()));
            lines.push('\n');
        }
        assert_eq!(lines, include_str!("golden.hex"));
    }
}
