//! Routes inbound connections to the shards of a process, which share one listening port. A connection's preface names
//! its shard. Connections without a preface go to shard 0.
//!
//! ```text
//!   listener ─▶ a task for each connection: which shard? ─▶ the shard's thread, as if it had accepted it
//! ```
//!
//! A peer that sends nothing occupies one slot for pending connections until it times out, and blocks no other peer.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use waltz_protocol::wire::{PREFACE_BYTES, may_be_preface, shard_of};

use super::NetConfig;
use super::admission::{Admission, Place};
use super::listener::{Incoming, next_of};

/// How many connections may be on their way to a shard that takes none.
const QUEUED: usize = 1024;

/// Accepts a process's connections, and passes each to the shard that it names.
#[derive(Debug)]
pub struct Dispatcher {
    listener: std::net::TcpListener,
    shards: Vec<mpsc::Sender<Dispatched>>,
    most: usize,
    most_per_address: usize,
    timeout: Duration,
}

/// The queue from which one shard receives its inbound connections.
#[derive(Debug)]
pub struct Entrance(mpsc::Receiver<Dispatched>);

/// A connection, and what was read of it already.
#[derive(Debug)]
struct Dispatched {
    stream: std::net::TcpStream,
    from: SocketAddr,
    begun: Vec<u8>,
    /// Until the shard looks whether it has one.
    _place: Place,
}

impl Entrance {
    /// The next connection.
    pub(super) async fn next(&mut self) -> Incoming {
        loop {
            let Some(Dispatched { stream, from, begun, .. }) = self.0.recv().await else {
                // The process is about to end.
                return std::future::pending().await;
            };
            match TcpStream::from_std(stream) {
                Ok(stream) => return Incoming { stream, from, begun },
                Err(error) => tracing::warn!(%error, from = %from.ip(), "lost a connection"),
            }
        }
    }
}

impl Dispatcher {
    /// The entrances of so many shards. At most `most` connections may not have said yet which one they are
    /// to; how many of them come from one address, and for how long, is bounded as `config` says.
    pub fn new(
        listener: std::net::TcpListener,
        shards: usize,
        most: usize,
        config: &NetConfig,
    ) -> (Self, Vec<Entrance>) {
        let (shards, entrances) =
            (0..shards).map(|_| mpsc::channel(QUEUED)).unzip::<_, _, Vec<_>, Vec<_>>();
        let most_per_address = config.connections_per_address;
        let timeout = config.handshake_timeout;
        let dispatcher = Self { listener, shards, most, most_per_address, timeout };
        (dispatcher, entrances.into_iter().map(Entrance).collect())
    }

    /// Takes connections in for ever.
    ///
    /// # Errors
    /// When the listener can't be used without blocking, or registered with the runtime.
    pub async fn run(self) -> io::Result<()> {
        let Self { listener, shards, most, most_per_address, timeout } = self;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let admission = Admission::new(most, most_per_address);
        loop {
            let (stream, from) = next_of(&listener).await;
            match admission.admit(from.ip()) {
                Ok(place) => {
                    let shards = shards.clone();
                    tokio::spawn(async move {
                        let asked =
                            tokio::time::timeout(timeout, dispatch(stream, from, place, &shards));
                        let outcome = asked.await.unwrap_or_else(|_| {
                            Err(format!("the peer did not select a shard within {timeout:?}"))
                        });
                        if let Err(reason) = outcome {
                            tracing::warn!(from = %from.ip(), "closed a connection: {reason}");
                        }
                    });
                }
                Err(reason) => tracing::warn!(from = %from.ip(), "closed a connection: {reason}"),
            }
        }
    }
}

/// Gives a connection to the shard that it names first, or to the first one.
async fn dispatch(
    mut stream: TcpStream,
    from: SocketAddr,
    place: Place,
    shards: &[mpsc::Sender<Dispatched>],
) -> Result<(), String> {
    let mut first = [0];
    // One that ends before it has begun was to nobody.
    let Ok(1) = stream.peek(&mut first).await else { return Ok(()) };
    let mut shard = 0;
    let mut begun = Vec::new();
    if may_be_preface(first[0]) {
        let mut preface = [0; PREFACE_BYTES];
        // Every frame is longer, too.
        let Ok(_) = stream.read_exact(&mut preface).await else { return Ok(()) };
        match shard_of(&preface) {
            Some(named) => shard = named as usize,
            None => begun.extend(preface),
        }
    }
    let Some(entrance) = shards.get(shard) else {
        return Err(format!(
            "the peer asked for shard {shard}, but the shard count is {}",
            shards.len()
        ));
    };
    let stream = stream.into_std().map_err(|error| error.to_string())?;
    entrance.try_send(Dispatched { stream, from, begun, _place: place }).map_err(
        |error| match error {
            mpsc::error::TrySendError::Full(_) => {
                format!("the accept queue of shard {shard} is full")
            }
            mpsc::error::TrySendError::Closed(_) => format!("shard {shard} has stopped"),
        },
    )
}
