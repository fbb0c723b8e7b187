//! Erases the type of an application's transaction context, and contains its panics.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};

use waltz_core_client::{Conflict, Draft, InDoubt};
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::query::Query;

use super::callbacks::Boxed;
use crate::connection::interrupt::Interrupt;
use crate::values::context::{Built, TransactionBuilder, TransactionContext, compute};
use crate::values::error::{CallbackError, SubmitError};
use crate::values::request_name::RequestName;

/// The future of one execution. It returns the context together with the result.
pub(crate) trait Execution: Future<Output = (Box<dyn AnyContext>, Ran)> + Send {}

impl<F: Future<Output = (Box<dyn AnyContext>, Ran)> + Send> Execution for F {}

/// The result of one execution of a context.
pub(crate) enum Ran {
    Append {
        draft: Draft,
        /// The mark of the state that the context has read, if it declared one.
        at: Option<Mark>,
        unless: Option<Query>,
    },
    Ignored,
    Failed(CallbackError),
    /// The outcome counts only if the log has none of these request names.
    Named(Vec<RequestName>, Box<Ran>),
    /// The execution is known to have seen everything that was committed before its submission.
    Current(Box<Ran>),
}

/// The result of [`compute`].
type Computed = (Result<Option<Built>, CallbackError>, Vec<RequestName>);

impl Ran {
    /// `None` stands for an execution that was interrupted.
    pub(super) fn of(computed: Option<Computed>) -> Self {
        let (built, names) =
            computed.unwrap_or_else(|| (Err(SubmitError::Closed.into()), Vec::new()));
        let ran = match built {
            Ok(Some(Built { draft, computed_at: at, unless })) => {
                Self::Append { draft, at, unless }
            }
            Ok(None) => Self::Ignored,
            Err(error) => Self::Failed(error),
        };
        if names.is_empty() { ran } else { Self::Named(names, Box::new(ran)) }
    }
}

/// A context that can be executed without giving it away, so that it outlives a panic.
pub(crate) trait Repeatable: AnyContext {
    fn compute(&mut self, builder: TransactionBuilder) -> Boxed<'_, Computed>;
}

impl<C: TransactionContext> Repeatable for C {
    fn compute(&mut self, builder: TransactionBuilder) -> Boxed<'_, Computed> {
        Box::pin(compute(self, builder))
    }
}

/// A context without its type.
pub(crate) trait AnyContext: Send {
    /// Computes the context's transaction.
    fn execute(
        self: Box<Self>,
        builder: TransactionBuilder,
        interrupt: Interrupt,
    ) -> Pin<Box<dyn Execution>>;
    fn on_completion(&mut self, committed: bool);
    /// Takes the place of `on_completion(true)`, for a context that needs the id.
    fn on_commit(&mut self, _: TransactionId) {
        self.on_completion(true);
    }
    fn on_application(&mut self);
    fn on_exception(&mut self, error: &SubmitError);
    fn on_lock_failure(&mut self, conflict: &Conflict);
    fn on_in_doubt(&mut self, in_doubt: &InDoubt);
}

/// Runs a context's callback. A panic in it is logged, and does not affect the outcome.
pub(crate) fn tell(context: &mut dyn AnyContext, what: impl FnOnce(&mut dyn AnyContext)) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| what(context))) {
        let said = said_by(&*panic);
        tracing::error!("a transaction context panicked when it was called back: {said}");
    }
}

/// The text of a panic.
pub(crate) fn said_by(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("without a text")
}

impl<C: TransactionContext> AnyContext for C {
    fn execute(
        mut self: Box<Self>,
        builder: TransactionBuilder,
        interrupt: Interrupt,
    ) -> Pin<Box<dyn Execution>> {
        Box::pin(async move {
            let computed = interrupt.run(pin!(compute(&mut *self, builder))).await;
            (self as Box<dyn AnyContext>, Ran::of(computed))
        })
    }

    fn on_completion(&mut self, committed: bool) {
        TransactionContext::on_completion(self, committed);
    }

    fn on_application(&mut self) {
        TransactionContext::on_application(self);
    }

    fn on_exception(&mut self, error: &SubmitError) {
        TransactionContext::on_exception(self, error);
    }

    fn on_lock_failure(&mut self, conflict: &Conflict) {
        TransactionContext::on_lock_failure(self, conflict);
    }

    fn on_in_doubt(&mut self, in_doubt: &InDoubt) {
        TransactionContext::on_in_doubt(self, in_doubt);
    }
}
