//! The calls that submit transaction contexts.

use std::any::type_name;

use crate::connection::channel::call::{Call, Submitted};
use crate::connection::channel::permits::Admitted;
use crate::connection::channel::queue::TooLate;
use crate::connection::client::Client;
use crate::connection::telemetry::{CallKind, submission_span};
use crate::values::context::{SubmitOptions, TransactionContext};
use crate::values::error::{Outcome, SubmitError};
use crate::values::trial::Trial;
use crate::writing::submission::Submission;

/// # Deciding with a database
///
/// [`Self::submit_fn`] takes a closure instead of a context. A service without a database uses [`Self::entities`].
impl Client {
    /// Executes a context, repeatedly if necessary, until it commits, declines or fails. Dropping the [`Submission`]
    /// cancels the context; [`Submission::detach`] lets it continue.
    ///
    /// A committed transaction is passed to the callbacks before the submission completes. The outcome is "committed"
    /// even if they fail to apply it; use [`Self::is_applied`] to check.
    pub fn submit<C: TransactionContext>(&self, context: C) -> Submission {
        self.submit_with(context, SubmitOptions::default())
    }

    /// Like [`Self::submit`], with options such as a timeout or a retry limit.
    pub fn submit_with<C: TransactionContext>(
        &self,
        context: C,
        options: SubmitOptions,
    ) -> Submission {
        self.submit_within(self.shared.permits.admit(0, &self.calls), context, options)
    }

    /// Like [`Self::submit_with`], but waits instead of failing while
    /// [`ClientConfig::max_pending`](crate::ClientConfig::max_pending) calls are pending. Waiting callers are woken in
    /// order.
    ///
    /// ```
    /// # use waltz_client::{Client, SubmitOptions, TransactionContext};
    /// # async fn example<C: TransactionContext>(client: Client, contexts: Vec<C>) {
    /// for context in contexts {
    ///     client.submit_when_ready(context, SubmitOptions::default()).await.detach();
    /// }
    /// # }
    /// ```
    pub async fn submit_when_ready<C: TransactionContext>(
        &self,
        context: C,
        options: SubmitOptions,
    ) -> Submission {
        self.submit_within(
            self.shared.permits.admit_when_ready(0, &self.calls).await,
            context,
            options,
        )
    }

    fn submit_within<C: TransactionContext>(
        &self,
        admitted: Admitted,
        mut context: C,
        options: SubmitOptions,
    ) -> Submission {
        let nested =
            Trial::refuse_nested(self.id).map_err(|nested| SubmitError::Context(nested.into()));
        let (waiter, end) = match nested.and(admitted.map_err(SubmitError::TooManyPending)) {
            Ok(ends) => ends,
            Err(error) => {
                self.shared.telemetry.turned_away(CallKind::Submission);
                context.on_exception(&error);
                return Submission::ended(Outcome::Failed(error));
            }
        };
        let partition = context.partition(self.partitions());
        let span = submission_span(partition, end.call());
        let context = match options.is_internal {
            true => Box::new(context),
            false => {
                self.shared.kept_decisions.keep(Box::new(context), type_name::<C>(), partition)
            }
        };
        let gate = (!options.is_internal).then(|| self.shared.gate().for_caller());
        let submission = Submitted { context, waiter, span, gate };
        let sent = self.calls.send(Call::Submit { partition, options, submission });
        if let Err(TooLate(call)) = sent
            && let Call::Submit { mut submission, .. } = *call
        {
            submission.context.on_exception(&SubmitError::Closed);
            return Submission::ended(Outcome::Failed(SubmitError::Closed));
        }
        Submission::waiting(end)
    }
}
