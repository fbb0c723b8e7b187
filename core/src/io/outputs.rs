//! The outputs of a machine's step: letters for others, and news for its owner.
//!
//! A session, the mounts of a partition and a partition's server each write their own letters.
//! Whoever owns the machine passes them on unopened, and the node posts them.

use bytes::Bytes;

use crate::id::NodeId;
use crate::io::{ArchiveRead, ArchiveTicket, ConnectionId};
use crate::wire::{ServerReply, ToReplica};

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
}

impl OutboundMessage {
    /// A reply without records.
    pub fn reply(conn: ConnectionId, reply: ServerReply) -> Self {
        Self::Reply { conn, reply, payload: Bytes::new() }
    }
}

/// What comes of a machine's step, both parts in order.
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

    /// Writes a letter.
    pub fn send(&mut self, letter: OutboundMessage) {
        self.letters.push(letter);
    }

    /// Tells the owner something.
    pub fn push(&mut self, news: Event) {
        self.news.push(news);
    }

    /// Passes on the letters of a machine that this one owns. What is left is for this one.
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
