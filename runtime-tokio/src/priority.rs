//! Lowers the scheduling priority of background threads.

use crate::platform::lower_thread_priority;

/// Lets the calling thread give way to others for the rest of its life. It gets this niceness at least; 19 is the most.
///
/// Only Linux gives each thread a priority of its own: elsewhere nothing changes.
pub fn lower_priority(niceness: i32) {
    // A thread that may not do so only takes its full share.
    let _ = lower_thread_priority(niceness);
}
