//! Keeps the contexts that a test submits, so that the Locks check can execute them again.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use waltz_core_client::{Conflict, InDoubt};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};

use super::context::{AnyContext, Execution, Ran, Repeatable};
use crate::connection::interrupt::Interrupt;
use crate::values::context::TransactionBuilder;
use crate::values::error::SubmitError;

/// A context, and its last execution.
pub struct KeptDecision {
    /// The name of the context's type, or of the function that has its closure.
    pub name: &'static str,
    /// The partition.
    pub partition: PartitionId,
    /// The mark that it was executed at.
    pub mark: Mark,
    /// The id of its transaction, if that is known to be committed.
    pub committed: Option<TransactionId>,
    pub(crate) context: Box<dyn Repeatable>,
}

impl fmt::Debug for KeptDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeptDecision").field("name", &self.name).finish_non_exhaustive()
    }
}

/// It is empty while the context executes, and after it has panicked or was taken.
type Slot = Arc<Mutex<Option<KeptDecision>>>;

/// The kept contexts of a client. A client that has never kept any takes no lock.
#[derive(Debug, Default)]
pub(crate) struct KeptDecisions(OnceLock<Mutex<Option<Vec<Slot>>>>);

impl KeptDecisions {
    pub(crate) fn start(&self) {
        locked(self.0.get_or_init(Mutex::default)).get_or_insert_default();
    }

    pub(crate) fn stop(&self) -> Vec<KeptDecision> {
        let slots = self.0.get().and_then(|slots| locked(slots).take());
        slots.iter().flatten().filter_map(|slot| locked(slot).take()).collect()
    }

    /// Returns what the driver gets in the place of the context.
    pub(crate) fn keep(
        &self,
        context: Box<dyn Repeatable>,
        type_name: &'static str,
        partition: PartitionId,
    ) -> Box<dyn AnyContext> {
        let Some(mut slots) = self.0.get().map(locked) else { return context };
        let Some(slots) = &mut *slots else { return context };
        let name = type_name.split_once("::Closure<").map_or(type_name, |(_, closure)| closure);
        let name = name.split_once("::{{").map_or(name, |(function, _)| function);
        let decision = KeptDecision { name, partition, mark: Mark::NONE, committed: None, context };
        let slot = Arc::new(Mutex::new(Some(decision)));
        slots.push(slot.clone());
        Box::new(Proxy(slot))
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Proxy(Slot);

impl Proxy {
    fn tell(&self, what: impl FnOnce(&mut dyn Repeatable)) {
        if let Some(decision) = &mut *locked(&self.0) {
            what(&mut *decision.context);
        }
    }
}

impl AnyContext for Proxy {
    fn execute(
        self: Box<Self>,
        builder: TransactionBuilder,
        interrupt: Interrupt,
    ) -> Pin<Box<dyn Execution>> {
        Box::pin(async move {
            let Some(mut decision) = locked(&self.0).take() else {
                return (self as Box<dyn AnyContext>, Ran::Failed("the test has ended".into()));
            };
            decision.mark = builder.high_water_mark();
            let computed = interrupt.run(Pin::new(&mut decision.context.compute(builder))).await;
            *locked(&self.0) = Some(decision);
            (self as Box<dyn AnyContext>, Ran::of(computed))
        })
    }

    fn on_completion(&mut self, committed: bool) {
        self.tell(|context| context.on_completion(committed));
    }

    fn on_commit(&mut self, id: TransactionId) {
        if let Some(decision) = &mut *locked(&self.0) {
            decision.committed = Some(id);
        }
        self.on_completion(true);
    }

    fn on_application(&mut self) {
        self.tell(|context| context.on_application());
    }

    fn on_exception(&mut self, error: &SubmitError) {
        self.tell(|context| context.on_exception(error));
    }

    fn on_lock_failure(&mut self, conflict: &Conflict) {
        self.tell(|context| context.on_lock_failure(conflict));
    }

    fn on_in_doubt(&mut self, in_doubt: &InDoubt) {
        self.tell(|context| context.on_in_doubt(in_doubt));
    }
}
