//! The Python wrapper of a bridge object: calls a method by name and waits for the result.

use std::time::Duration;

use pyo3::prelude::*;
use pyo3::types::PyTuple;
use waltz_bridge::Call;

use crate::process::Local;
use crate::values::convert::values_of;
use crate::values::waiting::{wait, wait_checking_signals};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[pyclass(frozen, module = "waltz._native")]
pub(crate) struct Object(pub(crate) Local<waltz_bridge::Object>);

impl Object {
    pub(crate) fn call(&self, name: &str, arguments: &Bound<'_, PyTuple>) -> PyResult<Call> {
        let arguments = values_of(arguments, 0)?.into();
        let call = self.0.get()?.clone().call(name, arguments);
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

    /// As `ask`, for a background thread: it does not take the GIL to check for signals. uWSGI forks without the
    /// GIL, and its worker would hang if an idle thread of the master held it at that moment.
    #[pyo3(signature = (name, *arguments))]
    fn ask_in_background(&self, name: &str, arguments: &Bound<'_, PyTuple>) -> PyResult<Py<PyAny>> {
        wait_checking_signals(arguments.py(), self.call(name, arguments)?, None, DAY)
    }

    /// Whether it was created by a parent of this process.
    #[getter]
    fn inherited(&self) -> bool {
        self.0.is_inherited()
    }

    /// Raises `Closed` if it is inherited.
    fn check_process(&self) -> PyResult<()> {
        self.0.get().map(drop)
    }
}
