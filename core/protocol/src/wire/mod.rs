//! The wire protocol: frames, the handshake and all messages. Clients, servers, replicas and the embedded coordinator
//! use it over ordered byte streams.
//!
//! A frame has a small head (postcard) and a payload (records, framed without copying). A message over 4 KiB, such as
//! the description of a whole cluster, is sent as a payload ([`Message::Long`]). Only nodes and admins may send one,
//! which limits the memory that an unknown peer can make a node use.
//!
//! | module | messages |
//! |---|---|
//! | `hello` | handshake and version negotiation |
//! | `client` | appends, mounts and feeds |
//! | `replica` | opening a session, catch-up and replication |
//!
//! Coordinator messages and admin requests are defined in `coordinator` and `cluster`; this module only carries them.
//!
//! `versions` lists the protocol version that introduced each message, and downgrades messages for older peers.

pub mod attachment;
mod client;
mod frame;
mod hello;
mod inspection;
mod preface;
mod replica;
mod rights;
mod scope;
pub mod stalls;
mod status;
mod token;
mod trend;
mod versions;

use bytes::Bytes;
pub use client::{
    AppendRefusal, ClientRequest, FeedMode, FetchRefusal, MountRefusal, Receipt, ServerReply, Skip,
};
pub use frame::{FRAME_HEADER_BYTES, Frame, FrameError, announced_frame_bytes, split_frame};
pub use hello::{Hello, Refusal, Welcome, Who, agree};
pub use inspection::{NodeInfo, NodeInspection, NodeRegistration, ReplicaInspection};
pub use preface::{PREFACE_BYTES, may_be_preface, preface, shard_of};
pub use replica::{FromReplica, MAX_RANGES, ReplicaAnswer, ReplicaRequest, ToReplica};
use serde::{Deserialize, Serialize};
pub use status::{
    ConsumerLag, ConsumerStatus, Lineages, NodeStatus, NodeTrend, PartitionStatus, ReplicaStatus,
};
use thiserror::Error;
pub use trend::TrendStep;
pub use versions::records_for;

use crate::cluster::Voters;
pub use crate::cluster::{
    ClusterView, KnownPartition, NodeView, OperatorRefusal, OperatorRequest, PartitionView,
};
use crate::codec::crc::crc32c;
use crate::codec::encoding;
pub use crate::coordinator::{CoordinatorRefusal, FromCoordinator, ToCoordinator};
use crate::id::NodeId;
use crate::limits::Limits;
use crate::net::Address;
use crate::time::WallTime;
pub use crate::version::{Unspoken, Version};

/// The head of every frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// First on a connection, by the dialler.
    Hello(Hello),
    /// The answer to a hello.
    Welcome(Welcome),
    /// The other answer; the connection is closed after it.
    Refused(Refusal),
    /// Is anyone there? Sent on an idle connection.
    Ping,
    /// Someone is.
    Pong,
    /// Client to server.
    Client(ClientRequest),
    /// Server to client.
    Server(ServerReply),
    /// Server to storage node.
    ToReplica(ToReplica),
    /// Storage node to server.
    FromReplica(FromReplica),
    /// Node to coordinator.
    ToCoordinator(ToCoordinator),
    /// Coordinator to node.
    FromCoordinator(FromCoordinator),
    /// A message that is too long for a head: it is the frame's payload. So heads, which anybody may send
    /// before the node knows who that is, stay small.
    Long {
        /// The payload's CRC32C.
        checksum: u32,
    },
    /// What the clock of the node shows that accepted the connection, to the node that dialled.
    Clock {
        /// What it shows.
        time: WallTime,
    },
    /// The dialling node's address and, if it knows them, the voters. A receiver with the same node id replies with its
    /// own.
    Council {
        /// Who says so.
        node: NodeId,
        /// The node's address.
        address: Address,
        /// The voters.
        seats: Option<Voters>,
    },
    /// How long has the node that accepted the connection not heard this one?
    AskHeard {
        /// Whom.
        node: NodeId,
    },
    /// So long.
    Heard {
        /// Whom.
        node: NodeId,
        /// For how many milliseconds; the highest number: it has no connection to it.
        silence_ms: u32,
    },
    /// The node that accepted the connection stops: others may take over what it served.
    Leaving,
}

