//! `SqlApply`, the trait with which an application applies transactions to its tables.

use std::future::Future;

use waltz_client::{CallbackError, Events, Transaction};

use crate::connection::Connection;
use crate::database::SqlDatabase;

/// Applies committed transactions to the application's SQL database.
///
/// An implementation must depend only on the transaction and the database, and have no other side effects. If the
/// database transaction can't commit, the changes are rolled back and the method is called again.
pub trait SqlApply<DB: SqlDatabase>: Send + Sync + 'static {
    /// Declares the events that [`Self::apply`] handles, as in `Events::new(["deposited", "withdrawn"])`.
    fn events(&self) -> Events;

    /// Applies one committed transaction that has a [declared event](Self::events), or is an erasure or a repair.
    ///
    /// In a [trial](crate::SqlOptions::trials) it is called before the append, and its error fails the decision.
    ///
    /// # Errors
    /// An error rolls back the changes and is passed to [`Self::uncaught_exception`], and the transaction is retried.
    /// Transient database errors, such as lost connections and deadlocks, are retried without being reported.
    /// [`NotYetKnown`](waltz_client::errors::NotYetKnown) is not reported either; it leaves the transaction to a newer version
    /// of the application.
    fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, DB>,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;

    /// Applies several consecutive transactions at once, for example with one statement to save round trips. The effect
    /// must equal that of [`Self::apply`] for each. Returning `false`, as the default does, rolls back any changes and
    /// applies the transactions one by one. Undeclared events are left out here too.
    ///
    /// # Errors
    /// An error also rolls back the changes. The transactions are then applied one by one to find the one that fails.
    fn apply_together(
        &self,
        transactions: &[Transaction],
        connection: &mut Connection<'_, DB>,
    ) -> impl Future<Output = Result<bool, CallbackError>> + Send {
        let _ = (transactions, connection);
        async { Ok(false) }
    }

    /// Returns whether [`Self::apply`] reads the transaction's data; `true` by default. If so, the data is fetched
    /// before the database transaction begins. Fetching it inside [`Self::apply`] would hold database locks during the
    /// fetch.
    fn needs_data(&self, transaction: &Transaction) -> bool {
        let _ = transaction;
        true
    }

    /// Returns the kinds of entities of a `ReadModel`. An implementation that wraps one has to forward this.
    fn read_model_kinds(&self) -> Vec<String> {
        Vec::new()
    }

    /// Called when a transaction has failed to apply. The transaction will be retried. The default logs the error.
    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
        tracing::error!(
            partition = %transaction.partition(),
            id = %transaction.id(),
            %error,
            "a transaction failed to apply and will be applied again"
        );
    }
}
