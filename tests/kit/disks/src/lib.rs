//! Disks for the tests and benchmarks of the journal.
//!
//! - [`MemoryDisk`] keeps files in memory. It can fill up, stop at any operation, and lose power.
//! - [`InterceptedDisk`] wraps another disk, usually real files, and calls a test's [`Interceptor`] before each operation.

mod intercepted;
mod memory;

pub use intercepted::{InterceptedDisk, Interceptor, Operation};
pub use memory::{Contents, MemoryDisk, MemoryFile};
// The unit tests of `waltz-runtime` also compile `memory.rs`, so that file names the traits as `crate::disk`.
use waltz_runtime::disk;
