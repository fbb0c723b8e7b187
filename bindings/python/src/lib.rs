//! The extension module `waltz._native`, which exposes the bridge to Python. Its type stubs are in `waltz/_native.pyi`.

mod appends;
mod completions;
mod notifier;
mod process;
mod values;

use std::sync::{Mutex, MutexGuard, PoisonError};

use pyo3::prelude::*;

use crate::process::Local;
use crate::values::{object, transaction, waiting};

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    process::count_forks()?;
    module.add_class::<appends::Appends>()?;
    module.add_class::<appends::Pending>()?;
    module.add_class::<completions::Completions>()?;
    module.add_class::<object::Object>()?;
    module.add_class::<process::ProcessLocal>()?;
    module.add_class::<transaction::Transaction>()?;
    module.add_class::<waiting::Wakeups>()?;
    module.add_function(wrap_pyfunction!(process::forks, module)?)?;
    module.add("__version__", env!("CARGO_PKG_VERSION"))?;
    module.add("library", object::Object(Local::stateless(waltz_bridge::library())))
}

/// Ignores poisoning: the panic was raised in Python where it happened.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
