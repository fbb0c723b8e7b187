//! The handshake messages: the dialler identifies itself, and the acceptor chooses the protocol version.
//!
//! ```text
//! dialler ── Hello {oldest, newest, cluster, who} ─────────────────────────▶ acceptor
//!         ◀── Welcome {version, cluster, node}, or Refused {reason} and the end ──
//! ```
//!
//! `Hello` is the same in all versions. The dialler sends requests and the acceptor replies, so two nodes that
//! replicate to each other have a connection in each direction. Each side sends `Ping` on an idle connection and closes
//! a silent one: a node after 2.5 s, a client after 3 s.
//!
//! A node that has dialled another node then sends `Message::Council`, with its address and the voters of the metadata
//! quorum. This tells a node with an empty disk that it belongs to a cluster. The receiver replies with the same
//! message if it sees its own node id, the voters of another cluster, or voters from before a recovery by force. A node
//! that finds its id registered by another process probes that process in the same way. If the reply names another
//! address, the later process stops.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::access::AccessRefusal;
use crate::id::{ClientId, ClusterKey, NodeId};
use crate::version::{UNFINISHED_UPGRADE, Version};

/// Opens a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The oldest version the dialler speaks.
    pub oldest: Version,
    /// The newest.
    pub newest: Version,
    /// Its cluster, unless it is a client that takes whichever it finds.
    pub cluster: Option<ClusterKey>,
    /// Who dials.
    pub who: Who,
}

/// Who dials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Who {
    /// Another node of the cluster.
    Node(NodeId),
    /// A client.
    Client(ClientId),
}

/// The hello was accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The version both speak from now on.
    pub version: Version,
    /// The cluster.
    pub cluster: ClusterKey,
    /// Who answers.
    pub node: NodeId,
}

/// Why a node refused or closed a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum Refusal {
    /// The two share no protocol version.
    #[error("no common protocol version: the node accepts {oldest} to {newest}; {}", advice(*.newest))]
    Version {
        /// The oldest version the refusing side speaks.
        oldest: Version,
        /// The newest version the refusing side speaks.
        newest: Version,
    },
    /// The dialler belongs to another cluster.
    #[error("this node belongs to cluster {0}; check the address and the cluster name")]
    Cluster(ClusterKey),
    /// The dialler sent a message that its role or the protocol does not allow.
    #[error("the connection broke the protocol")]
    Protocol,
    /// The dialler was denied access.
    #[error("access denied: {0}")]
    Access(AccessRefusal),
    /// The node has reached its client limit.
    #[error(
        "this node has {most} clients, which is its limit; try again later, or raise the limit"
    )]
    Full {
        /// The client limit.
        most: u32,
    },
}

impl Refusal {
    /// Whether the refusal is temporary, so that a retry may succeed.
    pub fn passes(&self) -> bool {
        matches!(self, Self::Full { .. })
    }
}

/// What to do about a node that speaks no common version, and none after `newest`.
fn advice(newest: Version) -> &'static str {
    match newest < Version::PREVIOUS {
        true => UNFINISHED_UPGRADE,
        false => "install the newer release on the older side, as docs/upgrading.md describes",
    }
}

/// Chooses the newest version that the dialler speaks and the node accepts.
///
/// # Errors
/// [`Refusal::Version`] when there is none.
pub fn agree(hello: &Hello, accepted: RangeInclusive<Version>) -> Result<Version, Refusal> {
    let (oldest, newest) = accepted.into_inner();
    let version = hello.newest.min(newest);
    if version < hello.oldest || version < oldest {
        return Err(Refusal::Version { oldest, newest });
    }
    Ok(version)
}
