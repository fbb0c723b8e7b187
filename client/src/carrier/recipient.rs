//! `Recipient`, the application's part of a carrier, and the context that gives once.

use std::future::Future;
use std::sync::Arc;

use waltz_core::id::PartitionId;
use waltz_core::log::lineage::Lineage;

use super::origin::Origin;
use crate::context::{TransactionBuilder, TransactionContext};
use crate::error::CallbackError;
use crate::transaction::Transaction;

/// What an application does with transactions that say what is to be given in another partition. Its
/// state is that of the [`ClientCallbacks`](crate::ClientCallbacks) of the client that gives.
pub trait Recipient: Send + Sync + 'static {
    /// Whether a transaction may have something to give, as far as its header and its locks say: the data
    /// of others is not loaded. By default every one may.
    fn concerns(&self, sent: &Transaction) -> bool {
        let _ = sent;
        true
    }

    /// The partitions, of so many, in which a transaction has something to give. None: it is passed over.
    /// Every carrier has to get the same answer at any time, also after partitions were added.
    ///
    /// # Errors
    /// When that can't be told now. It is asked again, and nothing behind the transaction is carried until
    /// then.
    fn destinations(
        &self,
        sent: &Transaction,
        partitions: u32,
    ) -> impl Future<Output = Result<Vec<PartitionId>, CallbackError>> + Send;

    /// The newest origin, from partition `from`, among the transactions that the application has applied
    /// of partition `at`. To apply such a transaction is to store its origin.
    ///
    /// # Errors
    /// When the application's state can't be read now. It is asked again.
    fn last_received(
        &self,
        at: PartitionId,
        from: PartitionId,
    ) -> impl Future<Output = Result<Option<Origin>, CallbackError>> + Send;

    /// As [`Self::last_received`] for the partition of the builder, which is told the mark of the state that
    /// was read ([`TransactionBuilder::computed_at`]). Without that, something may be given twice when the
    /// application's database goes back. By default what [`Self::last_received`] says.
    ///
    /// # Errors
    /// When the application's state can't be read now. It is asked again.
    fn last_received_by(
        &self,
        builder: &mut TransactionBuilder,
        from: PartitionId,
    ) -> impl Future<Output = Result<Option<Origin>, CallbackError>> + Send {
        self.last_received(builder.partition(), from)
    }

    /// Builds the transaction that gives, or the one that says why nothing is given. It is executed as a
    /// [`TransactionContext`] is, until it is committed. Its data has to name the delivery's origin.
    ///
    /// # Errors
    /// When nothing can be decided now. It is executed again, and nothing behind it is carried until then.
    fn receive(
        &self,
        delivery: &Delivery,
        builder: &mut TransactionBuilder,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;
}

/// What is given in one partition because of one transaction of another.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Delivery {
    /// The transaction that says what is to be given.
    pub sent: Transaction,
    /// Its name.
    pub origin: Origin,
    /// Where it is given.
    pub at: PartitionId,
}

/// Gives, unless that was done.
pub(super) struct Give<R> {
    pub(super) recipient: Arc<R>,
    pub(super) delivery: Delivery,
    /// The names of the log that it was sent in.
    pub(super) lineage: Lineage,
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
        // Whoever gives something of that partition changes it: of two carriers one is refused, applies
        // what the other has given, and finds it above.
        builder.write_lock(origin.lock());
        if last.is_none_or(|last| last.log != origin.log) {
            // So is one that knows the log by a former name.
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
        "the application has received up to {last}, and {origin} is of a log that lacks it: that was made \
         anew, or has lost it. Nothing is given before the application stores what it has received of \
         the new one"
    )
}
