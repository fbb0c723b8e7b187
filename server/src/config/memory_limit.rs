//! Finds out how much memory this process may use: the lowest limit of its cgroup and of the groups above it, or the
//! machine's memory if that is less.

use std::fmt;
use std::fs::read_to_string;
use std::path::{Component, Path, PathBuf};

/// The memory that a process may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemoryLimit {
    pub bytes: u64,
    /// The file that states it.
    pub source: PathBuf,
}

impl MemoryLimit {
    /// The limit of this process, if the system tells one.
    pub fn of_this_process() -> Option<Self> {
        Self::under(Path::new("/"))
    }

    /// The same, with `/proc` and the cgroup mounts below `root`.
    fn under(root: &Path) -> Option<Self> {
        let read = |path: &str| read_to_string(root.join(path)).unwrap_or_default();
        let groups = read("proc/self/cgroup");
        let mounts = read("proc/self/mountinfo");
        let files = mounts.lines().filter_map(|mount| limit_files(root, mount, &groups)).flatten();
        // Version 2 writes "max" where there is no limit. Version 1 writes a number above any machine's memory.
        let of_groups = files.filter_map(|source| {
            Some(Self { bytes: read_to_string(&source).ok()?.trim().parse().ok()?, source })
        });
        let of_machine =
            waltz_admin::node::process::parse_memory(&read("proc/meminfo"), "MemTotal:")
                .map(|bytes| Self { bytes, source: root.join("proc/meminfo") });
        of_machine.into_iter().chain(of_groups).min_by_key(|limit| limit.bytes)
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}M ({})", self.bytes >> 20, self.source.display())
    }
}

/// The files that may limit the process, if this line of `mountinfo` mounts its memory cgroup. `groups` is the text of
/// `/proc/self/cgroup`.
fn limit_files(root: &Path, mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let (place, file_system) = mount.split_once(" - ")?;
    let (is_version_2, names) = match file_system.split(' ').collect::<Vec<_>>()[..] {
        // Above `memory.high` the kernel throttles the process until it is of no use.
        ["cgroup2", ..] => (true, &["memory.max", "memory.high"][..]),
        ["cgroup", _, options] if has_memory(options) => (false, &["memory.limit_in_bytes"][..]),
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let is_wanted = if is_version_2 { controllers.is_empty() } else { has_memory(controllers) };
        is_wanted.then_some(Path::new(group))
    })?;
    // A container often has only its own group mounted, not the whole hierarchy.
    let mut fields = place.split(' ').skip(3).map(unescape);
    let mounted_group = fields.next()?;
    let mount_point = fields.next()?;
    let below = group.strip_prefix(mounted_group).ok()?;
    if below.components().any(|part| part == Component::ParentDir) {
        return None;
    }
    let mount_point = root.join(mount_point.trim_start_matches('/'));
    let directories = below.ancestors().map(|group| mount_point.join(group));
    Some(directories.flat_map(|group| names.iter().map(move |name| group.join(name))).collect())
}

/// `mountinfo` writes these characters of a path in octal. systemd puts backslashes into the names of groups.
fn unescape(field: &str) -> String {
    field.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("proc/meminfo", "MemTotal:  8388608 kB\nMemFree: 1 kB\n");
    const VERSION_2: (&str, &str) =
        ("proc/self/mountinfo", "30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n");

    /// The limit in MiB and its source, on a system with these files.
    fn limit(files: &[(&str, &str)]) -> Option<(u64, String)> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let MemoryLimit { bytes, source } = MemoryLimit::under(root.path())?;
        Some((bytes >> 20, source.strip_prefix(root.path()).unwrap().display().to_string()))
    }

    #[test]
    fn the_lowest_limit_of_nested_groups_counts() {
        let mut files = vec![
            MACHINE,
            VERSION_2,
            ("proc/self/cgroup", "0::/pods/a/node\n"),
            ("sys/fs/cgroup/pods/a/node/memory.max", "max\n"),
            ("sys/fs/cgroup/pods/a/memory.max", "536870912\n"),
            ("sys/fs/cgroup/pods/memory.max", "1073741824\n"),
            ("sys/fs/cgroup/pods/b/memory.max", "1048576\n"),
        ];
        assert_eq!(limit(&files), Some((512, "sys/fs/cgroup/pods/a/memory.max".into())));
        files.push(("sys/fs/cgroup/pods/a/node/memory.high", "268435456\n"));
        assert_eq!(limit(&files), Some((256, "sys/fs/cgroup/pods/a/node/memory.high".into())));
    }

    #[test]
    fn a_container_sees_its_own_group_at_the_mount_point() {
        let file = "sys/fs/cgroup/memory.max";
        let files = [MACHINE, VERSION_2, ("proc/self/cgroup", "0::/\n"), (file, "268435456\n")];
        assert_eq!(limit(&files), Some((256, file.into())));

        let mounts = "33 32 0:30 /a\\134x2db /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
            36 32 0:33 /a\\134x2db /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
            42 32 0:39 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        let file = "sys/fs/cgroup/memory/memory.limit_in_bytes";
        let groups = ("proc/self/cgroup", "4:memory:/a\\x2db\n1:cpu:/other\n0::/\n");
        let files = [MACHINE, ("proc/self/mountinfo", mounts), groups, (file, "134217728\n")];
        assert_eq!(limit(&files), Some((128, file.into())));
    }

    #[test]
    fn without_a_lower_limit_the_memory_of_the_machine_counts() {
        let machine = Some((8192, "proc/meminfo".to_owned()));
        for text in ["max\n", "9223372036854771712\n", "", "-1"] {
            let group = [("proc/self/cgroup", "0::/\n"), ("sys/fs/cgroup/memory.max", text)];
            assert_eq!(limit(&[MACHINE, VERSION_2, group[0], group[1]]), machine, "{text}");
        }
        let outside = [("proc/self/cgroup", "0::/../b\n"), ("sys/fs/cgroup/memory.max", "1")];
        assert_eq!(limit(&[MACHINE, VERSION_2, outside[0], outside[1]]), machine);
        assert_eq!(limit(&[]), None);
    }
}
