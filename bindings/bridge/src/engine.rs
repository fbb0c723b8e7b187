//! A Tokio runtime on a dedicated thread. Each client and each test cluster owns one, and stops it when it closes.

use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use metrics::Recorder;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tracing::Dispatch;
use tracing::dispatcher::WeakDispatch;

use crate::value::Value;
use crate::value::call::Call;
use crate::value::fault::Fault;

const LONGEST_HOLD: Duration = Duration::from_millis(2);

/// A one-time event. It also fires when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Signal(watch::Sender<bool>);

/// Waits for a [`Signal`].
#[derive(Clone)]
pub(crate) struct Listener(watch::Receiver<bool>);

impl Signal {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(false))
    }

    pub(crate) fn give(&self) {
        self.0.send_replace(true);
    }

    pub(crate) fn listener(&self) -> Listener {
        Listener(self.0.subscribe())
    }
}

impl Listener {
    pub(crate) fn has_happened(&self) -> bool {
        *self.0.borrow()
    }

    pub(crate) async fn happened(mut self) {
        // An error says that the signal is gone.
        let _ = self.0.wait_for(|given| *given).await;
    }

    /// What comes of some work, unless it happens before.
    pub(crate) async fn unless<T>(self, work: impl Future<Output = T>) -> Option<T> {
        match select(pin!(self.happened()), pin!(work)).await {
            Either::Left(_) => None,
            Either::Right((done, _)) => Some(done),
        }
    }
}

/// A runtime on a thread of its own. It stops when it is dropped.
pub(crate) struct Engine {
    handle: Handle,
    /// It is weak because the log keeps the binding's task queue open, which has to close when the thread ends.
    log: WeakDispatch,
    stop: Signal,
    stopped: Listener,
}

impl Engine {
    /// `log` gets what is traced on the thread, and `recorder` the metrics that are registered there.
    pub(crate) fn start(
        name: &str,
        log: Dispatch,
        recorder: impl Recorder + Send + 'static,
    ) -> Result<Self, Fault> {
        let failed = |error| Fault::failed(format!("the thread {name} can't be started: {error}"));
        // Tasks that other threads have woken run first. Otherwise the driver would run after each of them, and send the
        // result of each decision in a frame of its own.
        let mut builder = Builder::new_current_thread();
        let runtime = builder.global_queue_interval(1).enable_all().build().map_err(failed)?;
        let stop = Signal::new();
        let stopped = Signal::new();
        let handle = runtime.handle().clone();
        let stopping = stop.listener();
        let engine = Self { handle, log: log.downgrade(), stop, stopped: stopped.listener() };
        let run = move || {
            let work = || runtime.block_on(stopping.happened());
            tracing::dispatcher::with_default(&log, || {
                metrics::with_local_recorder(&recorder, work)
            });
            // A name that is being looked up holds nobody up.
            runtime.shutdown_background();
            stopped.give();
        };
        std::thread::Builder::new().name(name.to_owned()).spawn(run).map_err(failed)?;
        Ok(engine)
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    pub(crate) fn log(&self) -> &WeakDispatch {
        &self.log
    }

    /// Runs a call on the thread.
    pub(crate) fn spawn<T: Into<Value>>(
        &self,
        work: impl Future<Output = Result<T, Fault>> + Send + 'static,
    ) -> Call {
        Call::spawned(self.handle.spawn(async { work.await.map(Into::into) }))
    }

    /// Runs a call on this thread until it first waits, and then on the engine's. Its first step therefore keeps
    /// its order among the caller's other calls. That step must not need the runtime.
    pub(crate) fn spawn_in_order<T: Into<Value>>(
        &self,
        work: impl Future<Output = Result<T, Fault>> + Send + 'static,
    ) -> Call {
        let mut work = Box::pin(work);
        match work.as_mut().now_or_never() {
            Some(ended) => Call::ended(ended.map(Into::into)),
            None => self.spawn(work),
        }
    }

    /// Pauses the thread until the sender is dropped, and for [`LONGEST_HOLD`] at most.
    ///
    /// An application that is told of many appends at once makes the next ones. Were each sent as it comes, the
    /// nodes would get small frames, and commit fewer of them in a second.
    pub(crate) fn hold(&self) -> mpsc::Sender<()> {
        let (holder, held) = mpsc::channel();
        self.handle.spawn(async move { held.recv_timeout(LONGEST_HOLD) });
        holder
    }

    /// Stops after some last work, whether or not anybody waits for the call.
    pub(crate) fn stop_after(&self, work: impl Future<Output = ()> + Send + 'static) -> Call {
        let stop = self.stop.clone();
        let stopped = self.stopped.clone();
        self.handle.spawn(async move {
            work.await;
            stop.give();
        });
        Call::polled(async {
            stopped.happened().await;
            Ok(Value::Nothing)
        })
    }
}

/// A panic was told to the language where it happened.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
