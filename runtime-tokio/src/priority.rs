//! Priorities of threads.

use rustix::process::{getpriority_process, setpriority_process};

/// Lets the calling thread give way to others for the rest of its life. Its niceness rises by so much, up to 19.
///
/// Only Linux gives each thread a priority of its own: elsewhere nothing changes.
pub fn lower_priority(steps: i32) {
    if cfg!(target_os = "linux") {
        // A thread that may not do so only takes its full share.
        let _ = getpriority_process(None).and_then(|now| setpriority_process(None, now + steps));
    }
}
