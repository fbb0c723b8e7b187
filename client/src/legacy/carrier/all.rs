//! `Carriers`, which runs one carrier for each partition of a log, including partitions that are added later.

use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::mpsc;
use waltz_protocol::id::PartitionId;

use super::{Carrier, CarrierError, Recipient};
use crate::connection::channel::call::Call;
use crate::connection::client::Client;

/// How often to look whether the log has more partitions.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A [`Carrier`] for each partition of a log. Created by [`Client::carriers`]; clones share the carriers.
pub struct Carriers<R> {
    client: Client,
    recipient: Arc<R>,
    consumer: Option<String>,
    /// The carriers that were created so far, indexed by partition.
    made: Arc<Mutex<Vec<Carrier<R>>>>,
}

/// # Carrying from all partitions
impl Client {
    /// Creates a [`Carrier`] for each partition of this client's log. Call [`Carriers::run`] to start them.
    pub fn carriers<R: Recipient>(&self, recipient: R) -> Carriers<R> {
        let client = self.clone();
        let recipient = Arc::new(recipient);
        Carriers { client, recipient, consumer: None, made: Arc::default() }
    }
}

impl<R: Recipient> Carriers<R> {
    /// Registers each carrier as a consumer, as [`Carrier::registered`] does.
    #[must_use]
    pub fn registered(self, name: impl Into<String>) -> Self {
        Self { consumer: Some(name.into()), made: Arc::default(), ..self }
    }

    /// Returns the carriers of the log's current partitions, in partition order.
    pub fn all(&self) -> Vec<Carrier<R>> {
        self.made().clone()
    }

    /// Runs all carriers, and starts one for a new partition within a second. If a carrier fails permanently, all of
    /// them stop, and its partition and error are returned. Dropping the future stops them without losing a delivery.
    pub async fn run(self) -> (PartitionId, CarrierError) {
        let (ends, mut ended) = mpsc::unbounded_channel();
        let mut begun = 0;
        loop {
            let added = self.made()[begun..].to_vec();
            begun += added.len();
            for carrier in added {
                // A client that is closed ends the pause below.
                let _ =
                    self.client.calls.send(Call::Spawn(Box::pin(run_for(carrier, ends.clone()))));
            }
            let mut pause = pin!(self.client.pause(LOOK_EVERY));
            let closed = |_| (PartitionId(0), CarrierError::Closed);
            let end = poll_fn(|cx| match ended.poll_recv(cx) {
                Poll::Pending => pause.as_mut().poll(cx).map(|paused| paused.err().map(closed)),
                end => end,
            });
            if let Some(end) = end.await {
                return end;
            }
        }
    }

    fn made(&self) -> MutexGuard<'_, Vec<Carrier<R>>> {
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        for from in made.len() as u32..self.client.shared.partitions.load(Ordering::Acquire) {
            let client = self.client.clone();
            let recipient = self.recipient.clone();
            let carrier = Carrier::new(client.clone(), PartitionId(from), client, recipient);
            made.push(Carrier { consumer: self.consumer.clone(), ..carrier });
        }
        made
    }
}

/// Runs a carrier until it fails, or the receiver of its result is dropped.
async fn run_for<R: Recipient>(
    carrier: Carrier<R>,
    ends: mpsc::UnboundedSender<(PartitionId, CarrierError)>,
) {
    let from = carrier.from;
    let mut run = pin!(carrier.run());
    let mut unwanted = pin!(ends.closed());
    poll_fn(|cx| match unwanted.as_mut().poll(cx) {
        Poll::Pending => run.as_mut().poll(cx).map(|error| drop(ends.send((from, error)))),
        unwanted => unwanted,
    })
    .await;
}

impl<R> Clone for Carriers<R> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            recipient: self.recipient.clone(),
            consumer: self.consumer.clone(),
            made: self.made.clone(),
        }
    }
}

impl<R> fmt::Debug for Carriers<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Carriers").field("consumer", &self.consumer).finish_non_exhaustive()
    }
}
