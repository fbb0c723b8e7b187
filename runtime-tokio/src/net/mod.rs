//! Implements `Net` over TCP, with optional TLS.
//!
//! Each connection has a task that reads bytes and splits them into frames. The event loop writes to sockets directly,
//! which saves a task switch. Buffers are bounded in both directions: a connection is not read while the loop has not
//! taken its frames, and is closed if its peer does not read. `bounds.rs` also limits the rate of clients and the
//! memory of their partial frames. A client in the node's own process can receive frames through memory
//! (`in_process.rs`).
//!
//! ```text
//!   socket ─▶ task of the connection ─▶ inbox ─▶ poll ─▶ loop
//!   socket ◀──────────── flush ◀── outgoing ◀── send ◀──┘
//! ```

#[cfg(feature = "node")]
mod admission;
#[cfg(feature = "node")]
mod bounds;
#[cfg(not(feature = "node"))]
#[path = "unbounded.rs"]
mod bounds;
#[cfg(all(test, feature = "node"))]
mod bounds_tests;
mod connection;
#[cfg(feature = "node")]
mod dispatcher;
#[cfg(all(test, feature = "node"))]
mod dispatcher_tests;
mod in_process;
#[cfg(all(test, feature = "node"))]
mod in_process_tests;
mod inbox;
#[cfg(all(test, feature = "node", feature = "tls"))]
mod limit_tests;
#[cfg(feature = "node")]
mod listener;
#[cfg(feature = "node")]
mod meters;
mod names;
mod outgoing;
mod reader;
mod stream;
#[cfg(all(test, feature = "node"))]
mod tests;
#[cfg(all(test, feature = "node", feature = "tls"))]
mod tls_tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use connection::Connection;
#[cfg(feature = "node")]
pub use dispatcher::{Dispatcher, Entrance};
pub(crate) use in_process::LocalDelivery;
use inbox::{Arrival, Inbox};
pub use names::Names;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use waltz_protocol::access::rate::Rates;
use waltz_protocol::limits::Limits;
use waltz_protocol::net::{Address, ConnectionId};
use waltz_protocol::wire::Frame;
use waltz_runtime::{Net, NetEvent};

use crate::tls::Tls;

/// The limits, timeouts and other settings of TCP connections.
#[derive(Debug, Clone)]
pub struct NetConfig {
    /// What a frame may be at most; a longer one closes its connection.
    pub limits: Limits,
    /// The most bytes a connection may have waiting to be sent before it is closed.
    pub outgoing_bytes: usize,
    /// The most bytes of frames a connection may have waiting for the loop before it is no longer
    /// read; a single read may exceed it alone.
    pub incoming_bytes: usize,
    /// The most bytes that all connections together may have waiting for the loop. Where others
    /// dial, half of it is for frames: when they wait for the loop, no connection is read, though a
    /// single read may exceed it alone. The other half is for what accepted connections have of
    /// frames that are not whole, beyond 32 KiB each.
    pub incoming_bytes_in_all: usize,
    /// How fast an accepted connection is read, until its bounds are lifted.
    pub rates: Rates,
    /// How fast all accepted connections of one client are read together, until their bounds are lifted.
    pub client_rates: Rates,
    /// How many connections may be accepted at the same time; more are closed at once.
    pub connections: usize,
    /// How many of them may come from one address.
    pub connections_per_address: usize,
    /// How many TLS handshakes of accepted connections may be in flight; more wait to be accepted.
    pub handshakes: usize,
    /// What secures every connection; none: they are plain.
    pub tls: Option<Tls>,
    /// Who knows the addresses that names stand for.
    pub names: Names,
    /// How long a dial may take once its name was looked up, its TLS handshake included.
    pub connect_timeout: Duration,
    /// How long the TLS handshake of an accepted connection may take.
    pub handshake_timeout: Duration,
    /// How long the peer has to take what was queued when a connection is closed.
    pub close_timeout: Duration,
}

impl Default for NetConfig {
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            outgoing_bytes: 64 << 20,
            incoming_bytes: 1 << 20,
            incoming_bytes_in_all: 256 << 20,
            rates: Rates::default(),
            client_rates: Rates::default(),
            connections: 10_000,
            connections_per_address: 2_000,
            handshakes: 128,
            tls: None,
            names: Names::default(),
            connect_timeout: Duration::from_secs(5),
            handshake_timeout: Duration::from_secs(5),
            close_timeout: Duration::from_secs(5),
        }
    }
}

impl From<Limits> for NetConfig {
    fn from(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }
}

/// All connections of one node or client. Must be used inside a tokio runtime that has I/O and
/// time enabled. Dropping it ends them all, without waiting for what was queued.
#[derive(Debug)]
pub struct TcpNet {
    config: Arc<NetConfig>,
    inbox: Arc<Inbox>,
    connections: HashMap<ConnectionId, Connection>,
    /// Those that were given something to write since the last flush.
    queued: Vec<ConnectionId>,
    /// Those whose socket took no more.
    blocked: Vec<ConnectionId>,
    /// Ended by this side, not yet told to the loop.
    ended: Vec<NetEvent>,
    /// What was taken from the inbox; empty between polls, kept for its memory.
    arrivals: Vec<Arrival>,
    accepting: Option<JoinHandle<()>>,
    /// What accepted connections share for long frames.
    #[cfg(feature = "node")]
    permits: Arc<bounds::FramePermits>,
    /// Applies to the connections that it dials.
    local_delivery: LocalDelivery,
}

