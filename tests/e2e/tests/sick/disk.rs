//! A disk that can hang. It is a loop device whose image lies on a second file system, which the test freezes. The
//! device's next write then blocks, and its reads queue behind that write.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use anyhow::Context;
use rustix::fs::{Advice, fadvise};

use crate::ext4_disk::Ext4Disk;

/// Freezes the file system that is mounted at the working directory until standard input ends. So the disk also thaws
/// if the test is killed.
const FREEZE: &str =
    "trap '' PIPE; mountpoint -q . && fsfreeze -f . && { echo; read -r _; fsfreeze -u .; }";

pub(crate) struct Disk {
    mounted: Ext4Disk,
    backing: Ext4Disk,
}

impl Disk {
    /// Mounts both file systems in `directory`. `None` where this user or this kernel can't.
    pub(crate) fn mount(directory: &Path) -> Option<Self> {
        let backing = Ext4Disk::mount(directory.join("backing"))?;
        let mounted = Ext4Disk::mount_from(backing.path(), directory.join("disk"))?;
        Some(Self { mounted, backing })
    }

    pub(crate) fn data_directory(&self) -> PathBuf {
        self.mounted.path().join("data")
    }

    /// Hangs until the standard input of the returned process is closed.
    pub(crate) fn hang(&self) -> anyhow::Result<Child> {
        let journal = fs::read_dir(self.data_directory().join("journal"))?;
        let files: Vec<_> = journal.flatten().flat_map(|entry| File::open(entry.path())).collect();
        let mut shell = Command::new("sh")
            .args(["-c", FREEZE])
            .current_dir(self.backing.path())
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut output = shell.stdout.take().expect("standard output is piped");
        output.read_exact(&mut [0]).context("could not freeze the disk")?;
        // The page cache would still answer reads. Evicting a file can block until the disk works again.
        for file in files {
            thread::spawn(move || fadvise(file, 0, None, Advice::DontNeed));
        }
        Ok(shell)
    }
}
