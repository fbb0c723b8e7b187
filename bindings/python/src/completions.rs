//! The completion queue of an asyncio client. A socket wakes the event loop when calls have completed.

use std::os::fd::RawFd;
use std::sync::Arc;
use std::task::{Poll, Waker};

use pyo3::prelude::*;
use pyo3::types::PyTuple;
use waltz_bridge::Value;

use crate::notifier::Notifier;
use crate::process::Local;
use crate::values::convert::{python_of, result_of};
use crate::values::object::Object;

#[pyclass(frozen, module = "waltz._native")]
pub(crate) struct Completions(Local<State>);

struct State {
    calls: waltz_bridge::Completions,
    notifier: Arc<Notifier>,
    waker: Waker,
}

#[pymethods]
impl Completions {
    #[new]
    fn new() -> PyResult<Self> {
        let calls = waltz_bridge::Completions::default();
        let notifier = Notifier::new()?;
        let waker = notifier.clone().into();
        // This registers the waker.
        calls.take(&waker);
        Ok(Self(Local::new(State { calls, notifier, waker })))
    }

    fn fileno(&self) -> PyResult<RawFd> {
        Ok(self.0.get()?.notifier.fileno())
    }

    /// The result of a call that has ended at once; for others, the ellipsis.
    fn add(
        &self,
        number: i64,
        target: &Object,
        name: &str,
        arguments: &Bound<'_, PyTuple>,
    ) -> PyResult<Py<PyAny>> {
        match self.0.get()?.calls.add(number, target.call(name, arguments)?) {
            Poll::Ready(ended) => result_of(arguments.py(), ended),
            Poll::Pending => Ok(arguments.py().Ellipsis()),
        }
    }

    fn cancel(&self, number: i64) -> PyResult<()> {
        self.0.get()?.calls.cancel(number);
        Ok(())
    }

    fn take(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let State { calls, notifier, waker } = self.0.get()?;
        notifier.clear();
        python_of(py, Value::List(calls.take(waker)))
    }
}
