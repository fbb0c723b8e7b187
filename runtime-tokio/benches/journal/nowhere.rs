//! A `Disk` that discards all writes, to measure the journal's own overhead.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use waltz_runtime::disk::{Disk, ReadDisk};

/// The files' names and lengths. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Nowhere(Arc<Mutex<BTreeMap<String, u64>>>);

impl Nowhere {
    fn with<T>(&self, work: impl FnOnce(&mut BTreeMap<String, u64>) -> T) -> T {
        work(&mut self.0.lock().expect("nobody panics while holding it"))
    }
}

impl ReadDisk for Nowhere {
    type File = ();

    fn list(&mut self) -> io::Result<Vec<String>> {
        Ok(self.with(|files| files.keys().cloned().collect()))
    }

    fn open(&mut self, name: &str) -> io::Result<((), u64)> {
        let length = self.with(|files| files.get(name).copied());
        length.map(|length| ((), length)).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn read_at(&mut self, (): &(), _: u64, _: usize) -> io::Result<Bytes> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Disk for Nowhere {
    fn create_zeroed(&mut self, name: &str, length: u64) -> io::Result<()> {
        self.with(|files| files.insert(name.to_owned(), length));
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.with(|files| files.remove(from).map(|length| files.insert(to.to_owned(), length)));
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.with(|files| files.remove(name));
        Ok(())
    }

    fn write_at(&mut self, (): &(), _: u64, _: &[Bytes]) -> io::Result<()> {
        Ok(())
    }

    fn sync(&mut self, (): &()) -> io::Result<()> {
        Ok(())
    }
}
