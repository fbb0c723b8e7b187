//! `Recipient`, the application's logic for a carrier, and the context that appends each delivery exactly once.

use std::future::Future;
use std::sync::Arc;

use waltz_protocol::id::PartitionId;
use waltz_protocol::log::lineage::Lineage;
use waltz_protocol::planted::Planted;

use super::origin::Origin;
use crate::values::context::{TransactionBuilder, TransactionContext};
use crate::values::error::CallbackError;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

/// The application's logic for a [`Carrier`](crate::legacy::Carrier): it routes source transactions and builds the transactions
/// for their destinations. It must read the state that the [`ClientCallbacks`](crate::ClientCallbacks) of the
/// destination's client maintain.
pub trait Recipient: Send + Sync + 'static {
    /// Returns whether a source transaction may need a delivery, judging by its header and locks. If not, its data is
    /// not fetched. The default accepts every transaction.
    fn concerns(&self, sent: &Transaction) -> bool {
        let _ = sent;
        true
    }

    /// Returns the destinations of a source transaction, given the current number of `partitions`. An empty list skips
    /// the transaction. The result must be the same for every carrier at any time, even after partitions are added.
    ///
    /// # Errors
    /// After an error the call is retried, and later transactions wait.
    fn destinations(
        &self,
        sent: &Transaction,
        partitions: u32,
    ) -> impl Future<Output = Result<Vec<PartitionId>, CallbackError>> + Send;

    /// Returns the origin of the newest delivery from partition `from` that the application has applied in partition
    /// `at`. The application must store the origin whenever it applies a delivery.
    ///
    /// # Errors
    /// When the application's state can't be read. The call is retried.
    fn last_received(
        &self,
        at: PartitionId,
        from: PartitionId,
    ) -> impl Future<Output = Result<Option<Origin>, CallbackError>> + Send;

    /// Like [`Self::last_received`] for the builder's partition, but should also pass the mark of the state that it
    /// read to [`TransactionBuilder::computed_at`]. Otherwise a delivery may be repeated if the database reverts to an
    /// older state. The default only calls [`Self::last_received`].
    ///
    /// # Errors
    /// When the application's state can't be read. The call is retried.
    fn last_received_by(
        &self,
        builder: &mut TransactionBuilder,
        from: PartitionId,
    ) -> impl Future<Output = Result<Option<Origin>, CallbackError>> + Send {
        self.last_received(builder.partition(), from)
    }

    /// Builds the destination's transaction, which either accepts the delivery or records why it is rejected. The data
    /// must include the delivery's origin. Like a [`TransactionContext`], this is executed until it commits.
    ///
    /// # Errors
    /// After an error the call is retried, and later transactions wait.
    fn receive(
        &self,
        delivery: &Delivery,
        builder: &mut TransactionBuilder,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;
}

/// A source transaction that is to be delivered to one destination partition.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Delivery {
    /// The source transaction.
    pub sent: Transaction,
    /// The identity of the source transaction, which the application must store.
    pub origin: Origin,
    /// The destination partition.
    pub at: PartitionId,
}

/// The context that appends a delivery, unless the application has received it already.
pub(super) struct Give<R> {
    pub(super) recipient: Arc<R>,
    pub(super) delivery: Delivery,
    /// The current and earlier ids of the source log.
    pub(super) lineage: Lineage,
    pub(super) planted: Planted,
}

impl<R: Recipient> TransactionContext for Give<R> {
    fn partition(&self, _: u32) -> PartitionId {
        self.delivery.at
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let origin = self.delivery.origin;
        let last = self.recipient.last_received_by(builder, origin.partition).await?;
        match last {
            Some(last) if !self.lineage.has(last.log, last.id) => {
                return Err(other_log(last, origin).into());
            }
            Some(last) if last.id >= origin.id => return Ok(false),
            _ => {}
        }
        // Every delivery from this source writes this lock. Of two racing carriers, one gets a conflict, applies the
        // other's delivery, and then finds it in the check above.
        if !self.planted.has(ClientBug::CarryWithoutLock) {
            builder.write_lock(origin.lock());
        }
        if last.is_none_or(|last| last.log != origin.log) {
            // Also conflict with carriers that know the source log by an earlier id.
            for (log, _) in self.lineage.names().skip(1) {
                builder.write_lock(Origin { log, ..origin }.lock());
            }
        }
        self.recipient.receive(&self.delivery, builder).await?;
        Ok(true)
    }
}

fn other_log(last: Origin, origin: Origin) -> String {
    format!(
        "the application has received up to {last}, but {origin} belongs to a log that lacks it: the \
         source log was recreated or has lost transactions. Deliveries are paused until the application \
         stores its last received origin in the new log"
    )
}
