//! Limits the read rate of inbound connections, and the memory that their partial frames use. The limits apply until
//! the peer is known to be a node of the cluster.
//!
//! A connection that exceeds its rate is not read for a while, which applies backpressure. No frame is refused or lost.
//! All connections of one client also share a rate. That rate delays a connection by at most [`LONGEST_WAIT`], because
//! a peer that completes no frame for a long time is considered dead.
//!
//! # Partial frames
//!
//! Each connection may buffer `ALLOWANCE_BYTES`. A longer frame must acquire permits for its full length from a
//! shared pool ([`FramePermits`]) before more of it is read. The permits are released when the frame reaches the event
//! loop's inbox, or the connection closes. So memory is bounded by one allowance per connection plus the pool. A frame
//! longer than the whole pool takes all permits.
//!
//! This can't deadlock. A connection with permits needs only the rest of its frame and space in the inbox, which the
//! loop empties in every turn. If the peer never sends the rest, the node closes the connection as silent
//! (`LinkConfig::give_up_after`), which frees the permits. Permits are granted in FIFO order. Frames within the
//! allowance, and nodes of the cluster, never wait.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::sleep;
use waltz_protocol::access::rate::Rates;

use super::meters::SharedMeter;

/// How long a connection waits at most for what others of its client have sent.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// The permits for frames that are longer than the allowance, shared by all connections.
#[derive(Debug)]
pub(super) struct FramePermits {
    bytes: u32,
    free: Arc<Semaphore>,
}

impl FramePermits {
    pub(super) fn new(bytes: usize) -> Self {
        let most = Semaphore::MAX_PERMITS.min(u32::MAX as usize);
        let bytes = bytes.clamp(1, most);
        Self { bytes: bytes as u32, free: Arc::new(Semaphore::new(bytes)) }
    }

    /// Waits for permits in FIFO order, so that a long frame is not starved.
    async fn take(&self, bytes: usize) -> OwnedSemaphorePermit {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes);
        let taken = self.free.clone().acquire_many_owned(bytes).await;
        taken.expect("nobody closes the semaphore")
    }

    /// How much of it is taken.
    #[cfg(test)]
    pub(super) fn taken_bytes(&self) -> usize {
        self.bytes as usize - self.free.available_permits()
    }
}

/// What one connection is bound by.
#[derive(Debug)]
pub(super) struct Bounds {
    /// Its own; none if it may be as fast as it can.
    meter: Option<SharedMeter>,
    /// That of all connections of its client.
    of_client: Option<Arc<SharedMeter>>,
    permits: Arc<FramePermits>,
    /// What it has of that, for the frame that it brings.
    taken: Option<OwnedSemaphorePermit>,
    lifted: watch::Receiver<bool>,
}

impl Bounds {
    pub(super) fn new(
        rates: Rates,
        of_client: Option<Arc<SharedMeter>>,
        permits: Arc<FramePermits>,
        lifted: watch::Receiver<bool>,
    ) -> Self {
        let meter = (rates != Rates::default()).then(|| SharedMeter::new(rates));
        Self { meter, of_client, permits, taken: None, lifted }
    }

    /// Whether it is bound no longer.
    pub(super) fn are_lifted(&self) -> bool {
        *self.lifted.borrow()
    }

    /// How long it has to wait before the next frame.
    pub(super) fn wait(&self) -> Duration {
        let own = self.meter.as_ref().map_or(Duration::ZERO, SharedMeter::wait);
        let of_client = self.of_client.as_ref().map_or(Duration::ZERO, |meter| meter.wait());
        own.max(of_client.min(LONGEST_WAIT))
    }

    /// Waits until it is due for the next frame, or bound no longer.
    pub(super) async fn due(&mut self) {
        let wait = self.wait();
        if !wait.is_zero() {
            unless_lifted(&mut self.lifted, sleep(wait)).await;
        }
    }

    /// A frame came that is about to be left for the loop.
    pub(super) fn on_frame(&mut self, bytes: usize) {
        for meter in self.meter.iter().chain(self.of_client.as_deref()) {
            meter.on_frame(bytes);
        }
    }

    /// Waits until it may hold a frame of this length, or is bound no longer.
    pub(super) async fn make_room(&mut self, bytes: usize) {
        if self.taken.is_none() {
            self.taken = unless_lifted(&mut self.lifted, self.permits.take(bytes)).await;
        }
    }

    /// It holds nothing to speak of any more.
    pub(super) fn release_permits(&mut self) {
        self.taken = None;
    }
}

/// What comes of waiting, unless the bounds are lifted meanwhile, or the loop lets go of the
/// connection: then its task is about to end.
async fn unless_lifted<T>(
    lifted: &mut watch::Receiver<bool>,
    waited: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        _ = lifted.wait_for(|is_lifted| *is_lifted) => None,
        outcome = waited => Some(outcome),
    }
}