impl TcpNet {
    /// Connections of a process that only dials.
    pub fn dialing(config: impl Into<NetConfig>) -> Self {
        let config = config.into();
        Self::new(config.incoming_bytes_in_all, config)
    }

    /// Up to `whole_bytes` of complete frames may wait for the event loop. The rest of
    /// [`NetConfig::incoming_bytes_in_all`] is for the partial frames of accepted connections.
    fn new(whole_bytes: usize, config: NetConfig) -> Self {
        Self {
            inbox: Arc::new(Inbox::new(config.incoming_bytes, whole_bytes)),
            #[cfg(feature = "node")]
            permits: Arc::new(bounds::FramePermits::new(
                config.incoming_bytes_in_all - whole_bytes,
            )),
            config: Arc::new(config),
            connections: HashMap::new(),
            queued: Vec::new(),
            blocked: Vec::new(),
            ended: Vec::new(),
            arrivals: Vec::new(),
            accepting: None,
            local_delivery: LocalDelivery::Socket,
        }
    }

    pub(crate) fn with_local_delivery(mut self, delivery: LocalDelivery) -> Self {
        self.local_delivery = delivery;
        self
    }

    fn end_overflowing(&mut self, conn: ConnectionId, bytes: usize) {
        self.connections.remove(&conn);
        let limit = self.config.outgoing_bytes;
        let reason =
            format!("the peer does not read: {bytes} bytes wait to be sent, the limit is {limit}");
        self.ended.push(NetEvent::Closed { conn, reason });
    }

    fn take_in(&mut self, arrival: Arrival, events: &mut Vec<NetEvent>) {
        match arrival {
            Arrival::Accepted { conn, from, ends, write, identity, stop, lifted } => {
                self.connections.insert(conn, Connection::accepted(write, ends, stop, lifted));
                events.push(NetEvent::Opened { conn, identity, from: Some(from.ip()) });
            }
            Arrival::Dialed { conn, write, identity } => {
                let Some(connection) = self.connections.get_mut(&conn) else { return };
                connection.opened(write);
                if connection.has_queued() {
                    write_now(conn, connection, &mut self.blocked);
                }
                events.push(NetEvent::Opened { conn, identity, from: None });
            }
            Arrival::Received { conn, frames } => {
                if self.connections.contains_key(&conn) {
                    let received = |frame| NetEvent::Received { conn, frame };
                    events.extend(frames.into_iter().map(received));
                }
            }
            Arrival::Closed { conn, reason } => {
                if self.connections.remove(&conn).is_some() {
                    events.push(NetEvent::Closed { conn, reason });
                }
            }
            Arrival::Refused { conn, reason } => {
                if self.connections.remove(&conn).is_some() {
                    events.push(NetEvent::Refused { conn, reason });
                }
            }
        }
    }
}

impl Net for TcpNet {
    fn connect(&mut self, conn: ConnectionId, address: &Address) {
        let (stop, stopped) = oneshot::channel();
        let earlier = self.connections.insert(conn, Connection::dialing(stop));
        assert!(earlier.is_none(), "a connection is dialled once");
        let inbox = self.inbox.clone();
        let config = self.config.clone();
        tokio::spawn(reader::dial(
            conn,
            address.clone(),
            stopped,
            inbox,
            config,
            self.local_delivery,
        ));
    }

    fn send(&mut self, conn: ConnectionId, frame: Frame) {
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        if !connection.has_queued() {
            self.queued.push(conn);
        }
        connection.queue(frame);
        let bytes = connection.waiting_bytes();
        if bytes > self.config.outgoing_bytes {
            self.end_overflowing(conn, bytes);
        }
    }

    fn close(&mut self, conn: ConnectionId) {
        if let Some(connection) = self.connections.remove(&conn) {
            connection.close(self.config.close_timeout);
        }
    }

    fn lift_bounds(&mut self, conn: ConnectionId) {
        if let Some(connection) = self.connections.get(&conn) {
            connection.lift_bounds();
        }
    }

    fn flush(&mut self) {
        for conn in self.queued.drain(..) {
            if let Some(connection) = self.connections.get_mut(&conn) {
                write_now(conn, connection, &mut self.blocked);
            }
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>, events: &mut Vec<NetEvent>) -> Poll<()> {
        let connections = &mut self.connections;
        self.blocked.retain(|conn| {
            connections
                .get_mut(conn)
                .is_some_and(|connection| connection.poll_write(cx).is_pending())
        });
        let before = events.len();
        events.append(&mut self.ended);
        let mut arrivals = std::mem::take(&mut self.arrivals);
        while events.len() == before && self.inbox.poll_take(cx, &mut arrivals).is_ready() {
            arrivals.drain(..).for_each(|arrival| self.take_in(arrival, events));
        }
        self.arrivals = arrivals;
        if events.len() == before { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl Drop for TcpNet {
    fn drop(&mut self) {
        if let Some(accepting) = &self.accepting {
            accepting.abort();
        }
    }
}

fn write_now(conn: ConnectionId, connection: &mut Connection, blocked: &mut Vec<ConnectionId>) {
    if connection.is_blocked() {
        return; // It is among the blocked already.
    }
    connection.write();
    if connection.is_blocked() {
        blocked.push(conn);
    }
}
