//! Carriers (outbox relays): they turn transactions of a source partition into transactions of destination partitions,
//! exactly once.
//!
//! ```text
//!   source partition          carrier                        destination partition
//!   "debit 5, send there" ──▶ feed ─▶ context: delivered? ─▶ "credit 5, from <origin>" or "rejected, from <origin>"
//!                                       ▲                       │ applied with its origin
//!                                       └──── application ◀─────┘
//! ```
//!
//! A carrier is stateless. The recipient's state stores the origin of the last delivery. Each delivery is a context
//! that first checks this origin, and then writes a lock that represents the source partition, so a carrier with stale
//! state gets a conflict. Source transactions are delivered one at a time, in order. Everything before the newest
//! origin in any destination is therefore delivered, and a new carrier starts there.

mod all;
mod origin;
mod recipient;
mod registered;

use std::convert::Infallible;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

pub use all::Carriers;
use futures_core::Stream;
pub use origin::{Origin, OriginError};
use recipient::Give;
pub use recipient::{Delivery, Recipient};
use thiserror::Error;
use tokio::sync::watch;
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::log::lineage::Lineage;

use crate::connection::client::Client;
use crate::reading::feed::{Feed, FeedOptions};
use crate::reading::named::NamedLog;
use crate::values::context::SubmitOptions;
use crate::values::error::{
    CallbackError, ClientError, FeedError, FetchError, Outcome, SubmitError,
};
use crate::values::transaction::Transaction;

/// How long a carrier waits before it tries something again: at first, and at most.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));

/// An outbox relay: reads a source partition and appends the resulting transactions to destination partitions, as a
/// [`Recipient`] defines them. Created by [`Client::carrier`] and [`NamedLog::carrier`]. Clones share one carrier.
///
/// Any number of carriers, in any number of processes, may read the same partition. Each delivery still happens exactly
/// once.
pub struct Carrier<R> {
    /// The client of the source log.
    sender: Client,
    from: PartitionId,
    /// The client of the destination log.
    client: Client,
    recipient: Arc<R>,
    /// The consumer name under which the carrier is registered.
    consumer: Option<String>,
    progress: Arc<watch::Sender<CarrierProgress>>,
}

/// How far a [`Carrier`], an outbox relay between partitions, has read and delivered.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct CarrierProgress {
    /// All source transactions up to this mark are delivered, and applied at their destinations.
    pub mark: Mark,
    /// The id of the log that the mark belongs to, once its server has reported it.
    pub log: Option<CreationId>,
    /// The failure that the carrier is retrying, if any.
    pub stuck: Option<Stuck>,
    /// Why the carrier has stopped, if it has.
    pub ended: Option<CarrierError>,
}

/// A failure that a [`Carrier`] keeps retrying.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stuck {
    /// The source transaction that can't be delivered, or `None` if the carrier could not start reading.
    pub transaction: Option<TransactionId>,
    /// The number of failed attempts.
    pub attempts: u64,
    /// The most recent cause of the failure.
    pub reason: String,
}

/// Why a [`Carrier`] has stopped.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CarrierError {
    /// The feed of the source partition has failed.
    #[error("the carrier can't continue: {0}")]
    Feed(#[from] FeedError),
    /// The application applied a delivery without storing its origin, so it could be delivered twice.
    #[error(
        "partition {at}: transaction {id} delivered {origin}, but the application applied it without storing its origin, so another carrier would deliver it again; store the origin of each delivery, including rejected ones"
    )]
    Forgotten {
        /// The destination partition.
        at: PartitionId,
        /// The transaction that was appended to the destination.
        id: TransactionId,
        /// The source transaction.
        origin: Origin,
    },
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

/// # Carrying from one partition
///
/// See [`legacy`](crate::legacy) for what to use instead within one log.
impl Client {
    /// Creates a [`Carrier`] from one partition of this client's log to its other partitions. Call [`Carrier::run`] to
    /// start it.
    ///
    /// ```
    /// # use waltz_client::{Client, PartitionId, Recipient};
    /// # async fn example<R: Recipient>(client: &Client, bank: R) {
    /// let carrier = client.carrier(PartitionId(0), bank);
    /// tokio::spawn(carrier.clone().run());
    /// if let Some(stuck) = carrier.progress().stuck {
    ///     println!("{:?} can't be carried: {}", stuck.transaction, stuck.reason);
    /// }
    /// # }
    /// ```
    pub fn carrier<R: Recipient>(&self, from: PartitionId, recipient: R) -> Carrier<R> {
        Carrier::new(self.clone(), from, self.clone(), Arc::new(recipient))
    }
}

impl NamedLog {
    /// Like [`Client::carrier`], but delivers from a partition of this log to the client's own log.
    pub fn carrier<R: Recipient>(&self, from: PartitionId, recipient: R) -> Carrier<R> {
        Carrier::new(
            self.client().beside(self.name()),
            from,
            self.client().clone(),
            Arc::new(recipient),
        )
    }
}

impl<R: Recipient> Carrier<R> {
    fn new(sender: Client, from: PartitionId, client: Client, recipient: Arc<R>) -> Self {
        let progress = Arc::new(watch::Sender::new(CarrierProgress::default()));
        Self { sender, from, client, recipient, consumer: None, progress }
    }

