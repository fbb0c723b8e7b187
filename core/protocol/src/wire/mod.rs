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
//! The encoding numbers the variants of an enum in their order, so changing that order needs a new protocol version.
//! Versions 15 and 16 encode all messages alike.

mod client;
mod frame;
mod health;
mod hello;
mod inspection;
pub mod job_errors;
mod preface;
mod refusals;
mod replica;
mod rights;
mod scope;
pub mod stalls;
mod status;
mod token;
mod trend;

use bytes::Bytes;
pub use client::{ClientRequest, FeedMode, NameCheck, Receipt, ServerReply, Skip};
pub use frame::{FRAME_HEADER_BYTES, Frame, FrameError, announced_frame_bytes, split_frame};
pub use health::{HealthMeasurements, NodeHealth, Sickness};
pub use hello::{Hello, Refusal, Welcome, Who, agree};
pub use inspection::{NodeInfo, NodeInspection, NodeRegistration, ReplicaInspection};
pub use preface::{PREFACE_BYTES, may_be_preface, preface, shard_of};
pub use refusals::{AppendRefusal, FetchRefusal, MountRefusal, OverLimit, ReadOnly};
pub use replica::{FromReplica, MAX_RANGES, ReplicaAnswer, ReplicaRequest, ToReplica};
use serde::{Deserialize, Serialize};
pub use status::{
    ConsumerLag, ConsumerStatus, Lineages, NodeStatus, NodeTrend, PartitionStatus, ReplicaStage,
    ReplicaStatus, Shortage,
};
use thiserror::Error;
pub use trend::TrendStep;

use crate::cluster::Voters;
pub use crate::cluster::{
    ClusterView, KnownPartition, NodeView, OperatorRefusal, OperatorRequest, PartitionView,
    TrimOptions,
};
use crate::codec::crc::crc32c;
use crate::codec::encoding;
pub use crate::coordinator::{CoordinatorRefusal, FromCoordinator, ToCoordinator};
use crate::id::{Mark, NodeId};
use crate::limits::Limits;
use crate::net::Address;
use crate::time::WallTime;
pub use crate::version::{UNFINISHED_UPGRADE, Version};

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
    /// Like `ToReplica`, for a request that precedes the replica's join.
    ToReplicaWithGoal {
        request: ToReplica,
        /// The server's committed mark. A restarted node is ready once its replica has synced the log up to it.
        goal: Mark,
    },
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
}

/// A message is too long for a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("message of {bytes} bytes is over the frame limit of {limit}")]
pub struct TooLong {
    /// The message's length in bytes.
    pub bytes: usize,
    /// The maximum length in bytes.
    pub limit: u32,
}

/// The longest head, in bytes: what is longer is sent as [`Message::Long`].
const HEAD_BYTES: usize = 4 << 10;

impl Message {
    /// Encodes the message. A long message without a payload is sent as one.
    ///
    /// # Errors
    /// When the message exceeds the frame limits.
    pub fn framed(&self, payload: Bytes) -> Result<Frame, TooLong> {
        let Limits { frame_head, frame_payload, .. } = Limits::default();
        let frame = self.with(payload);
        let bytes = frame.head.len();
        let is_long = bytes > HEAD_BYTES && frame.payload.is_empty();
        let limit = if is_long { frame_payload } else { frame_head };
        if bytes > limit as usize {
            return Err(TooLong { bytes, limit });
        }
        match is_long {
            true => Ok(Self::Long { checksum: crc32c(&frame.head) }.with(frame.head)),
            false => Ok(frame),
        }
    }

    /// Like [`Self::framed`], for a message that is known to fit a frame's head.
    pub fn with(&self, payload: Bytes) -> Frame {
        Frame { head: encoding::encoded(self).into(), payload }
    }

    /// Like [`Self::with`], without a payload.
    pub fn frame(&self) -> Frame {
        self.with(Bytes::new())
    }

    /// Decodes the head of a frame.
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

impl Frame {
    /// Whether the frame's message is its payload.
    pub fn is_long(&self) -> bool {
        !self.payload.is_empty() && matches!(Message::decode(&self.head), Ok(Message::Long { .. }))
    }

    /// Decodes the frame. Returns the message and its records.
    ///
    /// # Errors
    /// When the frame is damaged, or has no message.
    pub fn open(self) -> Result<(Message, Bytes), MessageError> {
        match (Message::decode(&self.head)?, self.payload) {
            (Message::Long { checksum: found }, message) => {
                let computed = crc32c(&message);
                if found != computed {
                    return Err(MessageError::Damaged { bytes: message.len(), found, computed });
                }
                Ok((Message::decode(&message)?, Bytes::new()))
            }
            opened => Ok(opened),
        }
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
        assert!(frame.is_long());
        assert_eq!(frame.clone().open(), Ok((long(2 << 20), Bytes::new())));
        let short = Frame { payload: frame.payload.slice(1..), ..frame };
        assert!(matches!(short.open(), Err(MessageError::Damaged { .. })));
    }

    #[test]
    fn a_short_message_is_a_head() {
        let message = long(100);
        let payload = Bytes::from_static(b"records");
        let frame = message.framed(payload.clone()).expect("it is short");
        assert_eq!(frame, message.with(payload.clone()));
        assert_eq!(frame.open(), Ok((message, payload)));
    }
}
