//! Describes writes to the [gate](waltz_core_client::gate), which has the rules, and tracks on whose behalf the
//! application's code is running: a job's handler, or a database's `apply`.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::thread::LocalKey;

use waltz_core_client::gate::{self, ApplyFault, BrokenRule, Database, Entrance, Write};
use waltz_core_client::{Draft, Events};

use crate::values::error::CallbackError;

thread_local! {
    static HANDLER: RefCell<Option<Handler>> = const { RefCell::new(None) };
    static APPLYING: RefCell<Option<Events>> = const { RefCell::new(None) };
}

/// One attempt of a job's handler. Clones are the same attempt.
#[derive(Debug, Clone, Default)]
pub struct Handler(Arc<OnceLock<BrokenRule>>);

impl Handler {
    /// Has the writes that `work` begins on this thread count as this handler's.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        scoped(&HANDLER, Some(self.clone()), work)
    }

    /// Like [`Self::enter`] for each poll of a future.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|cx| self.enter(|| work.as_mut().poll(cx))).await
    }

    /// Checks an append without a request name, for a binding that is about to make it in this handler.
    ///
    /// # Errors
    /// When the gate refuses that.
    pub fn check_append(&self) -> Result<(), BrokenRule> {
        let gate = Gate { database: None, handler: Some(self.clone()) };
        gate.check(Entrance::Append, &Draft::default(), Facts::default())
    }

    /// The first rule that one of its writes has broken.
    #[cfg(feature = "workers")]
    pub(crate) fn broken_rule(&self) -> Option<&BrokenRule> {
        self.0.get()
    }
}

/// What an entrance knows of a write besides its transactions; see [`Write`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Facts {
    pub(crate) has_read: bool,
    pub(crate) is_named: bool,
}

/// The gate of one client, as one caller passes it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Gate {
    database: Option<Arc<RwLock<Database>>>,
    handler: Option<Handler>,
}

impl Gate {
    pub(crate) fn of_database(events: Events) -> Self {
        Self { database: Some(Arc::new(RwLock::new(Database::new(events)))), handler: None }
    }

    /// The same gate, for the calls of the code that this thread is running.
    pub(crate) fn for_caller(self) -> Self {
        Self { handler: current(&HANDLER), ..self }
    }

    /// Whether a well-formed change of an entity passes for certain, so that its transaction need not be built.
    #[cfg(feature = "json")]
    pub(crate) fn is_open(&self) -> bool {
        self.database.is_none() && self.handler.is_none()
    }

    pub(crate) fn add_fault(&self, fault: ApplyFault) {
        if let Some(database) = &self.database {
            database.write().unwrap_or_else(PoisonError::into_inner).add_fault(fault);
        }
    }

    pub(crate) fn check(
        &self,
        entrance: Entrance,
        draft: &Draft,
        Facts { has_read, is_named }: Facts,
    ) -> Result<(), BrokenRule> {
        let is_in_handler = self.handler.is_some();
        let write = Write { entrance, draft, has_read, is_named, is_in_handler };
        let database =
            self.database.as_ref().map(|it| it.read().unwrap_or_else(PoisonError::into_inner));
        gate::check(write, database.as_deref()).inspect_err(|broken| {
            self.handler.iter().for_each(|handler| _ = handler.0.set(broken.clone()));
        })
    }
}

/// The error of a decision that has broken a rule. A rule with an error type of its own keeps that.
pub(crate) fn into_error(broken: BrokenRule) -> CallbackError {
    match broken {
        BrokenRule::NoLock(error) => error.into(),
        BrokenRule::UndeclaredEvent(error) => error.into(),
        other => other.into(),
    }
}

/// Runs the callbacks of a client whose database, if it has one, has declared these events.
pub(crate) async fn applying<T>(events: Option<Events>, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|cx| scoped(&APPLYING, events.clone(), || work.as_mut().poll(cx))).await
}

/// The declaration of the database whose `apply` this thread is running.
#[cfg(feature = "erasure")]
pub(crate) fn applying_database() -> Option<Events> {
    current(&APPLYING)
}

type Slot<V> = LocalKey<RefCell<Option<V>>>;

fn current<V: Clone>(slot: &'static Slot<V>) -> Option<V> {
    slot.try_with(|value| value.borrow().clone()).ok().flatten()
}

/// Sets a slot during `work`, which may panic.
fn scoped<V, T>(slot: &'static Slot<V>, value: Option<V>, work: impl FnOnce() -> T) -> T {
    struct Restore<V: 'static>(&'static Slot<V>, Option<V>);

    impl<V> Drop for Restore<V> {
        fn drop(&mut self) {
            self.0.set(self.1.take());
        }
    }

    let _restore = Restore(slot, slot.replace(value));
    work()
}
