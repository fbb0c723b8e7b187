//! Converts between Python's objects and the values of the bridge.

use bytes::Bytes;
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{
    PyByteArray, PyBytes, PyInt, PyIterator, PyList, PyMemoryView, PyString, PyTuple,
};
use waltz_bridge::{Ended, Value};

use crate::process::Local;
use crate::values::object::Object;
use crate::values::transaction::Transaction;

/// The maximum nesting depth of lists in an argument.
const DEEPEST: usize = 8;

pub(crate) fn values_of(items: &Bound<'_, PyTuple>, depth: usize) -> PyResult<Vec<Value>> {
    let mut values = Vec::with_capacity(items.len());
    for item in items.iter_borrowed() {
        // Most arguments of an append are absent, and need no call.
        values.push(if item.is_none() { Value::Nothing } else { value_of(&item, depth)? });
    }
    Ok(values)
}

fn value_of(item: &Bound<'_, PyAny>, depth: usize) -> PyResult<Value> {
    Ok(if item.is_none() {
        Value::Nothing
    } else if depth == DEEPEST {
        return Err(PyValueError::new_err("the lists in an argument are nested too deeply"));
    } else if let Ok(tuple) = item.cast::<PyTuple>() {
        Value::List(values_of(tuple, depth + 1)?)
    } else if let Ok(number) = item.cast::<PyInt>() {
        let signed = number.extract().or_else(|_| number.extract().map(u64::cast_signed));
        let too_long = |_| PyValueError::new_err(format!("{number} has more than 64 bits"));
        Value::Number(signed.map_err(too_long)?)
    } else if let Ok(bytes) = item.cast::<PyBytes>() {
        Value::Bytes(Bytes::copy_from_slice(bytes.as_bytes()))
    } else if let Ok(text) = item.cast::<PyString>() {
        Value::Text(text.to_str()?.to_owned())
    } else if item.is_instance_of::<PyByteArray>() || item.is_instance_of::<PyMemoryView>() {
        Value::Bytes(PyByteArray::from(item)?.to_vec().into())
    } else if item.is_instance_of::<PyIterator>() {
        static CONSUME: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        value_of(&CONSUME.import(item.py(), "waltz._iterators", "consume")?.call1((item,))?, depth)?
    } else if let Ok(object) = item.cast::<Object>() {
        Value::Object(object.get().0.get()?.clone())
    } else if let Ok(items) = item.try_iter() {
        Value::List(items.map(|item| value_of(&item?, depth + 1)).collect::<PyResult<_>>()?)
    } else if depth > 0 && is_uuid(item)? {
        // The key of a lock. All languages hash a UUID's canonical text.
        Value::Text(item.str()?.to_str()?.to_owned())
    } else {
        let kind = item.get_type().name()?;
        return Err(PyTypeError::new_err(format!(
            "Waltz accepts integers, strings and bytes, but this value has the type {kind}"
        )));
    })
}

fn is_uuid(item: &Bound<'_, PyAny>) -> PyResult<bool> {
    static UUID: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    item.is_instance(UUID.import(item.py(), "uuid", "UUID")?)
}

pub(crate) fn python_of(py: Python<'_>, value: Value) -> PyResult<Py<PyAny>> {
    match value {
        Value::Nothing => Ok(py.None()),
        Value::Number(number) => number.into_py_any(py),
        Value::Text(text) => text.into_py_any(py),
        Value::Bytes(bytes) => PyBytes::new(py, &bytes).into_py_any(py),
        Value::List(items) => {
            let items = items.into_iter().map(|item| python_of(py, item));
            items.collect::<PyResult<Vec<_>>>()?.into_py_any(py)
        }
        Value::Transactions(all, client) => {
            let all = all.into_iter().map(|one| Transaction::new(one, client.as_deref()));
            PyList::new(py, all)?.into_py_any(py)
        }
        Value::Object(object) => Object(Local::new(object)).into_py_any(py),
    }
}

/// A result, or the exception that stands for the fault.
pub(crate) fn result_of(py: Python<'_>, ended: Ended) -> PyResult<Py<PyAny>> {
    let fault = match ended {
        Ok(value) => return python_of(py, value),
        Err(fault) => python_of(py, fault.into())?,
    };
    Err(PyErr::from_value(py.import("waltz._errors")?.call_method1("error_of", (fault,))?))
}
