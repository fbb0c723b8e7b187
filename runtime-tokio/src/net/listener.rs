//! The task that accepts connections.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use waltz_protocol::net::ConnectionId;

use super::admission::{Admission, Place};
use super::bounds::{Bounds, FramePermits};
use super::dispatcher::Entrance;
use super::in_process::Ends;
use super::inbox::{Arrival, Inbox};
use super::meters::Meters;
use super::reader::{Reader, receive};
use super::stream::Stream;
use super::{NetConfig, TcpNet};
use crate::tls::Tls;

/// How long to leave the listener alone when the system has no file descriptor or memory for
/// another connection. The next attempt would fail at once, and so on.
const PAUSE: Duration = Duration::from_millis(100);

impl TcpNet {
    /// Connections of a process that others dial too. The listener is a plain one, so that a port
    /// in use is found out before any thread or runtime is started.
    ///
    /// # Errors
    /// When the listener can't be used without blocking, or registered with the runtime.
    ///
    /// # Panics
    /// Outside of a tokio runtime with I/O enabled.
    pub fn listening(
        listener: std::net::TcpListener,
        config: impl Into<NetConfig>,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        Ok(Self::accepting(Source::Listener(listener), config.into()))
    }

    /// Connections of one shard of a process. They come in at its entrance.
    ///
    /// # Panics
    /// Outside of a tokio runtime with I/O enabled.
    pub fn entered(entrance: Entrance, config: impl Into<NetConfig>) -> Self {
        Self::accepting(Source::Entrance(entrance), config.into())
    }

    fn accepting(source: Source, config: NetConfig) -> Self {
        let half = config.incoming_bytes_in_all / 2;
        let mut net = Self::new(config.incoming_bytes_in_all - half, config);
        let inbox = net.inbox.clone();
        let config = net.config.clone();
        let permits = net.permits.clone();
        let meters = Arc::new(Meters::new(config.client_rates));
        let accepting = Accepting { inbox, config, permits, meters };
        net.accepting = Some(tokio::spawn(accept(source, accepting)));
        net
    }
}

/// Where connections come from.
#[derive(Debug)]
enum Source {
    /// This node alone is there.
    Listener(TcpListener),
    /// It is one of a process' shards.
    Entrance(Entrance),
}

/// Another process has connected.
#[derive(Debug)]
pub(super) struct Incoming {
    pub(super) stream: TcpStream,
    pub(super) from: SocketAddr,
    /// What was read of it already.
    pub(super) begun: Vec<u8>,
}

impl Source {
    async fn next(&mut self) -> Incoming {
        match self {
            Self::Listener(listener) => {
                let (stream, from) = next_of(listener).await;
                Incoming { stream, from, begun: Vec::new() }
            }
            Self::Entrance(entrance) => entrance.next().await,
        }
    }
}

/// The next connection of a listener.
pub(super) async fn next_of(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            // That connection was gone before it was accepted; others are not concerned.
            Err(error) if is_about_one_connection(error.kind()) => {}
            Err(error) => {
                tracing::warn!(%error, "no connection can be accepted for now");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Accepts connections for ever, numbered from 0.
async fn accept(mut source: Source, accepting: Accepting) {
    let config = &accepting.config;
    let admission = Admission::new(config.connections, config.connections_per_address);
    let handshakes = Arc::new(Semaphore::new(config.handshakes));
    let mut accepted = 0;
    loop {
        let permit = handshakes.clone().acquire_owned().await;
        let permit = permit.expect("nobody closes the semaphore");
        let incoming = source.next().await;
        let conn = ConnectionId::accepted(accepted);
        let from = incoming.from.ip();
        accepted += 1;
        match admission.admit(from) {
            Ok(place) => admit(Admitted { conn, incoming, place, permit }, accepting.clone()),
            Err(reason) => tracing::warn!(%from, "closed a connection: {reason}"),
        }
    }
}

/// What all accepted connections have to do with.
#[derive(Debug, Clone)]
struct Accepting {
    inbox: Arc<Inbox>,
    config: Arc<NetConfig>,
    permits: Arc<FramePermits>,
    meters: Arc<Meters>,
}

/// A connection that may go on, and what it takes up of what there may be.
struct Admitted {
    conn: ConnectionId,
    incoming: Incoming,
    place: Place,
    /// Until its handshake is over.
    permit: OwnedSemaphorePermit,
}

fn admit(admitted: Admitted, accepting: Accepting) {
    let Admitted { conn, incoming, place, permit } = admitted;
    let Incoming { stream, from, begun } = incoming;
    if stream.set_nodelay(true).is_err() {
        return; // It is gone already.
    }
    match accepting.config.tls.clone() {
        None => {
            let reading = take_in(conn, from, Stream::Plain(stream), begun, accepting);
            tokio::spawn(keeping(place, reading))
        }
        Some(tls) => tokio::spawn(async move {
            let secured = secure(stream, &tls, accepting.config.handshake_timeout).await;
            drop(permit);
            match secured {
                Ok(stream) => {
                    keeping(place, take_in(conn, from, stream, Vec::new(), accepting)).await;
                }
                Err(reason) => {
                    tracing::warn!(from = %from.ip(), "refused a connection: {reason}");
                }
            }
        }),
    };
}

/// Keeps a connection's place for as long as it is read.
async fn keeping(place: Place, reading: impl Future<Output = ()>) {
    reading.await;
    drop(place);
}

async fn secure(stream: TcpStream, tls: &Tls, timeout: Duration) -> Result<Stream, String> {
    match tokio::time::timeout(timeout, tls.accept(stream)).await {
        Ok(secured) => Ok(Stream::Secured(Box::new(secured?))),
        Err(_) => Err(format!("no TLS handshake within {timeout:?}")),
    }
}

/// Tells the loop of a connection, and reads it. Only now does the loop have to do with it.
fn take_in(
    conn: ConnectionId,
    from: SocketAddr,
    stream: Stream,
    begun: Vec<u8>,
    accepting: Accepting,
) -> impl Future<Output = ()> {
    let Accepting { inbox, config, permits, meters } = accepting;
    let identity = stream.identity();
    let ends = stream.addresses().map(|(here, there)| Ends::new(there, here));
    let (read, write) = stream.split();
    let (stop, stopped) = oneshot::channel();
    let (lifted, is_lifted) = watch::channel(false);
    let of_client = meters.of(identity.as_ref(), from.ip());
    let bounds = Bounds::new(config.rates, of_client, permits, is_lifted);
    inbox.leave(Arrival::Accepted { conn, from, ends, write, identity, stop, lifted });
    async move {
        let reader = Reader::bound(conn, read, &inbox, &config, bounds).having(&begun);
        receive(reader, stopped).await;
    }
}

fn is_about_one_connection(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset | ErrorKind::Interrupted
    )
}
