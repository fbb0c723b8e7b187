//! Creates, renames and removes the files of one directory, and tracks which of these changes are not durable yet.
//!
//! Syncing a file does not make its directory entry durable. Until the directory is synced, a power loss may undo a
//! creation, removal or rename. Code that relies on a file name asserts that the name has no unsynced change.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use waltz_core::index::TableFile;

use super::descriptor::with_descriptor;

/// A directory whose every change goes through here.
#[derive(Debug)]
pub(super) struct Entries {
    path: PathBuf,
    /// Open, to make its entries durable.
    handle: File,
    changes: Mutex<Changes>,
}

/// What a loss of power may undo.
#[derive(Debug, Default)]
struct Changes {
    count: u64,
    /// Names, and which change was the last one of each.
    unsettled: BTreeMap<String, u64>,
}

impl Entries {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let handle = File::open(path)?;
        Ok(Self { path: path.to_owned(), handle, changes: Mutex::default() })
    }

    /// Where the directory is.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Where the file of this name is, or would be.
    pub(super) fn at(&self, name: &str) -> PathBuf {
        assert!(!name.contains('/'), "{name:?} names a file of this directory");
        self.path.join(name)
    }

    /// Creates a file; an existing one is emptied.
    pub(super) fn create(&self, name: &str) -> io::Result<File> {
        let mut options = File::options();
        let options = options.create(true).truncate(true).read(true).write(true);
        let path = self.at(name);
        let file = with_descriptor(|| options.open(&path))?;
        self.changed(&[name]);
        Ok(file)
    }

    /// Renames a file; one that has the name already is replaced.
    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.at(from), self.at(to))?;
        self.changed(&[from, to]);
        Ok(())
    }

    /// Removes a file.
    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.at(name))?;
        self.changed(&[name]);
        Ok(())
    }

    /// Makes every change durable that was made before.
    pub(super) fn settle(&self) -> io::Result<()> {
        let before = self.changes().count;
        self.handle.sync_all()?;
        // Other threads may have changed something meanwhile.
        self.changes().unsettled.retain(|_, change| *change > before);
        Ok(())
    }

    /// Asserts that no loss of power changes what has this name.
    pub(super) fn assert_settled(&self, name: &str) {
        // Nothing relies on a file of the index: it can be rebuilt, and may be removed while another thread opens it.
        let is_settled =
            !self.changes().unsettled.contains_key(name) || TableFile::parse(name).is_some();
        assert!(
            is_settled,
            "{name} is relied on, and its directory was not synced since it changed"
        );
    }

    /// Noted after the change: a sync that began before it counts for nothing.
    fn changed(&self, names: &[&str]) {
        let mut changes = self.changes();
        changes.count += 1;
        let count = changes.count;
        changes.unsettled.extend(names.iter().map(|name| ((*name).to_owned(), count)));
    }

    fn changes(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Creates a directory and those above it, each durable in the one above. A process that was killed
/// may have created some and not synced them, so those that are there already are synced, too, as
/// far as this process may.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) => Path::new("."),
        None => return Ok(()),
    };
    if path.is_dir() {
        if parent != Path::new(".") {
            create_directory(parent)?;
        }
        // Whoever may not read the directory above did not create this one in it.
        let _ = sync_directory(parent);
        return Ok(());
    }
    create_directory(parent)?;
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        outcome => outcome?,
    }
    sync_directory(parent)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries() -> (tempfile::TempDir, Entries) {
        let directory = tempfile::tempdir().unwrap();
        let entries = Entries::open(directory.path()).unwrap();
        (directory, entries)
    }

    #[test]
    fn names_are_settled_by_a_sync_after_their_last_change() {
        let (_directory, entries) = entries();
        entries.create("a").unwrap();
        entries.settle().unwrap();
        entries.assert_settled("a");
        entries.rename("a", "b").unwrap();
        entries.settle().unwrap();
        entries.remove("b").unwrap();
        entries.assert_settled("a");
        entries.settle().unwrap();
        entries.assert_settled("b");
    }

    #[test]
    fn each_kind_of_change_has_to_be_settled() {
        let changes: [fn(&Entries) -> io::Result<()>; 3] = [
            |entries| entries.create("new").map(drop),
            |entries| entries.rename("old", "new"),
            |entries| entries.remove("new"),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let (_directory, entries) = entries();
            entries.create("old").unwrap();
            entries.create("new").unwrap();
            entries.settle().unwrap();
            change(&entries).unwrap();
            let relied = std::panic::AssertUnwindSafe(|| entries.assert_settled("new"));
            assert!(std::panic::catch_unwind(relied).is_err(), "change {number}");
        }
    }

    #[test]
    fn directories_are_created_where_some_are_there() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("one/two");
        fs::create_dir(directory.path().join("one")).unwrap();
        create_directory(&path).unwrap();
        create_directory(&path).unwrap();
        assert!(path.is_dir());
    }
}
