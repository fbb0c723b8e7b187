//! Lowers the scheduling priority of background threads.

use rustix::process::{getpriority_process, setpriority_process};

/// Lets the calling thread give way to others for the rest of its life. It gets this niceness at least; 19 is the most.
///
/// Only Linux gives each thread a priority of its own: elsewhere nothing changes.
pub fn lower_priority(niceness: i32) {
    if cfg!(target_os = "linux") {
        let lower = |now: i32| setpriority_process(None, now.max(niceness));
        // A thread that may not do so only takes its full share.
        let _ = getpriority_process(None).and_then(lower);
    }
}
