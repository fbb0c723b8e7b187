//! Identifies the code of a Rust program, for snapshots that serve only the code that wrote them.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::sync::LazyLock;

use waltz_protocol::codec::crc::crc32c;

/// The running program on Linux, even if its file has been replaced since it started.
const EXECUTABLE: &str = "/proc/self/exe";
const BLOCK_BYTES: u64 = 64 << 10;

/// Returns bytes that differ between programs. If the function at `address` is not known to be part of the executable,
/// they differ between processes.
pub(super) fn identity(address: usize) -> &'static [u8] {
    static CHECKSUMS: LazyLock<io::Result<Vec<u8>>> = LazyLock::new(checksums);
    static RANDOM: LazyLock<Vec<u8>> = LazyLock::new(|| {
        [0, 1].map(|half| RandomState::new().hash_one(half).to_le_bytes()).concat()
    });
    match is_in_executable(address).unwrap_or(false).then(|| &*CHECKSUMS) {
        Some(Ok(checksums)) => checksums,
        _ => &RANDOM,
    }
}

/// The checksum of each block. A cryptographic hash would take seconds for an unoptimized program.
fn checksums() -> io::Result<Vec<u8>> {
    let file = File::open(EXECUTABLE)?;
    let (mut checksums, mut block) = (Vec::new(), Vec::new());
    while (&file).take(BLOCK_BYTES).read_to_end(&mut block)? > 0 {
        checksums.extend(crc32c(&block).to_le_bytes());
        block.clear();
    }
    Ok(checksums)
}

fn is_in_executable(address: usize) -> Option<bool> {
    let executable = fs::read_link(EXECUTABLE).ok()?;
    let has_address = |line: &&str| {
        let mut bounds = line.split(['-', ' ']).map(|it| usize::from_str_radix(it, 16));
        matches!((bounds.next(), bounds.next()), (Some(Ok(start)), Some(Ok(end))) if (start..end).contains(&address))
    };
    let mappings = fs::read_to_string("/proc/self/maps").ok()?;
    Some(mappings.lines().find(has_address)?.ends_with(executable.to_str()?))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_code_in_the_executable_is_identified_by_it() {
        let own = identity(checksums as fn() -> _ as usize);
        assert_eq!(own, checksums().unwrap());
        let on_the_heap = Box::new(0);
        assert_ne!(identity(&raw const *on_the_heap as usize), own);
    }
}
