//! The in-process transport: a node passes frames through memory to a client in the same process, such as its archiver.
//!
//! The connection still opens over a socket, with the usual handshake and access checks, and closes with that socket.
//! Only frames from the accepting end go through memory. So a feed costs the node's event loop no copy, encryption or
//! system call. A reader that is not latency-sensitive pauses after it has taken records, and is woken early only for
//! replies or for many records.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use waltz_protocol::wire::Frame;

/// For how long a reader rests after it has taken records.
const REST: Duration = Duration::from_millis(5);
/// So many bytes end its rest.
const PLENTY_BYTES: usize = 512 << 10;

/// The shortcuts that dialling ends of this process offer, until their other ends take them.
static OFFERED: Mutex<BTreeMap<Ends, Arc<InProcessTransport>>> = Mutex::new(BTreeMap::new());

/// How a dialing end receives frames from a node in its own process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LocalDelivery {
    Socket,
    Memory,
    /// Through memory, with a pause after records.
    MemoryInBatches,
}

/// The addresses of a socket's two ends. No other socket of the machine has both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ends {
    dialing: SocketAddr,
    accepting: SocketAddr,
}

impl Ends {
    /// A listener of IPv6 has its own way to write an address of IPv4.
    pub(super) fn new(dialing: SocketAddr, accepting: SocketAddr) -> Self {
        let plain = |end: SocketAddr| SocketAddr::new(end.ip().to_canonical(), end.port());
        Self { dialing: plain(dialing), accepting: plain(accepting) }
    }
}

/// The frames on their way.
#[derive(Debug, Default)]
pub(super) struct InProcessTransport(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    frames: Vec<Frame>,
    bytes: usize,
    /// Whether any of them carries no records.
    has_reply: bool,
    is_resting: bool,
    reader: Option<Waker>,
}

impl State {
    fn is_due(&self) -> bool {
        !self.frames.is_empty() && !self.is_resting || self.has_reply || self.bytes >= PLENTY_BYTES
    }
}

/// Nothing panics while it holds one of these locks.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl InProcessTransport {
    /// The in-process transport of an accepted connection, if the peer has offered one.
    pub(super) fn take(ends: Ends) -> Option<Arc<Self>> {
        lock(&OFFERED).remove(&ends)
    }

    /// How many bytes the reader has not taken.
    pub(super) fn bytes(&self) -> usize {
        lock(&self.0).bytes
    }

    /// Passes frames on.
    pub(super) fn pass(&self, frames: impl Iterator<Item = Frame>) {
        let mut state = lock(&self.0);
        for frame in frames {
            state.bytes += frame.encoded_bytes();
            state.has_reply |= frame.payload.is_empty();
            state.frames.push(frame);
        }
        let reader = if state.is_due() { state.reader.take() } else { None };
        drop(state);
        reader.into_iter().for_each(Waker::wake);
    }
}

/// The reader's end of an in-process transport.
#[derive(Debug)]
pub(super) struct Offer {
    ends: Ends,
    transport: Arc<InProcessTransport>,
    delivery: LocalDelivery,
}

impl Offer {
    /// Offers an in-process transport to the peer, which may be another process and never take it.
    pub(super) fn new(ends: Ends, delivery: LocalDelivery) -> Self {
        let transport = Arc::<InProcessTransport>::default();
        lock(&OFFERED).insert(ends, transport.clone());
        Self { ends, transport, delivery }
    }

    /// Waits until frames are due. It may be dropped meanwhile.
    pub(super) async fn due(&self) {
        let due = || {
            poll_fn(|cx| {
                let mut state = lock(&self.transport.0);
                if state.is_due() {
                    return Poll::Ready(());
                }
                state.reader = Some(cx.waker().clone());
                Poll::Pending
            })
        };
        let is_resting = lock(&self.transport.0).is_resting;
        if is_resting {
            let _ = tokio::time::timeout(REST, due()).await;
            lock(&self.transport.0).is_resting = false;
        }
        due().await;
    }

    /// Takes all frames that were passed on.
    pub(super) fn frames(&self) -> Vec<Frame> {
        let mut state = lock(&self.transport.0);
        let is_resting = self.delivery == LocalDelivery::MemoryInBatches
            && state.frames.last().is_some_and(|last| !last.payload.is_empty());
        std::mem::replace(&mut *state, State { is_resting, ..State::default() }).frames
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        lock(&OFFERED).remove(&self.ends);
    }
}

#[cfg(all(test, feature = "node"))]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::net::tests::frame;

    #[tokio::test(start_paused = true)]
    async fn a_latency_sensitive_reader_never_pauses() {
        let [here, there] = ["192.0.2.1:3", "192.0.2.1:4"].map(|end| end.parse().unwrap());
        let offer = Offer::new(Ends::new(here, there), LocalDelivery::Memory);
        let transport = InProcessTransport::take(offer.ends).unwrap();
        let began = Instant::now();
        for number in 0..2 {
            transport.pass([frame(number, 9)].into_iter());
            offer.due().await;
            assert_eq!((began.elapsed(), offer.frames()), (Duration::ZERO, vec![frame(number, 9)]));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_rests_after_records_unless_a_reply_or_plenty_comes() {
        let [here, there] = ["192.0.2.1:1", "[::ffff:192.0.2.1]:2"].map(|end| end.parse().unwrap());
        let offer = Offer::new(Ends::new(here, there), LocalDelivery::MemoryInBatches);
        let transport =
            InProcessTransport::take(Ends::new(here, "192.0.2.1:2".parse().unwrap())).unwrap();
        let soon = Duration::ZERO;
        let late = REST;
        for (bytes, waits) in [(9, soon), (9, late), (PLENTY_BYTES, soon), (0, soon), (9, soon)] {
            let began = Instant::now();
            tokio::join!(biased; offer.due(), async { transport.pass([frame(0, bytes)].into_iter()) });
            assert_eq!((began.elapsed(), offer.frames()), (waits, vec![frame(0, bytes)]));
        }
    }
}
