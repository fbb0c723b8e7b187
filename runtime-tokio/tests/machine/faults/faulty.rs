//! A directory of real files on which an operation fails as it would on a real operating system.

use std::io;
use std::sync::Mutex;

use rustix::io::Errno;
use waltz_runtime_tokio::FileDisk;
use waltz_test_disks::{InterceptedDisk, Interceptor, Operation};

/// A directory. Clones share the fault.
pub(crate) type FaultyDisk = InterceptedDisk<FileDisk, CurrentFault>;

/// The next failures.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fault {
    pub(crate) operation: Operation,
    /// How many operations of the kind succeed before; all later ones fail.
    pub(crate) after: u32,
    pub(crate) error: Errno,
}

#[derive(Debug, Default)]
pub(crate) struct CurrentFault(Mutex<Option<Fault>>);

impl CurrentFault {
    /// Replaces the fault. With `None`, the disk works again.
    pub(crate) fn set(&self, fault: Option<Fault>) {
        *self.0.lock().expect("no test panics while it holds the fault") = fault;
    }
}

impl Interceptor<FileDisk> for CurrentFault {
    fn before(&self, operation: Operation) -> io::Result<()> {
        let mut fault = self.0.lock().expect("no test panics while it holds the fault");
        let Some(fault) = fault.as_mut().filter(|fault| fault.operation == operation) else {
            return Ok(());
        };
        match fault.after.checked_sub(1) {
            Some(left) => fault.after = left,
            None => return Err(fault.error.into()),
        }
        Ok(())
    }
}
