//! The checks that run after an execution of a context; see `TransactionBuilder::check_afterwards`.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

use crate::error::CallbackError;

pub(crate) type Checking = Pin<Box<dyn Future<Output = Result<(), CallbackError>> + Send>>;
type Check = Box<dyn FnOnce(Option<&CallbackError>) -> Checking + Send>;

/// The list is allocated when it is first needed.
#[derive(Default)]
pub(crate) struct FinalChecks(Option<Arc<Mutex<Vec<Check>>>>);

impl FinalChecks {
    pub(crate) fn add(&mut self, check: Check) {
        self.0.get_or_insert_default().lock().unwrap_or_else(PoisonError::into_inner).push(check);
    }

    /// Returns another handle of the same list, for a builder that the application may drop.
    pub(crate) fn share(&mut self) -> Self {
        Self(Some(self.0.get_or_insert_default().clone()))
    }

    pub(crate) fn take(&mut self) -> Vec<Check> {
        let Some(checks) = &self.0 else { return Vec::new() };
        std::mem::take(&mut checks.lock().unwrap_or_else(PoisonError::into_inner))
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
