//! Retries opening a file while no file descriptor is available (`EMFILE`, `ENFILE`), instead of failing the disk.

use std::time::Duration;
use std::{io, thread};

use rustix::io::Errno;

/// How soon it is tried again.
const PAUSE: Duration = Duration::from_millis(50);

/// Opens something, however long no file descriptor is left. That says nothing of the disk, and ends
/// when a connection or another process does.
pub(super) fn with_descriptor<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match open() {
            Err(error) if is_shortage(&error) => {
                tracing::warn!(
                    "the journal waits for a file descriptor: {error}; raise the limit of the \
                     process (ulimit -n) or of the system (fs.file-max)"
                );
                thread::sleep(PAUSE);
            }
            opened => return opened,
        }
    }
}

/// Whether the process, or the system, has as many open files as it may have.
fn is_shortage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_is_waited_for_and_nothing_else() {
        let mut shortages = vec![Errno::NFILE, Errno::MFILE];
        let opened = with_descriptor(|| shortages.pop().map_or(Ok(7), |errno| Err(errno.into())));
        assert_eq!(opened.unwrap(), 7);
        let failed = with_descriptor(|| io::Result::<()>::Err(Errno::IO.into()));
        assert_eq!(Errno::from_io_error(&failed.unwrap_err()), Some(Errno::IO));
    }
}
