//! Waits until a transaction is applied by this client, for read-your-writes.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use thiserror::Error;
use waltz_core_client::{Obstacle, Unanswered};
use waltz_protocol::id::{PartitionId, TransactionId};

use crate::connection::channel::call::Call;
use crate::connection::client::Client;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::error::FeedError;
use crate::values::trial::Trial;

/// Why [`Client::wait_until_applied`] ended before the transaction was applied.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WaitError {
    /// The timeout passed. The transaction may still be applied later.
    #[error("transaction {id} of partition {partition} was not applied in time: {reason}")]
    TimedOut {
        /// The partition.
        partition: PartitionId,
        /// The transaction.
        id: TransactionId,
        /// Why the partition is blocked, or how far it is applied.
        reason: String,
    },
    /// This client does not apply the partition's transactions.
    #[error(
        "partition {0} is not mounted by this client, so its transactions are not applied here"
    )]
    NotMounted(PartitionId),
    /// The partition's feed has ended permanently.
    #[error(transparent)]
    FeedEnded(FeedError),
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

impl Classify for WaitError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::FeedEnded(cause) => cause.kind(),
            Self::TimedOut { .. } => ErrorKind::TimedOut,
            Self::NotMounted(_) => ErrorKind::NotFound,
            Self::Closed => ErrorKind::Closed,
        }
    }
}

/// The state of a wait that has not failed.
enum Wait {
    Applied,
    Pending(Option<Obstacle>),
}

/// # Reading your writes
impl Client {
    /// Whether this client's application has applied a transaction. `false` if the partition is not mounted.
    ///
    /// A submission or append that ends as committed is normally applied by then. It is not if applying failed, in
    /// which case the client keeps trying, or if the partition was unmounted or the client closed.
    pub fn is_applied(&self, partition: PartitionId, id: TransactionId) -> bool {
        self.high_water_mark(partition).is_some_and(|mark| mark.includes(id))
    }

    /// Waits until this client's application has applied a transaction, whichever client appended it. Reads of the
    /// application's database then see its effects. Called from the partition's own callbacks, it can only time out.
    ///
    /// If the transaction was applied before this call and the partition is idle, the
    /// [stored mark](crate::ClientCallbacks::stored_mark) is read again, in case the database has lost it. That read is
    /// awaited for at most 2 s.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use waltz_client::errors::WaitError;
    /// # use waltz_client::{Client, PartitionId, TransactionId};
    /// # async fn example(client: Client, written: TransactionId) -> Result<(), WaitError> {
    /// client.wait_until_applied(PartitionId(0), written, Duration::from_secs(2)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When the timeout passes. At once when the partition is not mounted, its feed has ended or the client closes.
    pub async fn wait_until_applied(
        &self,
        partition: PartitionId,
        id: TransactionId,
        timeout: Duration,
    ) -> Result<(), WaitError> {
        let began = self.clock.now();
        let nested = Trial::refuse_nested(self.id);
        if nested.is_ok() && self.is_applied(partition, id) {
            self.check_briefly(partition, timeout).await;
        }
        // Checked first, so that only partitions that exist get a signal.
        if let Wait::Applied = self.check_wait(partition, id)? {
            return Ok(());
        }
        nested.map_err(|nested| WaitError::TimedOut {
            partition,
            id,
            reason: nested.to_string(),
        })?;
        self.calls.send(Call::Hurry(partition, id.mark())).map_err(|_| WaitError::Closed)?;
        let signal = self.shared.progress.lock().entry(partition).or_default().clone();
        let timeout = timeout.saturating_sub(self.clock.now().since(began));
        let mut timer = pin!(self.pause(timeout));
        let mut is_late = false;
        loop {
            let mut progress = pin!(signal.notified());
            match self.check_wait(partition, id)? {
                Wait::Applied => return Ok(()),
                Wait::Pending(obstacle) if is_late => {
                    let reason = self.reason_of_delay(partition, obstacle);
                    return Err(WaitError::TimedOut { partition, id, reason });
                }
                Wait::Pending(_) => {}
            }
            is_late = poll_fn(|cx| match timer.as_mut().poll(cx) {
                Poll::Ready(paused) => Poll::Ready(paused.map(|()| true)),
                Poll::Pending => progress.as_mut().poll(cx).map(|()| Ok(false)),
            })
            .await
            .map_err(|_| WaitError::Closed)?;
        }
    }

    fn check_wait(&self, partition: PartitionId, id: TransactionId) -> Result<Wait, WaitError> {
        // Read before the mark: a feed restart lowers the mark first, and only then clears `doubt`.
        let doubt = self.shared.mark_checks.doubt(partition).map(Obstacle::Stalled);
        let progress = self.shared.inspect(|machine| machine.progress(partition));
        let progress = progress.map_err(|_| WaitError::Closed)?;
        let progress = progress.ok_or(WaitError::NotMounted(partition))?;
        match progress.obstacle {
            // The mark of a database that follows another log says nothing about this transaction.
            Some(Obstacle::Ended(failure)) => {
                Err(WaitError::FeedEnded(Unanswered::Broken(partition, failure).into()))
            }
            _ if doubt.is_none()
                && progress.received.is_some()
                && self.is_applied(partition, id) =>
            {
                Ok(Wait::Applied)
            }
            obstacle => Ok(Wait::Pending(obstacle.or(doubt))),
        }
    }

    fn reason_of_delay(&self, partition: PartitionId, obstacle: Option<Obstacle>) -> String {
        match (obstacle, self.high_water_mark(partition).and_then(|mark| mark.id())) {
            (Some(Obstacle::Mounting(reason) | Obstacle::Stalled(reason)), _) => reason,
            (_, Some(last)) => format!("the last applied transaction is {last}"),
            (_, None) => "no transaction is applied yet".to_owned(),
        }
    }
}
