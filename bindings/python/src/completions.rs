//! The calls of an event loop. A socket tells the loop that some have ended.

use std::io::{Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::task::{Poll, Wake, Waker};

use pyo3::prelude::*;
use pyo3::types::PyTuple;
use waltz_bridge::Value;

use crate::convert::{python_of, result_of};
use crate::object::Object;

#[pyclass(frozen, module = "waltz._native")]
pub(crate) struct Completions {
    calls: waltz_bridge::Completions,
    heard: UnixStream,
    bell: Waker,
}

struct Bell(UnixStream);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        // A socket that is full is readable already, and one that is closed has no loop.
        let _ = (&self.0).write(&[0]);
    }
}

#[pymethods]
impl Completions {
    #[new]
    fn new() -> PyResult<Self> {
        let (heard, rung) = UnixStream::pair()?;
        heard.set_nonblocking(true)?;
        rung.set_nonblocking(true)?;
        let (calls, bell) = (waltz_bridge::Completions::default(), Arc::new(Bell(rung)).into());
        // From now on the bell is rung.
        calls.take(&bell);
        Ok(Self { calls, heard, bell })
    }

    fn fileno(&self) -> RawFd {
        self.heard.as_raw_fd()
    }

    /// The result of a call that has ended at once; for others, the ellipsis.
    fn add(
        &self,
        number: i64,
        target: &Object,
        name: &str,
        arguments: &Bound<'_, PyTuple>,
    ) -> PyResult<Py<PyAny>> {
        match self.calls.add(number, target.call(name, arguments)?) {
            Poll::Ready(ended) => result_of(arguments.py(), ended),
            Poll::Pending => Ok(arguments.py().Ellipsis()),
        }
    }

    fn cancel(&self, number: i64) {
        self.calls.cancel(number);
    }

    fn take(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        // What is left rings again.
        let _ = (&self.heard).read(&mut [0; 64]);
        python_of(py, Value::List(self.calls.take(&self.bell)))
    }
}