/// A frame's head is not a message of the agreed version.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum MessageError {
    /// It is no message, or more than one.
    #[error("message of {bytes} bytes can't be decoded: {error}")]
    Malformed {
        /// How long the head is.
        bytes: usize,
        /// What postcard says.
        error: String,
    },
    /// It is not what was sent.
    #[error("long message of {bytes} bytes has checksum {found:08x}, computed {computed:08x}")]
    Damaged {
        /// How long it is.
        bytes: usize,
        /// As sent.
        found: u32,
        /// As computed.
        computed: u32,
    },
    /// It is a long one, of a client that is no operator.
    #[error("long message of {bytes} bytes from a client without the role admin")]
    NotAdmin {
        /// How long it is.
        bytes: usize,
    },
    /// It is one of a later version.
    #[error("message of protocol version {since}, where version {agreed} was agreed on")]
    TooNew {
        /// The version that it came with.
        since: Version,
        /// The version of the connection.
        agreed: Version,
    },
}

/// A message is too long for a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("message of {bytes} bytes is over the frame limit of {limit}")]
pub struct TooLong {
    /// The message's length in bytes.
    pub bytes: usize,
    /// The maximum length in bytes.
    pub limit: u32,
    /// The newest version that this program speaks: no older one takes longer messages.
    pub agreed: Version,
}

/// The longest head, in bytes: what is longer is sent as [`Message::Long`].
const HEAD_BYTES: usize = 4 << 10;

impl Message {
    /// The message as a frame; without a payload a long one is sent as one.
    ///
    /// # Errors
    /// When no frame takes it.
    pub fn framed(&self, payload: Bytes) -> Result<Frame, TooLong> {
        let Limits { frame_head, frame_payload, .. } = Limits::default();
        let frame = self.with(payload);
        let bytes = frame.head.len();
        let is_long = bytes > HEAD_BYTES && frame.payload.is_empty();
        let limit = if is_long { frame_payload } else { frame_head };
        if bytes > limit as usize {
            return Err(TooLong { bytes, limit, agreed: Version::NEWEST });
        }
        match is_long {
            true => Ok(Self::Long { checksum: crc32c(&frame.head) }.with(frame.head)),
            false => Ok(frame),
        }
    }

    /// The message that came, and what came along, after [`Self::decode`] of a frame's head: a long one
    /// is the frame's payload.
    ///
    /// # Errors
    /// When the payload is damaged, or no message.
    pub fn open(self, payload: Bytes) -> Result<(Self, Bytes), MessageError> {
        let Self::Long { checksum: found } = self else { return Ok((self, payload)) };
        let bytes = payload.len();
        let computed = crc32c(&payload);
        if found != computed {
            return Err(MessageError::Damaged { bytes, found, computed });
        }
        Ok((Self::decode(&payload)?, Bytes::new()))
    }

    /// The message as a frame with a payload.
    pub fn with(&self, payload: Bytes) -> Frame {
        Frame { head: encoding::encoded(self).into(), payload }
    }

    /// The message as a frame without a payload.
    pub fn frame(&self) -> Frame {
        self.with(Bytes::new())
    }

    /// The message in a frame's head; its checksum was verified before.
    ///
    /// # Errors
    /// When the bytes are no message, or more than one.
    pub fn decode(head: &[u8]) -> Result<Self, MessageError> {
        let error = |error: String| MessageError::Malformed { bytes: head.len(), error };
        let (message, rest) =
            postcard::take_from_bytes(head).map_err(|reason| error(reason.to_string()))?;
        if !rest.is_empty() {
            return Err(error(format!("{} bytes are left over", rest.len())));
        }
        Ok(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A message of about so many bytes.
    fn long(bytes: usize) -> Message {
        let value = Some(vec![7; bytes].into());
        let request = 1;
        let key = "loads".to_owned();
        let expected = None;
        let lease = None;
        let set = ToCoordinator::CompareAndSet { request, key, expected, value, lease };
        Message::ToCoordinator(set)
    }

    #[test]
    fn a_long_message_travels_as_a_payload() {
        assert!(long(9 << 20).framed(Bytes::new()).is_err(), "it fits no frame");
        let frame = long(2 << 20).framed(Bytes::new()).expect("it is a payload");
        let head = Message::decode(&frame.head).expect("a head");
        assert_eq!(head.clone().open(frame.payload.clone()), Ok((long(2 << 20), Bytes::new())));
        let short = frame.payload.slice(1..);
        assert!(matches!(head.open(short), Err(MessageError::Damaged { .. })));
    }

    #[test]
    fn a_short_message_is_a_head() {
        let message = long(100);
        let payload = Bytes::from_static(b"records");
        let frame = message.framed(payload.clone()).expect("it is short");
        assert_eq!(frame, message.with(payload.clone()));
        assert_eq!(message.clone().open(payload.clone()), Ok((message, payload)));
    }
}
