//! The record stream format: records with consecutive ids in one file or object, with a count and checksums that prove
//! it complete. Releases 0.1.0 (01b2313) to 0.1.5 wrote it, for backup files of single partitions and for version 1 archive
//! objects. All numbers are little-endian.
//!
//! ```text
//!  0  magic      8 bytes: what it is
//!  8  version    u32
//! 12  fields     whose records they are, as its kind has it
//!  …  checksum   u32  CRC32C of everything before
//!     records, as they are in the log: each begins with its length (u32), 64 bytes at least
//!     end        u32 (0) where the next record's length would be
//!     count      u64  how many records there are
//!     checksum   u32  CRC32C of everything before, from the first byte on
//! ```
//!
//! Every record also has a checksum of its own. The stream is known to be complete only once it was read to its end.

use std::io::{self, Read};

use bytes::Bytes;
use thiserror::Error;
use waltz_core::codec::crc::crc32c_append;
use waltz_core::id::{PartitionId, TransactionId};
use waltz_core::record::{HEADER_BYTES, RecordView};

/// Records are longer nowhere: what says otherwise is damage, and nothing is allocated for it.
pub(crate) const LONGEST_RECORD: u32 = 16 << 20;

/// The magic bytes and version that identify a kind of record stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Format {
    /// How it begins.
    pub magic: [u8; 8],
    /// The version that this program reads.
    pub version: u32,
}

/// The partition and first id of the records in a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holding {
    /// The partition.
    pub partition: PartitionId,
    /// The id of the first record, were there one.
    pub first: TransactionId,
}

/// Why bytes are not a valid stream of records.
#[derive(Debug, Error)]
pub enum StreamError {
    /// They can't be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is something else.
    #[error("it does not start with the expected magic bytes")]
    Magic,
    /// Another program wrote it.
    #[error("it has format version {found}, and the newest that this program reads is {read}")]
    Version {
        /// Its version.
        found: u32,
        /// The newest one that is read.
        read: u32,
    },
    /// Bytes are not what was written.
    #[error("it is damaged at byte {offset}: {reason}")]
    Damaged {
        /// Where that was found.
        offset: u64,
        /// What is wrong.
        reason: String,
    },
}

/// Reads a stream from its beginning to its end, and checks all of it on the way.
#[derive(Debug)]
pub struct RecordReader<R> {
    source: R,
    holding: Holding,
    checksum: u32,
    offset: u64,
    count: u64,
    is_over: bool,
}

impl<R: Read> RecordReader<R> {
    /// Opens a stream whose fields say whose records it holds.
    ///
    /// # Errors
    /// When it can't be read, or is not one of this format.
    pub fn open<const N: usize, F>(
        source: R,
        format: Format,
        fields: impl FnOnce([u8; N]) -> (Holding, F),
    ) -> Result<(Self, F), StreamError> {
        let holding = Holding { partition: PartitionId(0), first: TransactionId::FIRST };
        let mut reader = Self { source, holding, checksum: 0, offset: 0, count: 0, is_over: false };
        if reader.take()? != format.magic {
            return Err(StreamError::Magic);
        }
        let found = reader.take_u32()?;
        if found != format.version {
            return Err(StreamError::Version { found, read: format.version });
        }
        let bytes = reader.take()?;
        reader.check_sum("its head")?;
        let (holding, said) = fields(bytes);
        reader.holding = holding;
        Ok((reader, said))
    }

    /// Whose records they are.
    pub fn holding(&self) -> Holding {
        self.holding
    }

    /// How many records were read.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// How many bytes were read.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The next record; none at the end, once all of the stream was found to be valid.
    ///
    /// # Errors
    /// When it is damaged or cut short, or can't be read.
    pub fn next_record(&mut self) -> Result<Option<Bytes>, StreamError> {
        if self.is_over {
            return Ok(None);
        }
        let length: [u8; 4] = self.take()?;
        let bytes = u32::from_le_bytes(length);
        if bytes == 0 {
            self.end()?;
            return Ok(None);
        }
        if (bytes as usize) < HEADER_BYTES || bytes > LONGEST_RECORD {
            return Err(self.damaged(format!("a record can't have {bytes} bytes")));
        }
        let mut record = vec![0; bytes as usize];
        record[..4].copy_from_slice(&length);
        self.fill(&mut record[4..])?;
        self.check(&record)?;
        self.count += 1;
        Ok(Some(Bytes::from(record)))
    }

    /// Whether these bytes are the record that belongs here.
    fn check(&self, record: &[u8]) -> Result<(), StreamError> {
        let Holding { partition: of, first } = self.holding;
        let expected = TransactionId(first.0.wrapping_add(self.count));
        let (id, partition) = match RecordView::parse(record) {
            Ok((view, _)) => (view.id(), view.req_id().partition),
            Err(error) => return Err(self.damaged(error.to_string())),
        };
        match (id, partition) == (expected, of) {
            true => Ok(()),
            false => {
                Err(self.damaged(format!("record {id} of {partition} is where {expected} belongs")))
            }
        }
    }

    fn end(&mut self) -> Result<(), StreamError> {
        let count = self.take_u64()?;
        if count != self.count {
            let read = self.count;
            return Err(self.damaged(format!("it says {count} records and holds {read}")));
        }
        self.check_sum("all of it")?;
        match self.source.read(&mut [0])? {
            0 => {
                self.is_over = true;
                Ok(())
            }
            _ => Err(self.damaged("it has extra bytes after its end".to_owned())),
        }
    }

    fn check_sum(&mut self, of: &str) -> Result<(), StreamError> {
        let computed = self.checksum;
        let found = self.take_u32()?;
        match found == computed {
            true => Ok(()),
            false => Err(self.damaged(format!("the checksum of {of} is not what was written"))),
        }
    }

    fn take_u32(&mut self) -> Result<u32, StreamError> {
        Ok(u32::from_le_bytes(self.take()?))
    }

    fn take_u64(&mut self) -> Result<u64, StreamError> {
        Ok(u64::from_le_bytes(self.take()?))
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], StreamError> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), StreamError> {
        match self.source.read_exact(bytes) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(self.damaged("it is cut short".to_owned()));
            }
            Err(error) => return Err(error.into()),
        }
        self.checksum = crc32c_append(self.checksum, bytes);
        self.offset += bytes.len() as u64;
        Ok(())
    }

    fn damaged(&self, reason: String) -> StreamError {
        StreamError::Damaged { offset: self.offset, reason }
    }
}
