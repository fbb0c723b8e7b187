//! The directory of a local archive, held open while an object is written.
//!
//! Its path may resolve to another directory at any time, for example after an unmount. All operations on one
//! [`Directory`] use the same file descriptor, so a writer writes to the archive whose id it has checked.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Mode, OFlags, linkat, mkdirat, openat, renameat, unlinkat};
use rustix::io::Errno;

/// What becomes of a file that has the name already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfExists {
    Replaced,
    Stays,
}

/// A directory, wherever it is moved.
#[derive(Debug)]
pub(crate) struct Directory(File);

impl Directory {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self::open_in(CWD, path)?)
    }

    fn open_in(parent: impl AsFd, path: &Path) -> Result<Self, Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self(openat(parent, path, flags, Mode::empty())?.into()))
    }

    /// The first bytes of a file; none if it is not there.
    pub(crate) fn read(&self, name: &str, most: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        match openat(&self.0, name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()) {
            Err(Errno::NOENT) => 0,
            file => File::from(file?).take(most).read_to_end(&mut bytes)?,
        };
        Ok(bytes)
    }

    /// Writes a file below it, whole or not at all, and syncs it. Folders on the way are made.
    pub(crate) fn write(&self, path: &str, bytes: &[u8], former: IfExists) -> io::Result<()> {
        if let Some((folder, rest)) = path.split_once('/') {
            return self.folder(folder)?.write(rest, bytes, former);
        }
        let (mut file, draft) = self.draft(path)?;
        let written = file.write_all(bytes).and_then(|()| file.sync_all());
        let named = written.and_then(|()| Ok(self.name(&draft, path, former)?));
        if named.is_err() {
            // No listing shows a draft that stays.
            let _ = unlinkat(&self.0, &draft, AtFlags::empty());
        }
        named.and_then(|()| self.0.sync_all())
    }

    fn folder(&self, name: &str) -> io::Result<Self> {
        match mkdirat(&self.0, name, Mode::from_raw_mode(0o777)) {
            // Its maker may have died before it synced this one.
            Ok(()) | Err(Errno::EXIST) => self.0.sync_all()?,
            Err(error) => return Err(error.into()),
        }
        Ok(Self::open_in(&self.0, name.as_ref())?)
    }

    /// A new file. `object_store` lists none whose name ends in `#` and a number.
    fn draft(&self, name: &str) -> io::Result<(File, String)> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut number = 1;
        loop {
            let draft = format!("{name}#{number}");
            match openat(&self.0, &draft, flags, Mode::from_raw_mode(0o666)) {
                Err(Errno::EXIST) => number += 1,
                file => return Ok((file?.into(), draft)),
            }
        }
    }

    fn name(&self, draft: &str, name: &str, former: IfExists) -> Result<(), Errno> {
        let link = || linkat(&self.0, draft, &self.0, name, AtFlags::empty());
        // Some file systems have no links. There the last writer wins.
        match former == IfExists::Stays && matches!(link(), Ok(()) | Err(Errno::EXIST)) {
            true => unlinkat(&self.0, draft, AtFlags::empty()),
            false => renameat(&self.0, draft, &self.0, name),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_goes_to_the_directory_that_was_opened() {
        let site = tempfile::tempdir().unwrap();
        let [mount, disk] = ["mount", "disk"].map(|name| site.path().join(name));
        fs::create_dir(&mount).unwrap();
        let directory = Directory::open(&mount).unwrap();
        fs::rename(&mount, &disk).unwrap();
        directory.write("one/two/file", b"text", IfExists::Replaced).unwrap();
        assert_eq!(fs::read(disk.join("one/two/file")).unwrap(), b"text");
        assert!(!mount.exists());
    }

    #[test]
    fn a_former_file_stays_or_is_replaced_and_no_draft_is_left() {
        let site = tempfile::tempdir().unwrap();
        fs::write(site.path().join("file#1"), "of a writer that died").unwrap();
        fs::create_dir(site.path().join("folder")).unwrap();
        let directory = Directory::open(site.path()).unwrap();
        assert_eq!(directory.read("file", 9).unwrap(), b"");
        for (text, former, expected) in [
            ("one", IfExists::Stays, "one"),
            ("two", IfExists::Stays, "one"),
            ("three", IfExists::Replaced, "thre"),
        ] {
            directory.write("file", text.as_bytes(), former).unwrap();
            assert_eq!(directory.read("file", 4).unwrap(), expected.as_bytes());
        }
        assert!(directory.write("folder", b"text", IfExists::Replaced).is_err());
        assert_eq!(fs::read_dir(site.path()).unwrap().count(), 3);
    }
}
