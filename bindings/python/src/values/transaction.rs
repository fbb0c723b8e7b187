//! The class `waltz.Transaction`. Each field is converted to a Python object when it is accessed.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use pyo3::prelude::*;
use pyo3::types::PyBytes;
use waltz_bridge::{Call, lock_kind_name, mark_number, micros};
use waltz_client::Client;

use crate::process::Local;
use crate::values::waiting::wait;

/// A committed transaction.
#[pyclass(frozen, module = "waltz")]
pub(crate) struct Transaction {
    transaction: waltz_client::Transaction,
    /// Set if the transaction came without its data.
    lazy: Option<Arc<Lazy>>,
    group_continues: bool,
}

struct Lazy {
    client: Local<Option<Client>>,
    data: OnceLock<Py<PyAny>>,
}

impl Transaction {
    pub(crate) fn new(transaction: waltz_client::Transaction, client: Option<&Client>) -> Self {
        let lazy = || Arc::new(Lazy { client: Local::new(client.cloned()), data: OnceLock::new() });
        let lazy = transaction.loaded_bytes().is_none().then(lazy);
        Self { lazy, group_continues: transaction.group_continues(), transaction }
    }
}

#[pymethods]
impl Transaction {
    /// The transaction's position in its partition, counted from 0.
    #[getter]
    fn id(&self) -> u64 {
        self.transaction.id().0
    }

    #[getter]
    fn partition(&self) -> u32 {
        self.transaction.partition().0
    }

    /// An application-defined 32-bit value.
    #[getter]
    fn header(&self) -> u32 {
        self.transaction.header()
    }

    /// The event name, or `None`.
    #[getter]
    fn event(&self) -> Option<&str> {
        self.transaction.event()
    }

    /// `"application"`, or the kind of Waltz's own record: `"bookkeeping"` of workers, `"envelope"` for timers and
    /// messages, or `"maintenance"` such as erasures and repairs.
    #[getter]
    fn event_kind(&self) -> &'static str {
        self.transaction.event_kind().name()
    }

    /// Whether this is a worker's bookkeeping. Feeds and custom callbacks get these records, and should do nothing
    /// with them but advance their mark.
    #[getter]
    fn is_bookkeeping(&self) -> bool {
        self.transaction.is_bookkeeping()
    }

    #[getter]
    fn labels(&self) -> BTreeMap<&str, &str> {
        self.transaction.labels().collect()
    }

    /// The kind and `Lock.id` of each of its locks.
    #[getter]
    fn locks(&self) -> Vec<(&'static str, u64)> {
        let locks = self.transaction.locks().into_iter();
        locks.map(|(kind, lock)| (lock_kind_name(kind), lock.0)).collect()
    }

    /// The texts of the locks that were stored as tags, such as `order=17`.
    #[getter]
    fn tags(&self) -> Vec<&str> {
        self.transaction.tags().collect()
    }

    /// Whether the next transaction belongs to the same atomic group.
    #[getter]
    fn group_continues(&self) -> bool {
        self.group_continues
    }

    /// Returns this transaction, or a copy if `group_continues` differs. A database skips some members of groups.
    #[pyo3(name = "_with_group_continues")]
    fn with_group_continues(
        this: Bound<'_, Self>,
        group_continues: bool,
    ) -> PyResult<Bound<'_, Self>> {
        let original = this.get();
        if original.group_continues == group_continues {
            return Ok(this);
        }
        let transaction = original.transaction.clone();
        let lazy = original.lazy.clone();
        Bound::new(this.py(), Self { transaction, lazy, group_continues })
    }

    /// The mark of the state from which the transaction was computed.
    #[getter]
    fn computed_at(&self) -> i64 {
        mark_number(self.transaction.computed_at())
    }

    /// The commit time in UTC, or `None` for a transaction that was written by 0.1.0 (01b2313).
    #[getter]
    fn time<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let of = |time| py.import("waltz._values")?.call_method1("time_of", (micros(time),));
        self.transaction.time().map(of).transpose()
    }

    /// The id of the import that appended it, or `None`.
    #[getter]
    fn import_id(&self) -> Option<&str> {
        self.transaction.import_id()
    }

    /// When an imported event originally happened, in UTC, or `None` if its row had no time.
    #[getter]
    fn original_time<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let of = |micros| py.import("waltz._values")?.call_method1("time_of", (micros,));
        self.transaction.original_micros().map(of).transpose()
    }

    /// The payload. With a lazy feed, the first access blocks the thread while the data is fetched.
    #[getter]
    fn data(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let Some(Lazy { client, data }) = self.lazy.as_deref() else {
            let data = self.transaction.loaded_bytes().unwrap_or_default();
            return Ok(PyBytes::new(py, data).into_any().unbind());
        };
        if let Some(data) = data.get() {
            return Ok(data.clone_ref(py));
        }
        let client = client.get()?.clone();
        let loaded = wait(py, Call::data_of(self.transaction.clone(), client), None)?;
        Ok(data.get_or_init(|| loaded).clone_ref(py))
    }

    fn __repr__(&self) -> String {
        let event = self.event().map(|event| format!(", event={event:?}")).unwrap_or_default();
        format!("Transaction(partition={}, id={}{event})", self.partition(), self.id())
    }
}
