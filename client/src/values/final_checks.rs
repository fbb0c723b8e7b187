//! The checks that have the last word on an execution of a context; see `TransactionBuilder::check_afterwards` and
//! `interrupt_when`.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use crate::values::error::CallbackError;

pub(crate) type Checking = Pin<Box<dyn Future<Output = Result<(), CallbackError>> + Send>>;
type Check = Box<dyn FnOnce(Option<&CallbackError>) -> Checking + Send>;
type Interruption = Pin<Box<dyn Future<Output = CallbackError> + Send>>;

#[derive(Default)]
struct Lists {
    checks: Vec<Check>,
    interruptions: Vec<Interruption>,
}

/// The lists are allocated when they are first needed.
#[derive(Default)]
pub(crate) struct FinalChecks(Option<Arc<Mutex<Lists>>>);

impl FinalChecks {
    pub(crate) fn add(&mut self, check: Check) {
        self.lists().checks.push(check);
    }

    pub(crate) fn add_interruption(&mut self, interruption: Interruption) {
        self.lists().interruptions.push(interruption);
    }

    /// Awaits an execution, unless an interruption that it has added ends first.
    pub(crate) async fn supervise(
        mut self,
        mut execution: Pin<&mut impl Future<Output = Result<bool, CallbackError>>>,
    ) -> Result<bool, CallbackError> {
        let mut running = Vec::new();
        poll_fn(|cx| {
            let outcome = execution.as_mut().poll(cx);
            if outcome.is_pending() {
                running.append(&mut self.lists().interruptions);
                for interruption in &mut running {
                    if let Poll::Ready(error) = interruption.as_mut().poll(cx) {
                        return Poll::Ready(Err(error));
                    }
                }
            }
            outcome
        })
        .await
    }

    fn lists(&mut self) -> MutexGuard<'_, Lists> {
        self.0.get_or_insert_default().lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns another handle of the same lists, for a builder that the application may drop.
    pub(crate) fn share(&mut self) -> Self {
        Self(Some(self.0.get_or_insert_default().clone()))
    }

    pub(crate) fn take(&mut self) -> Vec<Check> {
        let Some(checks) = &self.0 else { return Vec::new() };
        std::mem::take(&mut checks.lock().unwrap_or_else(PoisonError::into_inner).checks)
    }

    /// Runs all checks in order. The error of the first one that fails replaces the outcome.
    pub(crate) async fn run(
        &mut self,
        outcome: Result<bool, CallbackError>,
    ) -> Result<bool, CallbackError> {
        let mut verdict = Ok(());
        for check in self.take() {
            verdict = verdict.and(check(outcome.as_ref().err()).await);
        }
        verdict.and(outcome)
    }
}

impl fmt::Debug for FinalChecks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FinalChecks").finish_non_exhaustive()
    }
}
