//! Reads the backup file of a single partition, which releases 0.1.0 (01b2313) to 0.1.5 wrote. It is a stream of records
//! ([`waltz_archive::stream`]) with these fields. All numbers are little-endian.
//!
//! ```text
//!  0  magic      "WALTZBAK"
//!  8  version    u32 (1)
//! 12  partition  u32
//! 16  first      u64  the id of the first record, were there one
//! 24  checksum   u32
//! 28  records
//! ```
//!
//! The file contains no cluster id.

use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thiserror::Error;
use waltz_archive::stream::{Format, Holding, RecordReader, StreamError};
use waltz_client::{PartitionId, TransactionId};

const FORMAT: Format = Format { magic: *b"WALTZBAK", version: 1 };
const FIELD_BYTES: usize = 12;

/// Why a backup file can't be read.
#[derive(Debug, Error)]
pub(super) enum BackupError {
    /// The system refuses.
    #[error("can't {action} {}: {source}", file.display())]
    Io {
        /// What was tried.
        action: &'static str,
        /// On which file.
        file: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// It is something else, or is not what was written.
    #[error("{} is not a valid backup: {source}; use another copy", file.display())]
    Unsound {
        /// The file.
        file: PathBuf,
        /// What is wrong with it.
        source: StreamError,
    },
}

fn corrupt(file: &Path) -> impl FnOnce(StreamError) -> BackupError {
    let file = file.to_owned();
    move |source| match source {
        StreamError::Io(source) => BackupError::Io { action: "read", file, source },
        source => BackupError::Unsound { file, source },
    }
}

/// Reads a file from its beginning to its end, and checks all of it on the way.
#[derive(Debug)]
pub(super) struct BackupReader {
    path: PathBuf,
    records: RecordReader<BufReader<File>>,
}

impl BackupReader {
    /// Opens a file.
    ///
    /// # Errors
    /// When it can't be read, or is not a backup that this program reads.
    pub(super) fn open(path: &Path) -> Result<Self, BackupError> {
        let file = File::open(path).map_err(|source| BackupError::Io {
            action: "open",
            file: path.to_owned(),
            source,
        })?;
        let file = BufReader::with_capacity(1 << 20, file);
        let opened = RecordReader::open(file, FORMAT, |fields| (holding(fields), ()));
        let (records, ()) = opened.map_err(corrupt(path))?;
        Ok(Self { path: path.to_owned(), records })
    }

    /// Whose log it is.
    pub(super) fn holding(&self) -> Holding {
        self.records.holding()
    }

    /// How many records were read.
    pub(super) fn count(&self) -> u64 {
        self.records.count()
    }

    /// How many bytes were read.
    pub(super) fn offset(&self) -> u64 {
        self.records.offset()
    }

    /// Returns the next record, or `None` at the end once the whole file is verified.
    ///
    /// # Errors
    /// When it is damaged or cut short, or the disk fails.
    pub(super) fn next_record(&mut self) -> Result<Option<Bytes>, BackupError> {
        self.records.next_record().map_err(corrupt(&self.path))
    }
}

fn holding(fields: [u8; FIELD_BYTES]) -> Holding {
    let partition = u32::from_le_bytes(std::array::from_fn(|index| fields[index]));
    let first = u64::from_le_bytes(std::array::from_fn(|index| fields[4 + index]));
    Holding { partition: PartitionId(partition), first: TransactionId(first) }
}

#[cfg(test)]
mod tests {
    use waltz_client::Transaction;

    use super::*;

    /// Transactions 20 to 23 of partition 1, as 0.1.5 wrote them.
    const SAMPLE: &[u8] = include_bytes!(
        "../../../../tests/e2e/tests/program/old_data/partition_backups/trimmed.backup"
    );

    fn read(path: &Path) -> Result<(Holding, Vec<Bytes>), BackupError> {
        let mut reader = BackupReader::open(path)?;
        let mut records = Vec::new();
        while let Some(record) = reader.next_record()? {
            records.push(record);
        }
        Ok((reader.holding(), records))
    }

    #[test]
    fn a_stored_file_is_read_whole() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("p1.waltz");
        std::fs::write(&path, SAMPLE).unwrap();
        let (holding, records) = read(&path).unwrap();
        assert_eq!(holding, Holding { partition: PartitionId(1), first: TransactionId(20) });
        let ids = records.into_iter().map(|record| Transaction::of_record(record).unwrap().id().0);
        assert_eq!(Vec::from_iter(ids), [20, 21, 22, 23]);
    }

    #[test]
    fn no_changed_missing_or_added_byte_goes_unnoticed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        for at in 0..SAMPLE.len() {
            for bit in [0x01, 0x80] {
                let mut bytes = SAMPLE.to_vec();
                bytes[at] ^= bit;
                std::fs::write(&path, bytes).unwrap();
                let error = read(&path).unwrap_err();
                assert!(error.to_string().contains(path.to_str().unwrap()), "{at}: {error}");
            }
            std::fs::write(&path, &SAMPLE[..at]).unwrap();
            assert!(read(&path).is_err(), "cut at {at}");
        }
        std::fs::write(&path, [SAMPLE, b"x"].concat()).unwrap();
        assert!(matches!(read(&path), Err(BackupError::Unsound { .. })));
        assert!(matches!(read(&directory.path().join("b")), Err(BackupError::Io { .. })));
    }
}
