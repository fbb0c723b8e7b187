//! An ext4 file system on a loop device, whose power a test can cut. Mounting one needs root.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::NamedTempFile;

/// Written just before each cut and never synced, so a cut that works loses it.
const CONTROL: &str = "unsynced";
/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`. Perl makes the call, which in Rust would be `unsafe`.
const SHUT_DOWN: &str = r#"open(my $root, "<", shift) or die $!; ioctl($root, 0x8004587D, my $flags = pack("L", 2)) or die $!"#;

/// Unmounted when dropped.
pub(crate) struct Ext4Disk {
    path: PathBuf,
    image: NamedTempFile,
}

impl Ext4Disk {
    /// Mounts a new file system at `path`. `None` where this user or this kernel can't.
    pub(crate) fn mount(path: PathBuf) -> Option<Self> {
        Self::mount_from(&std::env::temp_dir(), path)
    }

    /// Like [`Self::mount`], with the device's image in `folder`.
    pub(crate) fn mount_from(folder: &Path, path: PathBuf) -> Option<Self> {
        fs::create_dir_all(&path).unwrap();
        let image = NamedTempFile::new_in(folder).unwrap();
        image.as_file().set_len(2 << 30).unwrap();
        let disk = Self { path, image };
        let is_mounted = run(Command::new("mkfs.ext4").arg("-qF").arg(disk.image.path()))
            .and_then(|_| disk.attach());
        is_mounted.is_ok().then_some(disk)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Makes all files durable.
    pub(crate) fn sync(&self) {
        rustix::fs::syncfs(File::open(&self.path).unwrap()).unwrap();
    }

    /// Discards everything that is not durable. All I/O fails from now on.
    pub(crate) fn cut_power(&self) {
        fs::write(self.path.join(CONTROL), "lost").unwrap();
        run(Command::new("perl").args(["-e", SHUT_DOWN]).arg(&self.path)).unwrap();
    }

    /// Mounts the file system again after a cut. The processes that used it must have ended.
    pub(crate) fn restore_power(&self) {
        run(Command::new("umount").arg(&self.path)).unwrap();
        self.attach().unwrap();
        // Another file's sync may have saved the control file's name, but not its data.
        let control = self.path.join(CONTROL);
        assert_eq!(fs::read(&control).unwrap_or_default(), b"", "the cut has lost nothing");
        let _ = fs::remove_file(control);
    }

    /// With these options, ext4 makes nothing durable that the program has not synced.
    fn attach(&self) -> Result<(), String> {
        let options = "commit=3600,noauto_da_alloc,data=writeback";
        // Another test's mount namespace may still have the file system that was shut down, and `mount -o loop` would
        // reuse its device.
        let device =
            run(Command::new("losetup").args(["--find", "--show"]).arg(self.image.path()))?;
        let mounted = run(Command::new("mount").args(["-o", options, &device]).arg(&self.path));
        // The device stays until its last mount ends.
        run(Command::new("losetup").args(["--detach", &device]))?;
        mounted.map(drop)
    }
}

impl Drop for Ext4Disk {
    fn drop(&mut self) {
        let _ = run(Command::new("umount").arg("--lazy").arg(&self.path));
    }
}

/// Returns the command's output.
fn run(command: &mut Command) -> Result<String, String> {
    match command.output() {
        Ok(output) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        }
        failure => Err(format!("{command:?}: {failure:?}")),
    }
}
