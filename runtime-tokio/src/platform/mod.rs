//! The system calls that differ between Linux and other Unix systems, such as macOS.
//!
//! The feature `portable` selects the portable implementation on Linux too, so that it can be tested there.
//!
//! Syncs need nothing here. On macOS, `fsync` leaves data in the drive's cache, and the standard library's
//! [`sync_all`](std::fs::File::sync_all) and [`sync_data`](std::fs::File::sync_data) both use `F_FULLFSYNC` instead.
//! Always sync files and directories with these two, because `rustix::fs::fsync` is the plain call.

#[cfg_attr(all(target_os = "linux", not(feature = "portable")), path = "linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), path = "portable.rs")]
mod system;

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
pub(crate) use system::{is_in_memory, lower_thread_priority, write_uncached};

/// Raises the soft limit on open files as far as the system allows. Returns the limit that is then in force.
pub fn raise_open_files_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.unwrap_or(u64::MAX);
    let wanted = system::max_open_files(maximum.unwrap_or(u64::MAX));
    let raised = Rlimit { current: Some(wanted), maximum };
    if wanted > current && setrlimit(Resource::Nofile, raised).is_ok() { wanted } else { current }
}

/// Closes a TCP connection when sent data stays unacknowledged for `timeout` (`TCP_USER_TIMEOUT`).
///
/// # Errors
/// When the system refuses. Only Linux has this option; other systems keep their own retransmission timeout.
pub fn set_unacknowledged_timeout(socket: impl AsFd, timeout: Duration) -> io::Result<()> {
    Ok(system::set_unacknowledged_timeout(socket.as_fd(), timeout)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_on_open_files_is_raised_and_never_lowered() {
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        let hard = maximum.unwrap_or(u64::MAX);
        let highest = system::max_open_files(hard);
        // Other tests of this process keep enough descriptors with either limit.
        for (before, after) in [(highest - 1, highest), (hard, hard)] {
            // macOS may refuse a soft limit that is as high as its hard limit.
            let limit = Rlimit { current: Some(before), maximum };
            if setrlimit(Resource::Nofile, limit).is_err() && before > highest {
                continue;
            }
            assert_eq!(raise_open_files_limit(), after);
            assert_eq!(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX), after);
        }
    }
}
