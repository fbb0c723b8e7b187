//! The names of peers and connections: addresses, connection ids and the paths of TLS files.

pub mod address;
pub mod tls;

pub use address::Address;
use serde::{Deserialize, Serialize};

/// Identifies a connection until the process restarts. The state machine numbers outgoing connections and the runtime
/// numbers accepted ones, without collisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConnectionId(u64);

impl ConnectionId {
    const DIALED: u64 = 1 << 63;

    /// The machine's `n`-th dial.
    pub fn dialed(n: u64) -> Self {
        Self(n | Self::DIALED)
    }

    /// The runtime's `n`-th accepted connection.
    pub fn accepted(n: u64) -> Self {
        Self(n & !Self::DIALED)
    }

    /// Which dial, or which accepted connection, it is.
    pub fn number(self) -> u64 {
        self.0 & !Self::DIALED
    }

    /// Whether this side dialled.
    pub fn is_dialed(self) -> bool {
        self.0 & Self::DIALED != 0
    }
}
