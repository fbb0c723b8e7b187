//! The output buffer of a state machine inside a node: outbound messages, and events for the component that owns it.
//!
//! A session, a partition's mounts and a partition's server each produce their own messages. The owner forwards them
//! without inspecting them, and the node sends them.

use bytes::Bytes;
use waltz_protocol::id::NodeId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::{ServerReply, ToReplica};

use crate::{ArchiveRead, ArchiveTicket};

/// A message that a state machine sends to a replica, a client or the archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutboundMessage {
    ToReplica {
        node: NodeId,
        /// The request to the replica.
        request: ToReplica,
        /// Records, or nothing.
        payload: Bytes,
    },
    /// To a client.
    Reply {
        conn: ConnectionId,
        /// The reply to the client.
        reply: ServerReply,
        /// Records, or nothing.
        payload: Bytes,
    },
    /// Asks the archive for trimmed records. The result goes to the partition's server.
    ReadArchive {
        /// Identifies the read and the session that requested it.
        ticket: ArchiveTicket,
        /// The records to read.
        read: ArchiveRead,
    },
    /// Asks the archive for a page of search results. The result goes to the partition's server.
    SearchArchive {
        ticket: ArchiveTicket,
        creation: waltz_protocol::id::CreationId,
        search: Box<waltz_protocol::search::Search>,
    },
}

impl OutboundMessage {
    /// A reply without records.
    pub fn reply(conn: ConnectionId, reply: ServerReply) -> Self {
        Self::Reply { conn, reply, payload: Bytes::new() }
    }
}

/// The outbound messages and the events of one step, each in the order in which they were produced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outputs<Event> {
    pub letters: Vec<OutboundMessage>,
    /// The events for the component that owns the state machine.
    pub news: Vec<Event>,
}

impl<Event> Outputs<Event> {
    /// Creates an empty buffer.
    pub const fn new() -> Self {
        Self { letters: Vec::new(), news: Vec::new() }
    }

    /// Queues an outbound message.
    pub fn send(&mut self, message: OutboundMessage) {
        self.letters.push(message);
    }

    /// Queues an event for the owning component.
    pub fn push(&mut self, event: Event) {
        self.news.push(event);
    }

    /// Forwards the outbound messages of a nested state machine, and returns its events.
    #[inline]
    pub fn pass_on<Other>(&mut self, mut outputs: Outputs<Other>) -> Vec<Other> {
        match self.letters.is_empty() {
            _ if outputs.letters.is_empty() => {}
            true => self.letters = outputs.letters,
            false => self.letters.append(&mut outputs.letters),
        }
        outputs.news
    }
}

impl<Event> Default for Outputs<Event> {
    fn default() -> Self {
        Self::new()
    }
}

impl<Event> Extend<Event> for Outputs<Event> {
    fn extend<All: IntoIterator<Item = Event>>(&mut self, events: All) {
        self.news.extend(events);
    }
}
