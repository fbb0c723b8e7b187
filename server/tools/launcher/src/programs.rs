//! Finds the programs of a server.

use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::error::ServerError;

/// A program, and the Debian package that has it.
pub type Program = (&'static str, &'static str);

/// Where Debian keeps programs that are not on everyone's path, and those for Java.
const MORE_DIRECTORIES: [&str; 3] = ["/usr/sbin", "/usr/local/sbin", "/usr/share/java"];

/// Where Debian keeps PostgreSQL, in a directory for each version.
const POSTGRES_DIRECTORY: &str = "/usr/lib/postgresql";

/// Finds a program on this machine. Installs nothing.
///
/// # Errors
/// When it is missing. The error names its Debian package.
pub fn require(program: &'static str, package: &'static str) -> Result<PathBuf, ServerError> {
    find(program).ok_or(ServerError::Missing { program, package })
}

pub fn find(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    postgres_directories(Path::new(POSTGRES_DIRECTORY))
        .into_iter()
        .chain(env::split_paths(&path))
        .chain(MORE_DIRECTORIES.map(PathBuf::from))
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// Newest version first.
fn postgres_directories(root: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(root) else { return Vec::new() };
    let mut versions: Vec<u32> =
        entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect();
    versions.sort_unstable_by(|one, other| other.cmp(one));
    versions.into_iter().map(|version| root.join(version.to_string()).join("bin")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_comes_first() {
        let root = tempfile::tempdir().expect("a directory");
        for version in ["9", "15", "not-a-version"] {
            fs::create_dir(root.path().join(version)).expect("a directory");
        }
        let found = postgres_directories(root.path());
        assert_eq!(found, [root.path().join("15/bin"), root.path().join("9/bin")]);
        assert!(postgres_directories(&root.path().join("none")).is_empty());
    }

    #[test]
    fn programs_are_found_by_name() {
        assert!(find("sh").is_some());
        assert_eq!(find("no-such-program-of-waltz"), None);
    }
}
