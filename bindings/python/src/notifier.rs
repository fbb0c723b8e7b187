//! A socket through which any thread wakes an event loop.

use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::task::Wake;

/// Waking it makes its socket readable.
pub(crate) struct Notifier {
    reader: UnixStream,
    writer: UnixStream,
}

impl Notifier {
    pub(crate) fn new() -> io::Result<Arc<Self>> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Arc::new(Self { reader, writer }))
    }

    pub(crate) fn fileno(&self) -> RawFd {
        self.reader.as_raw_fd()
    }

    /// Consumes notifications. If any are left, the socket stays readable.
    pub(crate) fn clear(&self) {
        let _ = (&self.reader).read(&mut [0; 64]);
    }
}

impl Wake for Notifier {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // A socket that is full is readable already.
        let _ = (&self.writer).write(&[0]);
    }
}
