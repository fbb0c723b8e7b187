//! An executor for rounds of decisions, which polls a round on whichever thread has just made it ready.
//!
//! A round calls the binding several times in a row. If only the client's runtime polled it, each call would put two
//! threads to sleep and wake them again. So a caller's thread starts the round, and the thread that has answered a task
//! continues it and finds the next task at once. All other events wake the runtime, so a round also ends while the
//! application's code is stuck.

use std::cell::RefCell;
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Wake, Waker};

use tokio::sync::mpsc;
use tracing::dispatcher::{self, WeakDispatch};
use waltz_client::untyped_entities::RoundTask;

use crate::engine::{Engine, locked};

thread_local! {
    /// Collects the rounds that this thread wakes during [`continue_here`].
    static WOKEN: RefCell<Option<Vec<Arc<Round>>>> = const { RefCell::new(None) };
}

pub(super) struct Rounds {
    /// `None` once the runtime has stopped.
    running: Mutex<Option<HashMap<u64, Arc<Round>>>>,
    numbered: AtomicU64,
    /// Takes the rounds that the runtime has to poll.
    woken: mpsc::UnboundedSender<Arc<Round>>,
    log: WeakDispatch,
}

impl Rounds {
    pub(super) fn new(engine: &Engine) -> Arc<Self> {
        let (woken, mut receiver) = mpsc::unbounded_channel::<Arc<Round>>();
        let rounds = Arc::new(Self {
            running: Mutex::new(Some(HashMap::new())),
            numbered: AtomicU64::new(0),
            woken,
            log: engine.log().clone(),
        });
        let stopper = Stopper(Arc::downgrade(&rounds));
        engine.handle().spawn(async move {
            let _stopper = stopper;
            while let Some(round) = receiver.recv().await {
                round.poll();
            }
        });
        rounds
    }

    /// Starts a task, or returns it if the runtime has stopped.
    pub(super) fn start(self: &Arc<Self>, task: RoundTask) -> Option<RoundTask> {
        let mut running = locked(&self.running);
        let Some(by_number) = &mut *running else { return Some(task) };
        let number = self.numbered.fetch_add(1, Ordering::Relaxed);
        let round = Arc::new(Round { number, task: Mutex::new(Some(task)), rounds: self.clone() });
        by_number.insert(number, round.clone());
        drop(running);
        round.wake();
        None
    }
}

/// Drops the unfinished rounds when the runtime stops, which tells their callers.
struct Stopper(Weak<Rounds>);

impl Drop for Stopper {
    fn drop(&mut self) {
        let running = self.0.upgrade().and_then(|rounds| locked(&rounds.running).take());
        for round in running.into_iter().flat_map(HashMap::into_values) {
            let task = locked(&round.task).take();
            drop(task);
        }
    }
}

struct Round {
    number: u64,
    /// `None` once it has ended.
    task: Mutex<Option<RoundTask>>,
    rounds: Arc<Rounds>,
}

impl Round {
    fn poll(self: Arc<Self>) {
        let mut slot = locked(&self.task);
        let Some(task) = &mut *slot else { return };
        let _log = self.rounds.log.upgrade().map(|log| dispatcher::set_default(&log));
        let waker = Waker::from(self.clone());
        // A round that panics has told its callers, and must not end the thread that polls the other rounds.
        let poll = AssertUnwindSafe(|| task.as_mut().poll(&mut Context::from_waker(&waker)));
        if catch_unwind(poll).is_ok_and(|polled| polled.is_pending()) {
            return;
        }
        *slot = None;
        if let Some(by_number) = &mut *locked(&self.rounds.running) {
            by_number.remove(&self.number);
        }
    }
}

impl Wake for Round {
    fn wake(self: Arc<Self>) {
        let collect = |woken: &RefCell<Option<Vec<_>>>| {
            woken.borrow_mut().as_mut().map(|rounds| rounds.push(self.clone()))
        };
        // A thread that is ending has no list any more.
        if WOKEN.try_with(collect).ok().flatten().is_none() {
            // A runtime that has stopped has also dropped the task.
            let _ = self.rounds.woken.send(self.clone());
        }
    }
}

/// Polls the rounds that were collected, even after a panic.
struct Collecting;

impl Drop for Collecting {
    fn drop(&mut self) {
        WOKEN.take().into_iter().flatten().for_each(Round::poll);
    }
}

/// Calls `work`, and then polls the rounds that it has started or woken on this thread.
pub(super) fn continue_here<T>(work: impl FnOnce() -> T) -> T {
    WOKEN.set(Some(Vec::new()));
    let _collecting = Collecting;
    work()
}
