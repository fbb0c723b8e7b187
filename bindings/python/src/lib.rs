//! `waltz._native`: the objects of the bridge, for Python. `waltz/_native.pyi` has their types.

mod completions;
mod convert;
mod object;
mod transaction;

use pyo3::prelude::*;

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<completions::Completions>()?;
    module.add_class::<object::Object>()?;
    module.add_class::<object::Pending>()?;
    module.add_class::<transaction::Transaction>()?;
    module.add("library", object::Object(waltz_bridge::library()))
}
