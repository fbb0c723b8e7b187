//! Objects of the bridge, and calls for which a thread waits.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use pyo3::exceptions::PyTimeoutError;
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use waltz_bridge::{Call, Ended, Fault, Value};

use crate::convert::{result_of, values_of};

/// How often a thread that waits looks for signals, such as Ctrl-C.
const LOOK_UP: Duration = Duration::from_millis(100);

#[pyclass(frozen, module = "waltz._native")]
pub(crate) struct Object(pub(crate) waltz_bridge::Object);

impl Object {
    pub(crate) fn call(&self, name: &str, arguments: &Bound<'_, PyTuple>) -> PyResult<Call> {
        let call = self.0.clone().call(name, values_of(arguments, 0)?.into());
        Ok(call.unwrap_or_else(|fault| Call::ended(Err(fault))))
    }
}

#[pymethods]
impl Object {
    #[pyo3(signature = (name, *arguments))]
    fn ask(&self, name: &str, arguments: &Bound<'_, PyTuple>) -> PyResult<Py<PyAny>> {
        wait(arguments.py(), self.call(name, arguments)?, None)
    }

    #[pyo3(signature = (seconds, name, *arguments))]
    fn ask_within(
        &self,
        seconds: Option<f64>,
        name: &str,
        arguments: &Bound<'_, PyTuple>,
    ) -> PyResult<Py<PyAny>> {
        wait(arguments.py(), self.call(name, arguments)?, seconds)
    }

    #[pyo3(signature = (*arguments))]
    fn append_nowait(&self, arguments: &Bound<'_, PyTuple>) -> PyResult<Pending> {
        let call = Mutex::new(self.call("append", arguments)?);
        Ok(Pending { call, id: OnceLock::new() })
    }
}

/// Waits for a call. An exception withdraws it.
pub(crate) fn wait(py: Python<'_>, mut call: Call, seconds: Option<f64>) -> PyResult<Py<PyAny>> {
    let ended = match call.poll(Waker::noop()) {
        Poll::Ready(ended) => ended,
        Poll::Pending => until_ready(py, seconds, |slice| call.wait(slice))?,
    };
    result_of(py, ended)
}

/// Waits in slices, without the interpreter's lock.
fn until_ready<T: Send>(
    py: Python<'_>,
    seconds: Option<f64>,
    mut wait: impl FnMut(Duration) -> Poll<T> + Send,
) -> PyResult<T> {
    let patience = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds.max(0.0)).ok());
    let began = Instant::now();
    loop {
        let left = patience.map_or(LOOK_UP, |patience| patience.saturating_sub(began.elapsed()));
        if let Poll::Ready(ready) = py.detach(|| wait(left.min(LOOK_UP))) {
            return Ok(ready);
        }
        if let (Some(patience), Duration::ZERO) = (patience, left) {
            return Err(PyTimeoutError::new_err(format!("nothing came within {patience:?}")));
        }
        py.check_signals()?;
    }
}

/// An append that is under way. It goes on if nobody waits for it.
#[pyclass(frozen, module = "waltz")]
pub(crate) struct Pending {
    call: Mutex<Call>,
    id: OnceLock<Result<i64, Fault>>,
}

impl Pending {
    fn poll(&self, mut call: MutexGuard<'_, Call>, patience: Duration) -> Poll<()> {
        if self.id.get().is_none() {
            let ended: Ended = std::task::ready!(call.wait(patience));
            self.id.get_or_init(|| match ended? {
                Value::Number(id) => Ok(id),
                _ => unreachable!("an append ends with an id"),
            });
        }
        Poll::Ready(())
    }
}

#[pymethods]
impl Pending {
    /// Waits for the id of the transaction. After a `TimeoutError` the append is still under way.
    #[pyo3(signature = (timeout = None))]
    fn result(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        if !self.done() {
            until_ready(py, timeout, |slice| {
                self.poll(self.call.lock().unwrap_or_else(PoisonError::into_inner), slice)
            })?;
        }
        result_of(py, self.id.wait().clone().map(Value::Number))
    }

    /// Whether it has ended.
    fn done(&self) -> bool {
        // A thread that has the call waits for it.
        let polled = self.call.try_lock().map(|call| self.poll(call, Duration::ZERO));
        polled.map_or(self.id.get().is_some(), |polled| polled.is_ready())
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.call.get_mut().unwrap_or_else(PoisonError::into_inner).detach();
    }
}