    /// Runs the carrier until a permanent error, and returns that error. Other failures are retried, and
    /// [`Self::progress`] reports them. Dropping the future stops the carrier without losing a delivery.
    ///
    /// A record that the server can't read ends the carrier too. It can be run again once the disk works.
    pub async fn run(self) -> CarrierError {
        self.progress.send_modify(|progress| progress.ended = None);
        let Err(error) = {
            let mut carry = pin!(self.carry());
            let mut tell = pin!(self.tell());
            poll_fn(|cx| match carry.as_mut().poll(cx) {
                Poll::Pending => tell.as_mut().poll(cx),
                ended => ended,
            })
            .await
        };
        tracing::error!(partition = %self.from, %error, "a carrier has stopped");
        self.progress.send_modify(|progress| progress.ended = Some(error.clone()));
        error
    }

    /// Returns how far the carrier has delivered, and any failure that it is retrying.
    pub fn progress(&self) -> CarrierProgress {
        self.progress.borrow().clone()
    }

    /// Waits until all source transactions up to `mark` are delivered.
    ///
    /// # Errors
    /// When the carrier stops before it reaches the mark.
    pub async fn carried(&self, mark: Mark) -> Result<(), CarrierError> {
        let mut progress = self.progress.subscribe();
        let ended = |progress: &CarrierProgress| progress.mark >= mark || progress.ended.is_some();
        let Ok(progress) = progress.wait_for(ended).await else {
            unreachable!("this handle keeps the other end")
        };
        match &progress.ended {
            Some(error) if progress.mark < mark => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Returns the carrier's lag: the number of committed source transactions that it has not processed.
    ///
    /// # Errors
    /// When the source partition's server does not answer in time.
    pub async fn behind(&self) -> Result<u64, FetchError> {
        let end = self.sender.end_of(self.from).await?;
        Ok(end.count().saturating_sub(self.progress.borrow().mark.count()))
    }

    async fn carry(&self) -> Result<Infallible, CarrierError> {
        let mut feed = self.begin().await?;
        let mut attempts = 0;
        let mut lineage = None;
        loop {
            match self.next(&mut feed).await {
                Some(Ok(sent)) => {
                    attempts = 0;
                    self.carry_one(&feed, sent, &mut lineage).await?;
                }
                Some(Err(FeedError::TimedOut(reason))) => {
                    self.fail(&mut attempts, None, reason).await?;
                    feed = self.begin().await?;
                }
                Some(Err(FeedError::Closed)) | None => return Err(CarrierError::Closed),
                Some(Err(error)) => return Err(error.into()),
            }
        }
    }

    /// Opens a feed at the first source transaction that may not be fully delivered.
    async fn begin(&self) -> Result<Feed, CarrierError> {
        let mut attempts = 0;
        let (after, log) = loop {
            match self.place().await {
                Ok(place) => break place,
                Err(error) => self.fail(&mut attempts, None, error.to_string()).await?,
            }
        };
        let recipient = self.recipient.clone();
        let options = FeedOptions::new().filter(move |sent| recipient.concerns(sent));
        let options = log.into_iter().fold(options, FeedOptions::log);
        Ok(self.sender.feed_with(self.from, after, options))
    }

    /// Returns the mark up to which everything is delivered, from the recipient's state or the registered consumer.
    async fn place(&self) -> Result<(Mark, Option<CreationId>), CallbackError> {
        let mut newest: Option<Origin> = None;
        for at in 0..self.partitions() {
            let last = self.recipient.last_received(PartitionId(at), self.from).await?;
            newest = newest.into_iter().chain(last).max_by_key(|origin| origin.id);
        }
        // Resume before the newest origin, which may have reached only some of its destinations.
        let received = newest.map(|last| (Mark::before(last.id), Some(last.log)));
        let registered = self.registered_mark().await?;
        Ok(received.filter(|(mark, _)| *mark >= registered.0).unwrap_or(registered))
    }

    fn partitions(&self) -> u32 {
        self.client.shared.partitions.load(Ordering::Acquire)
    }

    /// Returns the next transaction that concerns the recipient. Progress advances over the skipped transactions.
    async fn next(&self, feed: &mut Feed) -> Option<Result<Transaction, FeedError>> {
        poll_fn(|cx| {
            let polled = Pin::new(&mut *feed).poll_next(cx);
            if polled.is_pending() {
                self.advance(feed);
            }
            polled
        })
        .await
    }

    /// Records that all transactions that the feed has returned are delivered.
    fn advance(&self, feed: &Feed) {
        let mark = feed.mark().unwrap_or_default();
        self.progress.send_if_modified(|progress| {
            let before = progress.clone();
            let log = feed.log().or(progress.log);
            *progress = CarrierProgress { mark: mark.max(before.mark), log, ..Default::default() };
            *progress != before
        });
    }

    /// Delivers a transaction to all its destinations. `known` caches the source log's lineage between calls.
    async fn carry_one(
        &self,
        feed: &Feed,
        sent: Transaction,
        known: &mut Option<Lineage>,
    ) -> Result<(), CarrierError> {
        let id = sent.id();
        let mut attempts = 0;
        let destinations = loop {
            match self.recipient.destinations(&sent, self.partitions()).await {
                Ok(destinations) => break destinations,
                Err(error) => self.fail(&mut attempts, Some(id), error.to_string()).await?,
            }
        };
        let log = feed.log().ok_or_else(|| {
            let reason = "its server does not say which log it serves; upgrade the cluster";
            FeedError::Failed(format!("partition {}: {reason}", self.from))
        })?;
        let origin = Origin { log, partition: self.from, id };
        for at in destinations {
            self.give(Delivery { sent: sent.clone(), origin, at }, known).await?;
        }
        self.advance(feed);
        Ok(())
    }

    /// Fetches the current and earlier ids of the origin's log. Assumes no fork if the node reports another log.
    async fn lineage(&self, origin: Origin) -> Result<Lineage, CarrierError> {
        let mut attempts = 0;
        loop {
            let told = match self.sender.lineages(Some(self.from)).await {
                Ok(told) => told.partitions.into_iter().map(|(_, lineage)| lineage).next(),
                // Older versions don't report lineages.
                Err(ClientError::Refused(_)) => None,
                Err(error) => {
                    self.fail(&mut attempts, Some(origin.id), error.to_string()).await?;
                    continue;
                }
            };
            let told = told.filter(|lineage| lineage.log() == origin.log);
            return Ok(told.unwrap_or(Lineage::unforked(origin.log)));
        }
    }

    /// Delivers exactly once, even with concurrent carriers, and waits until the application has applied the delivery.
    async fn give(
        &self,
        delivery: Delivery,
        known: &mut Option<Lineage>,
    ) -> Result<(), CarrierError> {
        let origin = delivery.origin;
        let at = delivery.at;
        let mut attempts = 0;
        let id = loop {
            // Fetch the lineage again after a failure: a copied log inherits the original's ids only once the copy is
            // complete.
            let lineage = match known.take().filter(|it| it.log() == origin.log && attempts == 0) {
                Some(lineage) => lineage,
                None => self.lineage(origin).await?,
            };
            *known = Some(lineage.clone());
            let recipient = self.recipient.clone();
            let delivery = delivery.clone();
            let give = Give { recipient, delivery, lineage, planted: self.client.planted };
            let reason = match self.client.submit_with(give, SubmitOptions::internal()).await {
                Outcome::Ignored => return Ok(()),
                Outcome::Committed(id) => break id,
                Outcome::Failed(SubmitError::Closed) | Outcome::Abandoned => {
                    return Err(CarrierError::Closed);
                }
                Outcome::Failed(error) => error.to_string(),
                Outcome::InDoubt(in_doubt) => format!("no answer came in time: {in_doubt}"),
            };
            self.fail(&mut attempts, Some(origin.id), format!("partition {at}: {reason}")).await?;
        };
        loop {
            let is_applied = self.client.high_water_mark(at).is_some_and(|mark| mark.includes(id));
            let reason = match self.recipient.last_received(at, self.from).await {
                Ok(Some(last)) if last.log == origin.log && last.id >= origin.id => return Ok(()),
                Ok(_) if is_applied => return Err(CarrierError::Forgotten { at, id, origin }),
                Ok(_) => format!("transaction {id} is committed and not applied yet"),
                Err(error) => error.to_string(),
            };
            self.fail(&mut attempts, Some(origin.id), format!("partition {at}: {reason}")).await?;
        }
    }

    /// Publishes a failure in the carrier's progress, and backs off.
    async fn fail(
        &self,
        attempts: &mut u64,
        transaction: Option<TransactionId>,
        reason: String,
    ) -> Result<(), CarrierError> {
        *attempts += 1;
        let partition = self.from;
        let attempts = *attempts;
        let id = transaction.map(tracing::field::display);
        tracing::warn!(%partition, id, attempts, reason, "a carrier is stuck and tries again");
        self.client.shared.telemetry.say(|| match transaction {
            Some(id) => {
                format!("transaction {id} of partition {partition} can't be carried: {reason}")
            }
            None => format!("a carrier can't follow partition {partition}: {reason}"),
        });
        self.progress.send_modify(|progress| {
            progress.stuck = Some(Stuck { transaction, attempts, reason });
        });
        let (first, most) = PAUSES;
        let doubled = u32::try_from(attempts - 1).unwrap_or(u32::MAX).min(16);
        let pause = first.saturating_mul(1 << doubled).min(most);
        self.client.pause(pause).await.map_err(|_| CarrierError::Closed)
    }
}

impl<R> Clone for Carrier<R> {
    fn clone(&self) -> Self {
        Self {
            sender: self.sender.clone(),
            from: self.from,
            client: self.client.clone(),
            recipient: self.recipient.clone(),
            consumer: self.consumer.clone(),
            progress: self.progress.clone(),
        }
    }
}

impl<R> fmt::Debug for Carrier<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Carrier")
            .field("from", &self.from)
            .field("progress", &*self.progress.borrow())
            .finish_non_exhaustive()
    }
}
