//! Appends begun by `append_nowait`. Their client tracks each one until it has succeeded or its failure was
//! reported, so closing can wait for them and no failure goes unnoticed.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Wake, Waker, ready};

use pyo3::prelude::*;
use pyo3::types::PyTuple;
use waltz_bridge::{Call, Fault, Value};

use crate::locked;
use crate::process::{Local, error_named};
use crate::values::convert::{python_of, result_of};
use crate::values::object::Object;
use crate::values::waiting::wait;

/// Shared by the client's [`Appends`] and, until the application drops it, a [`Pending`].
type Shared = Arc<Mutex<Append>>;

struct Append {
    progress: Progress,
    /// Created when somebody first waits. From then on the call is polled with this waker only.
    waiters: Option<Arc<Waiters>>,
    /// Whether the application was given the outcome.
    is_seen: bool,
}

enum Progress {
    InFlight(Call),
    Ended(Result<i64, Fault>),
}

#[derive(Default)]
struct Waiters(Mutex<Vec<Waker>>);

impl Wake for Waiters {
    fn wake(self: Arc<Self>) {
        let wakers = std::mem::take(&mut *locked(&self.0));
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Append {
    fn outcome(&mut self) -> Poll<Result<i64, Fault>> {
        let call = match &mut self.progress {
            Progress::InFlight(call) => call,
            Progress::Ended(outcome) => return Poll::Ready(outcome.clone()),
        };
        let waker = self.waiters.clone().map(Waker::from);
        let ended = ready!(call.poll(waker.as_ref().unwrap_or(Waker::noop())));
        let outcome = ended.map(|id| match id {
            Value::Number(id) => id,
            _ => unreachable!("an append ends with an id"),
        });
        self.progress = Progress::Ended(outcome.clone());
        // This poll may have come before the call could wake them.
        waker.into_iter().for_each(Waker::wake);
        Poll::Ready(outcome)
    }
}

/// Completes when an append has ended. Any number of these can wait for the same append.
async fn ended(append: &Shared) {
    poll_fn(|cx| {
        let mut append = locked(append);
        if append.outcome().is_ready() {
            return Poll::Ready(());
        }
        let mut wakers = locked(&append.waiters.get_or_insert_default().0);
        if !wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
            wakers.push(cx.waker().clone());
        }
        drop(wakers);
        append.outcome().map(drop)
    })
    .await;
}

/// The appends of one client.
#[pyclass(frozen, module = "waltz._native")]
pub(crate) struct Appends {
    client: Py<Object>,
    tracked: Local<Mutex<Tracked>>,
    /// Is given the faults of appends whose `Pending` the application has dropped.
    report: Py<PyAny>,
    /// Is given the partition before `Pending.result` waits without a timeout. It raises if that would deadlock.
    before_wait: Py<PyAny>,
}

#[derive(Default)]
struct Tracked {
    appends: Vec<Shared>,
    /// The next sweep comes when the list is longer than this: twice what the last sweep left.
    limit: usize,
    is_closed: bool,
}

impl Tracked {
    /// Stops tracking appends whose outcome was seen or can no longer be seen. Returns the faults of the latter.
    fn sweep(&mut self) -> Vec<Value> {
        let mut faults = Vec::new();
        self.appends.retain(|shared| {
            let mut append = locked(shared);
            if append.is_seen || Arc::strong_count(shared) > 1 {
                return !append.is_seen;
            }
            let Poll::Ready(outcome) = append.outcome() else { return true };
            faults.extend(outcome.err().map(Value::from));
            false
        });
        self.limit = 2 * self.appends.len();
        faults
    }
}

#[pymethods]
impl Appends {
    #[new]
    fn new(client: Py<Object>, report: Py<PyAny>, before_wait: Py<PyAny>) -> Self {
        Self { client, tracked: Local::new(Mutex::default()), report, before_wait }
    }

    /// Takes the arguments of the bridge's "append", of which the first is the partition. Python builds their tuple
    /// faster than PyO3 would.
    fn begin(this: &Bound<'_, Self>, arguments: &Bound<'_, PyTuple>) -> PyResult<Pending> {
        let appends = this.get();
        let tracked = appends.tracked.get()?;
        let is_due = {
            let tracked = locked(tracked);
            tracked.appends.len() > tracked.limit
        };
        if is_due {
            appends.report_dropped(this.py())?;
        }
        let partition = arguments.get_item(0)?.unbind();
        let progress = Progress::InFlight(appends.client.get().call("append", arguments)?);
        let append = Arc::new(Mutex::new(Append { progress, waiters: None, is_seen: false }));
        let mut tracked = locked(tracked);
        if tracked.is_closed {
            drop(tracked);
            // Nothing would report this failure later.
            return Err(error_named("Closed", &Fault::closed().to_string()));
        }
        tracked.appends.push(append.clone());
        drop(tracked);
        Ok(Pending { append: Local::new(append), partition, appends: this.clone().unbind() })
    }

    /// Reports the failures of appends whose `Pending` was dropped.
    fn report_dropped(&self, py: Python<'_>) -> PyResult<()> {
        let faults = locked(self.tracked.get()?).sweep();
        if !faults.is_empty() {
            self.report.call1(py, (python_of(py, Value::List(faults))?,))?;
        }
        Ok(())
    }

    /// Stops tracking all appends that have ended. Returns the faults that the application has not seen.
    fn take_unseen(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let mut faults = Vec::new();
        locked(self.tracked.get()?).appends.retain(|append| {
            let mut append = locked(append);
            let Poll::Ready(outcome) = append.outcome() else { return true };
            faults.extend(outcome.err().filter(|_| !append.is_seen).map(Value::from));
            false
        });
        python_of(py, Value::List(faults))
    }

    /// Refuses further appends.
    fn close(&self) -> PyResult<()> {
        locked(self.tracked.get()?).is_closed = true;
        Ok(())
    }

    /// Waits until the appends begun so far have ended, or raises `TimeoutError`.
    fn wait(&self, py: Python<'_>, seconds: f64) -> PyResult<()> {
        let appends = locked(self.tracked.get()?).appends.clone();
        let all_ended = Call::polled(async move {
            // The newest ends last, so this is rarely woken more than once for each partition.
            for append in appends.into_iter().rev() {
                ended(&append).await;
            }
            Ok(Value::Nothing)
        });
        wait(py, all_ended, Some(seconds)).map(drop)
    }
}

/// The result of `append_nowait`: an append in flight. The append continues even if nobody waits for it.
#[pyclass(frozen, module = "waltz")]
pub(crate) struct Pending {
    append: Local<Shared>,
    partition: Py<PyAny>,
    appends: Py<Appends>,
}

#[pymethods]
impl Pending {
    /// Waits for the id of the transaction. After a `TimeoutError` the append is still in flight.
    #[pyo3(signature = (timeout = None))]
    fn result(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        loop {
            let shared = self.append.get()?;
            let mut append = locked(shared);
            if let Poll::Ready(outcome) = append.outcome() {
                append.is_seen = true;
                drop(append);
                return result_of(py, outcome.map(Value::Number));
            }
            drop(append);
            if timeout.is_none() {
                self.appends.get().before_wait.call1(py, (&self.partition,))?;
            }
            let shared = shared.clone();
            let call = Call::polled(async move {
                ended(&shared).await;
                Ok(Value::Nothing)
            });
            wait(py, call, timeout)?;
        }
    }

    /// Returns whether the append has succeeded or failed.
    fn done(&self) -> PyResult<bool> {
        Ok(locked(self.append.get()?).outcome().is_ready())
    }
}
