//! Waits for a call: by blocking the thread, or under gevent by switching to another greenlet.

use std::sync::{Arc, Mutex};
use std::task::{Poll, Wake, Waker};
use std::time::{Duration, Instant};

use pyo3::exceptions::PyTimeoutError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;
use waltz_bridge::{Call, Ended};

use crate::locked;
use crate::notifier::Notifier;
use crate::process::Local;
use crate::values::convert::result_of;

/// How often a waiting thread checks for signals, such as Ctrl-C.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits for a call, at most for `seconds`. An exception withdraws the call.
pub(crate) fn wait(py: Python<'_>, call: Call, seconds: Option<f64>) -> PyResult<Py<PyAny>> {
    wait_checking_signals(py, call, seconds, SIGNAL_INTERVAL)
}

/// As [`wait`]. A blocked thread takes the GIL after each `interval`, to check for signals.
pub(crate) fn wait_checking_signals(
    py: Python<'_>,
    mut call: Call,
    seconds: Option<f64>,
    interval: Duration,
) -> PyResult<Py<PyAny>> {
    if let Poll::Ready(ended) = call.poll(Waker::noop()) {
        return result_of(py, ended);
    }
    // A signal handler or another greenlet may fork while this waits.
    let call = Local::new(call);
    let limit = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds.max(0.0)).ok());
    let timeout = Timeout(limit.map(|limit| (Instant::now(), limit)));
    let ended = match gevent_scheduler(py)? {
        Some(scheduler) => switch_until_ended(&scheduler, call, &timeout)?,
        None => block_until_ended(py, call, &timeout, interval)?,
    };
    result_of(py, ended)
}

/// When a wait began and how long it may take, if it is limited.
struct Timeout(Option<(Instant, Duration)>);

impl Timeout {
    /// The time that is left, or a `TimeoutError` if there is none.
    fn left(&self) -> PyResult<Option<Duration>> {
        let Some((began, limit)) = self.0 else { return Ok(None) };
        match limit.saturating_sub(began.elapsed()) {
            Duration::ZERO => {
                Err(PyTimeoutError::new_err(format!("no result arrived within {limit:?}")))
            }
            left => Ok(Some(left)),
        }
    }
}

fn block_until_ended(
    py: Python<'_>,
    mut call: Local<Call>,
    timeout: &Timeout,
    interval: Duration,
) -> PyResult<Ended> {
    loop {
        let slice = timeout.left()?.map_or(interval, |left| left.min(interval));
        let call = call.get_mut()?;
        if let Poll::Ready(ended) = py.detach(|| call.wait(slice)) {
            return Ok(ended);
        }
        py.check_signals()?;
    }
}

/// The `waltz._gevent.Scheduler` of this thread, if the thread runs greenlets.
fn gevent_scheduler(py: Python<'_>) -> PyResult<Option<Bound<'_, PyAny>>> {
    static MODULES: PyOnceLock<Py<PyDict>> = PyOnceLock::new();
    static SCHEDULER: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    if !MODULES.import(py, "sys", "modules")?.contains(intern!(py, "gevent"))? {
        return Ok(None);
    }
    let scheduler = SCHEDULER.import(py, "waltz._gevent", "scheduler")?.call0()?;
    Ok((!scheduler.is_none()).then_some(scheduler))
}

/// The waiting greenlet polls the call itself. So a greenlet that is killed has taken no result, and a feed loses
/// no transactions with it.
fn switch_until_ended(
    scheduler: &Bound<'_, PyAny>,
    mut call: Local<Call>,
    timeout: &Timeout,
) -> PyResult<Ended> {
    let py = scheduler.py();
    let wakeups = scheduler.getattr(intern!(py, "wakeups"))?.cast_into::<Wakeups>()?;
    let (number, waker) = wakeups.get().waker()?;
    loop {
        if let Poll::Ready(ended) = call.get_mut()?.poll(&waker) {
            return Ok(ended);
        }
        let seconds = timeout.left()?.map(|left| left.as_secs_f64());
        scheduler.call_method1(intern!(py, "suspend"), (number, seconds))?;
    }
}

/// Tells a gevent hub which of its waits can go on.
#[pyclass(frozen, module = "waltz._native")]
pub(crate) struct Wakeups(Local<Arc<Shared>>);

struct Shared {
    notifier: Arc<Notifier>,
    waits: Mutex<Waits>,
}

#[derive(Default)]
struct Waits {
    begun: u64,
    woken: Vec<u64>,
}

struct Wakeup {
    number: u64,
    shared: Arc<Shared>,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        let mut waits = locked(&self.shared.waits);
        waits.woken.push(self.number);
        let is_first = waits.woken.len() == 1;
        drop(waits);
        if is_first {
            self.shared.notifier.wake_by_ref();
        }
    }
}

impl Wakeups {
    /// The number and the waker of a new wait.
    fn waker(&self) -> PyResult<(u64, Waker)> {
        let shared = self.0.get()?;
        let mut waits = locked(&shared.waits);
        waits.begun += 1;
        Ok((waits.begun, Arc::new(Wakeup { number: waits.begun, shared: shared.clone() }).into()))
    }
}

#[pymethods]
impl Wakeups {
    #[new]
    fn new() -> PyResult<Self> {
        let shared = Shared { notifier: Notifier::new()?, waits: Mutex::default() };
        Ok(Self(Local::new(Arc::new(shared))))
    }

    fn fileno(&self) -> PyResult<i32> {
        Ok(self.0.get()?.notifier.fileno())
    }

    /// The numbers of the waits that were woken since the last call.
    fn take(&self) -> PyResult<Vec<u64>> {
        let shared = self.0.get()?;
        shared.notifier.clear();
        Ok(std::mem::take(&mut locked(&shared.waits).woken))
    }
}
