//! Records the outcomes reported to a client, in a file that survives a kill.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use waltz_client::{PartitionId, TransactionId};

use super::{Name, Told};

/// Lane, turn, partition and id.
const ENTRY_BYTES: usize = 32;
/// Stands for the place of a transaction that failed.
const NOWHERE: u64 = u64::MAX;

/// Writes it down. What was not written when the client was killed is forgotten.
#[derive(Debug)]
pub(super) struct Diary(BufWriter<File>);

impl Diary {
    /// One for this life of a client.
    ///
    /// # Errors
    /// When the file can't be made.
    pub(super) fn create(directory: &Path, client: u32, life: u32) -> io::Result<Self> {
        Ok(Self(BufWriter::new(File::create(directory.join(name(client, life)))?)))
    }

    /// Writes how a transaction ended, if that is known.
    ///
    /// # Errors
    /// When the file can't be written.
    pub(super) fn write(&mut self, Name { lane, turn }: Name, told: &Told) -> io::Result<()> {
        let (partition, id) = match told {
            Told::Committed((partition, id)) => (partition.0.into(), id.0),
            Told::Failed(_) => (NOWHERE, NOWHERE),
            Told::Nothing => return Ok(()),
        };
        self.0.write_all(&[lane, turn, partition, id].map(u64::to_le_bytes).concat())
    }

    /// Hands everything to the system.
    ///
    /// # Errors
    /// When the file can't be written.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// What all lives of all clients wrote down. The last entry of one that was killed may be cut short.
///
/// # Errors
/// When a file can't be read.
pub fn read_all(directory: &Path) -> io::Result<Vec<(Name, Told)>> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"told-")) {
            let bytes = std::fs::read(path)?;
            all.extend(bytes.as_chunks::<ENTRY_BYTES>().0.iter().map(entry_of));
        }
    }
    Ok(all)
}

fn name(client: u32, life: u32) -> String {
    format!("told-{client}-{life}")
}

fn entry_of(entry: &[u8; ENTRY_BYTES]) -> (Name, Told) {
    let mut words = entry.as_chunks().0.iter().copied().map(u64::from_le_bytes);
    let mut next = || words.next().expect("there are four words");
    let name = Name { lane: next(), turn: next() };
    let partition = next();
    let id = next();
    let told = match id {
        NOWHERE => Told::Failed("reported to its client as failed".to_owned()),
        _ => Told::Committed((PartitionId(partition as u32), TransactionId(id))),
    };
    (name, told)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read_up_to_where_it_was_cut_short() {
        let directory = tempfile::tempdir().unwrap();
        let told = |id| {
            let place = (PartitionId(3), TransactionId(id));
            (Name { lane: id << 40, turn: id }, Told::Committed(place))
        };
        let mut diary = Diary::create(directory.path(), 1, 2).unwrap();
        for (name, told) in [told(0), told(1), told(2)] {
            diary.write(name, &told).unwrap();
        }
        diary.flush().unwrap();
        assert_eq!(read_all(directory.path()).unwrap(), [told(0), told(1), told(2)]);
        let file = File::options().write(true).open(directory.path().join(name(1, 2))).unwrap();
        file.set_len(ENTRY_BYTES as u64 * 2 + 7).unwrap();
        assert_eq!(read_all(directory.path()).unwrap(), [told(0), told(1)]);
    }
}
