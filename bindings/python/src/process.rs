//! Keeps a forked child from using or dropping what it has inherited.
//!
//! A child has none of its parent's threads, so an inherited client never answers, and its locks may be held for
//! ever. The C library reports each fork, including those of servers such as uWSGI that skip Python's fork hooks.
//! Counting them identifies the process without a system call, and unlike a process id the count is never reused
//! by a descendant.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};

use pyo3::prelude::*;

static FORKS: AtomicU32 = AtomicU32::new(0);

/// Starts counting forks.
#[expect(unsafe_code, reason = "only the C library hears of every fork")]
pub(crate) fn count_forks() -> io::Result<()> {
    extern "C" fn in_child() {
        FORKS.fetch_add(1, Ordering::Relaxed);
    }
    // SAFETY: the handler is async-signal-safe, and Python never unloads an extension module.
    match unsafe { libc::pthread_atfork(None, None, Some(in_child)) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

/// How many forks lie between this process and the one that imported the module.
#[pyfunction]
pub(crate) fn forks() -> u32 {
    FORKS.load(Ordering::Relaxed)
}

/// A value that only the process that created it can reach. A child leaks it instead of dropping it.
pub(crate) struct Local<T> {
    /// `None` only while it is dropped.
    value: Option<T>,
    /// `None` for a value without state, which every process may use.
    owner: Option<u32>,
}

impl<T> Local<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Some(value), owner: Some(forks()) }
    }

    pub(crate) fn stateless(value: T) -> Self {
        Self { value: Some(value), owner: None }
    }

    pub(crate) fn is_inherited(&self) -> bool {
        self.owner.is_some_and(|owner| owner != forks())
    }

    pub(crate) fn get(&self) -> PyResult<&T> {
        self.value.as_ref().filter(|_| !self.is_inherited()).ok_or_else(inherited)
    }

    pub(crate) fn get_mut(&mut self) -> PyResult<&mut T> {
        let is_own = !self.is_inherited();
        self.value.as_mut().filter(|_| is_own).ok_or_else(inherited)
    }
}

impl<T> Drop for Local<T> {
    fn drop(&mut self) {
        if self.is_inherited() {
            std::mem::forget(self.value.take());
        }
    }
}

#[cold]
fn inherited() -> PyErr {
    let message = "this object was created before a fork and belongs to the parent process: \
                   connect after the fork";
    error_named("Closed", message)
}

/// Holds a Python object. In a child the object is never finalized, not even when the interpreter exits.
#[pyclass(frozen, module = "waltz._native")]
pub(crate) struct ProcessLocal(Local<Py<PyAny>>);

#[pymethods]
impl ProcessLocal {
    #[new]
    fn new(value: Py<PyAny>) -> Self {
        Self(Local::new(value))
    }

    fn get(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(self.0.get()?.clone_ref(py))
    }
}

/// An exception of a class in `waltz._errors`.
pub(crate) fn error_named(class: &str, message: &str) -> PyErr {
    Python::attach(|py| {
        let error = py.import("waltz._errors").and_then(|all| all.call_method1(class, (message,)));
        error.map_or_else(|failure| failure, PyErr::from_value)
    })
}
