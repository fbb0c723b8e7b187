//! A file that any number of instances read and append to, in one process or in several.
//!
//! ```text
//! file  = chunk…
//! chunk = length of bytes u32 | CRC32C u32 of length and bytes | bytes          little-endian
//! ```
//!
//! A chunk is read completely or not at all, even if its writer is killed. Nothing is synced, so a power cut may lose
//! the newest chunks.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

const HEAD_BYTES: usize = 8;

/// One instance's way to the file.
#[derive(Debug)]
pub(crate) struct SharedFile {
    file: File,
    /// The end offset of the chunks that this instance has read.
    known: u64,
}

impl SharedFile {
    /// Opens the file, or creates it.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).append(true).create(true).open(path)?;
        Ok(Self { file, known: 0 })
    }

    /// The chunks that this instance does not know yet.
    pub(crate) fn read_new(&mut self) -> io::Result<Vec<Vec<u8>>> {
        let mut bytes = Vec::new();
        self.file.seek(SeekFrom::Start(self.known))?;
        self.file.read_to_end(&mut bytes)?;
        let mut chunks = Vec::new();
        let mut rest = &bytes[..];
        while let Some((chunk, after)) = split_chunk(rest) {
            chunks.push(chunk.to_vec());
            rest = after;
        }
        self.known += (bytes.len() - rest.len()) as u64;
        Ok(chunks)
    }

    /// Takes the exclusive right to append, waiting if necessary. Also returns the unread chunks, so that the caller
    /// can compute its chunk from the whole file.
    pub(crate) fn turn(&mut self) -> io::Result<(Turn<'_>, Vec<Vec<u8>>)> {
        self.file.lock()?;
        let turn = Turn(self);
        let new_chunks = turn.0.read_new()?;
        Ok((turn, new_chunks))
    }
}

/// The right to append, until it is dropped.
#[derive(Debug)]
pub(crate) struct Turn<'a>(&'a mut SharedFile);

impl Turn<'_> {
    /// Appends a chunk.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Self(SharedFile { file, known }) = self;
        // A writer that was killed, or had no space, left the beginning of a chunk.
        file.set_len(*known)?;
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?.to_le_bytes();
        let checksum = checksum(length, bytes).to_le_bytes();
        file.write_all(&[&length, &checksum, bytes].concat())?;
        *known += (HEAD_BYTES + bytes.len()) as u64;
        Ok(())
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        // It fails for files that can't be locked alone, and this one was.
        let _ = self.0.file.unlock();
    }
}

fn split_chunk(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (expected, rest) = rest.split_first_chunk()?;
    let (chunk, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    (checksum(*length, chunk) == u32::from_le_bytes(*expected)).then_some((chunk, rest))
}

fn checksum(length: [u8; 4], bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&length), bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_chunk_is_not_read_and_makes_way_for_the_next() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let mut writer = SharedFile::open(&path).unwrap();
        writer.turn().unwrap().0.append(b"first").unwrap();
        writer.turn().unwrap().0.append(b"second").unwrap();
        let whole = std::fs::read(&path).unwrap();
        let first = HEAD_BYTES + b"first".len();
        for cut in first..whole.len() {
            std::fs::write(&path, &whole[..cut]).unwrap();
            let mut reader = SharedFile::open(&path).unwrap();
            let mut successor = SharedFile::open(&path).unwrap();
            assert_eq!(reader.read_new().unwrap(), [b"first"]);
            let (mut turn, new_chunks) = successor.turn().unwrap();
            assert_eq!(new_chunks, [b"first"]);
            turn.append(b"third").unwrap();
            assert_eq!(reader.read_new().unwrap(), [b"third"]);
            assert!(reader.read_new().unwrap().is_empty());
        }
    }

    #[test]
    fn damage_ends_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        SharedFile::open(&path).unwrap().turn().unwrap().0.append(b"first").unwrap();
        let whole = std::fs::read(&path).unwrap();
        for index in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[index] ^= 1;
            std::fs::write(&path, damaged).unwrap();
            assert!(SharedFile::open(&path).unwrap().read_new().unwrap().is_empty());
        }
        std::fs::write(&path, [0; 100]).unwrap();
        assert!(
            SharedFile::open(&path).unwrap().read_new().unwrap().is_empty(),
            "zeros are no pieces"
        );
    }
}
