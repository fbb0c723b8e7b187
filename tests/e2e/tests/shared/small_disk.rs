//! File systems that a test can fill. Mounting one needs root.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A file system in memory; unmounted when dropped.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    /// `None` where this user may not mount.
    pub(crate) fn mount(path: PathBuf, mebibytes: u64) -> Option<Self> {
        std::fs::create_dir_all(&path).unwrap();
        let options = format!("size={mebibytes}m");
        let arguments = ["-t", "tmpfs", "-o", &options, "waltz-test"];
        run(Command::new("mount").args(arguments).arg(&path)).then(|| Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn resize(&self, mebibytes: u64) {
        let options = format!("remount,size={mebibytes}m");
        assert!(run(Command::new("mount").args(["-o", &options]).arg(self.path())));
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        run(Command::new("umount").arg("--lazy").arg(self.path()));
    }
}

fn run(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}
