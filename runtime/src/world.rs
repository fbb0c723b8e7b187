//! The traits through which an event loop reaches the network, journal, coordinator, archive and clock. All are
//! poll-based, so a loop is `Send` exactly when its parts are.

#[cfg(feature = "node")]
mod node_ports;

use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

#[cfg(feature = "node")]
pub use node_ports::{
    AccessPort, ArchiveEvent, ArchivePort, CoordinatorPort, JournalEvent, JournalPort, Observer,
};
use waltz_protocol::access::Identity;
use waltz_protocol::net::tls::TlsFiles;
use waltz_protocol::net::{Address, ConnectionId};
use waltz_protocol::time::{Time, WallTime};
use waltz_protocol::wire::{Frame, Version};

/// Something that happened on the network.
#[derive(Debug)]
pub enum NetEvent {
    /// A dial succeeded, or another process connected.
    Opened {
        /// The connection.
        conn: ConnectionId,
        /// Whom the other end has proved to be.
        identity: Option<Identity>,
        /// Where it is, if it has connected from a network that has such addresses.
        from: Option<IpAddr>,
    },
    /// A whole frame came. Within one connection frames come in the order they were sent.
    Received {
        /// The connection.
        conn: ConnectionId,
        /// The frame, split by [`waltz_protocol::wire::split_frame`].
        frame: Frame,
    },
    /// The connection ended, could not be made, or sent what is no frame. Its last event.
    Closed {
        /// The connection.
        conn: ConnectionId,
        /// Why, for people.
        reason: String,
    },
    /// A dial was turned away: the host is there, and no process listens at the address. The
    /// connection's last event.
    Refused {
        /// The connection.
        conn: ConnectionId,
        /// Why, for people.
        reason: String,
    },
}

/// Connections of one process. Bounded: a transport stops reading a connection whose frames the
/// loop has not taken yet.
pub trait Net: Send + 'static {
    /// Starts dialling; `Opened`, `Refused` or `Closed` follows.
    fn connect(&mut self, conn: ConnectionId, address: &Address);
    /// Queues a frame; nothing is written before `flush`.
    fn send(&mut self, conn: ConnectionId, frame: Frame);
    /// Closes after what was queued is written. No `Closed` event follows.
    fn close(&mut self, conn: ConnectionId);
    /// Bounds a connection no longer in what it may bring: a node of the cluster is at its other
    /// end. A transport that bounds nobody has nothing to do.
    fn lift_bounds(&mut self, _conn: ConnectionId) {}
    /// Writes what was queued: one vectored write a connection, the rest when it is writable.
    fn flush(&mut self);
    /// Ready as soon as at least one event was pushed to `events`.
    fn poll(&mut self, cx: &mut Context<'_>, events: &mut Vec<NetEvent>) -> Poll<()>;
}

/// A clock with a single resettable deadline.
pub trait Timer: Send + 'static {
    /// This process' monotonic time.
    fn now(&self) -> Time;
    /// What the machine's clock shows, if there is one. People set it: it may jump, and be wrong.
    fn wall_time(&self) -> Option<WallTime> {
        None
    }
    /// Ready once `deadline` has come. A new deadline replaces the one before; `None`: never.
    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Option<Time>) -> Poll<()>;
}

/// The tasks, network, time and randomness that a client runs on.
///
/// `Client::connect` uses the current tokio runtime, so most applications don't need this trait. `Client::connect_on`
/// accepts another implementation, such as the simulator's. `Client` itself is not generic over the runtime.
pub trait Runtime: Clone + Send + Sync + 'static {
    /// The network transport.
    type Net: Net;
    /// The clock and timer.
    type Timer: Timer;

    /// Returns this runtime configured to connect over TLS, with the certificates and key in `files`.
    ///
    /// # Errors
    /// When the files are unreadable or invalid. The default implementation has no TLS, and always fails.
    fn secured(self, files: &TlsFiles) -> Result<Self, String> {
        let path = files.authorities.display();
        Err(format!("this runtime has no TLS support, so it can't use {path}"))
    }

    /// Spawns a detached task, which runs to completion in the background.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static);
    /// Like [`Self::spawn`]. A runtime that boxes its tasks overrides this, and saves a second box.
    fn spawn_boxed(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.spawn(task);
    }
    /// Creates a transport for outbound connections. It does not listen.
    fn net(&self) -> Self::Net;
    /// Creates an independent timer.
    fn timer(&self) -> Self::Timer;
    /// Returns 64 random bits. The simulator derives them from its seed.
    fn random(&self) -> u64;
    /// Runs `work`, which may block, and returns its result. It runs on another thread, or inline in the simulator.
    fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + Send;
}

/// The durable record of the oldest protocol version that a node accepts.
pub trait ProtocolPort: Send + std::fmt::Debug {
    /// Replaces the version. This happens once for each upgrade, so it may block.
    fn record(&mut self, version: Version);
}
