//! The output buffer of a state machine inside a node: outbound messages, and events for the component that owns it.
//!
//! A session, a partition's mounts and a partition's server each produce their own messages. The owner forwards them
//! without inspecting them, and the node sends them.

use bytes::Bytes;
use waltz_protocol::id::NodeId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::{ServerReply, ToReplica};

use crate::{ArchiveRead, ArchiveTicket};

/// A message of one machine to another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutboundMessage {
    ToReplica {
        node: NodeId,
        /// What is asked.
        request: ToReplica,
        /// Records, or nothing.
        payload: Bytes,
    },
    /// To a client.
    Reply {
        conn: ConnectionId,
        /// What it is told.
        reply: ServerReply,
        /// Records, or nothing.
        payload: Bytes,
    },
    /// To the archive, for trimmed records. It answers the partition's server.
    ReadArchive {
        /// Whose read it is.
        ticket: ArchiveTicket,
        /// What is wanted.
        read: ArchiveRead,
    },
    /// To the archive, for a page of a search. It answers the partition's server.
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
    /// What its owner has to know or do.
    pub news: Vec<Event>,
}

impl<Event> Outputs<Event> {
    /// Nothing yet.
    pub const fn new() -> Self {
        Self { letters: Vec::new(), news: Vec::new() }
    }

    /// Queues an outbound message.
    pub fn send(&mut self, letter: OutboundMessage) {
        self.letters.push(letter);
    }

    /// Tells the owner something.
    pub fn push(&mut self, news: Event) {
        self.news.push(news);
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
    fn extend<All: IntoIterator<Item = Event>>(&mut self, news: All) {
        self.news.extend(news);
    }
}
