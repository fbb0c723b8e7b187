//! The interface between a node's state machine and the runtime that performs its I/O.
//!
//! The state machine takes one [`Input`] at a time and pushes [`Effect`]s. It has no other output and never blocks. The
//! order of effects matters only among sends on one connection and among entries of one journal.
//!
//! [`journal`] and [`index`] define the entries and jobs in the effects, [`outputs`] the buffer in which the state
//! machines inside a node return messages and events, and [`transcript`] their readable form.

#![allow(missing_docs, reason = "only this workspace reads it")]

pub mod index;
pub mod journal;
pub mod outputs;
pub mod transcript;

use core::net::IpAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_protocol::access::{AccessConfig, Identity, TokenHash};
use waltz_protocol::id::{CreationId, Mark, PartitionId, SessionId, TransactionId};
use waltz_protocol::net::{Address, ConnectionId};
use waltz_protocol::report::{Level, Report};
use waltz_protocol::search::Search;
use waltz_protocol::time::{Random, Time, WallTime};
use waltz_protocol::wire::{Frame, FromCoordinator, ToCoordinator};

use crate::index::{IndexEvent, IndexJob};
use crate::journal::{Entry, Place};

/// The caller of one of this node's roles: another role of the same process, or a peer. Messages
/// between roles of one process are delivered within the step, without a socket or an encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Caller {
    /// This process.
    Local,
    /// Whoever is at the other end.
    Peer(ConnectionId),
}

/// Numbers the entries given to the journal, and separately the reads asked of it; from 1, by one.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Ticket(pub u64);

/// Something that happened to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    /// A dialled connection was made, or another process connected.
    Opened {
        /// The connection.
        conn: ConnectionId,
        /// Whom the other end has proved to be.
        identity: Option<Identity>,
        /// Where it is, if it has connected from a network that has such addresses.
        from: Option<IpAddr>,
    },
    /// A whole frame came.
    Received {
        /// The connection.
        conn: ConnectionId,
        /// The frame; its lengths and head checksum were verified.
        frame: Frame,
    },
    /// A connection ended, or could not be made. Nothing more comes of it.
    Closed {
        /// The connection.
        conn: ConnectionId,
        /// Why, for people.
        reason: String,
    },
    /// A dial was turned away: the host is there, and no process listens at the address. The
    /// connection's last input.
    Refused {
        /// The connection.
        conn: ConnectionId,
        /// Why, for people.
        reason: String,
    },
    /// All entries up to a ticket are durable.
    Durable {
        /// The highest durable ticket.
        up_to: Ticket,
        /// Where the bodies of the newly durable entries that have one are, in ticket order.
        places: Vec<(Ticket, Place)>,
    },
    /// A write or sync failed: this journal is finished and the node must stop.
    JournalFailed {
        /// What failed, for people.
        error: String,
    },
    /// A read ended.
    Read {
        /// The read's ticket.
        ticket: Ticket,
        /// The bodies read, one for each place asked for, in order. They were not verified.
        result: Result<Vec<Bytes>, String>,
    },
    /// The time asked for has come.
    Timer,
    /// All inputs at hand were given: send what was held back to be batched.
    EndOfTurn,
    /// Stop cleanly: hand over what is served, release the lease.
    Shutdown,
    /// Something came of a coordinator outside of the cluster.
    Coordinator(CoordinatorEvent),
    /// A read of the archive ended.
    ArchiveRead {
        /// The read.
        ticket: ArchiveTicket,
        /// Records from the first one wanted on, end to end. They were not verified.
        result: Result<Bytes, ArchiveFailure>,
    },
    /// The journal's disk ran out of space for the next segment, or has space again. Initially it has space.
    Space {
        /// It has none.
        is_full: bool,
    },
    /// An operator has changed who may do what.
    Access {
        /// The rules from now on.
        rules: AccessConfig,
    },
    /// What the machine's clock shows; told at first and again from time to time, as people set it.
    Clock {
        /// What it shows.
        time: WallTime,
    },
    /// The flight recorder's replacement for a `Received` whose frame has a client's token. It has the same
    /// effects, because a node uses only the hash of a token.
    ReceivedToken {
        /// The connection.
        conn: ConnectionId,
        /// The frame, with an empty token.
        frame: Frame,
        /// The hash of the token that the client sent.
        hash: TokenHash,
    },
    /// A job on the stored index has ended.
    Index(IndexEvent),
}

/// Identifies an archive read and the session that requested it. Only that session receives the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ArchiveTicket {
    /// The partition.
    pub partition: PartitionId,
    /// The session that serves it.
    pub session: SessionId,
    /// Numbers its reads.
    pub request: u64,
}

/// A request to the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveRead {
    /// Which log of the partition.
    pub creation: CreationId,
    /// The first record.
    pub first: TransactionId,
    /// The last record to read, if the size limit allows.
    pub to: Mark,
    /// How many bytes at most; at least one record is wanted.
    pub max_bytes: u32,
}

/// Why an archive read returned no records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveFailure {
    /// It does not have the first record.
    Lacks,
    /// It can't be read now.
    Failed {
        /// Why, for people.
        reason: String,
    },
}

/// An event from an external coordinator, such as etcd or ZooKeeper.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CoordinatorEvent {
    /// It can be asked. What was asked before and not answered is not answered any more.
    Connected,
    /// It answered, or a watched key changed.
    Message(FromCoordinator),
    /// It can't be asked for now.
    Lost {
        /// Why, for people.
        reason: String,
    },
}

/// An action that a node asks its runtime to perform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Dial; answered by `Opened`, `Refused` or `Closed`.
    Connect {
        /// The connection's name from now on.
        conn: ConnectionId,
        /// Whom to dial.
        address: Address,
    },
    /// Send a frame, in order after earlier ones of the connection.
    Send {
        /// The connection; a closed one swallows the frame.
        conn: ConnectionId,
        /// What to send.
        frame: Frame,
    },
    /// Close once everything sent before was written. No `Closed` comes back.
    Close {
        /// The connection.
        conn: ConnectionId,
        /// Why, for the log.
        reason: String,
    },
    /// Add an entry to the journal, after earlier ones; answered by `Durable`.
    Append {
        /// The entry.
        entry: Entry,
        /// Its ticket.
        ticket: Ticket,
    },
    /// Read the bodies at these places of the journal; answered by `Read`.
    Read {
        /// The read's ticket.
        ticket: Ticket,
        /// Which bodies.
        places: Vec<Place>,
    },
    /// Read trimmed records from the archive; answered by `ArchiveRead`.
    ReadArchive {
        /// The read.
        ticket: ArchiveTicket,
        /// What is wanted.
        read: ArchiveRead,
    },
    /// No segment below this one is needed any more, neither its entries nor its bodies.
    Release {
        /// The lowest segment that is needed.
        below: u32,
    },
    /// Send `Timer` at this time. A later one replaces an earlier one.
    WakeAt(Time),
    /// Something an operator should see in the log.
    Report(Report),
    /// Stop this node: it must not go on.
    Stop {
        /// Why, for people.
        reason: String,
    },
    /// Ask a coordinator outside of the cluster, in order after what was asked before; answered by
    /// `Coordinator`.
    Coordinate(ToCoordinator),
    /// Bound an accepted connection no longer in what clients' ones are bounded in: a node of the
    /// cluster is at its other end.
    LiftBounds {
        /// The connection.
        conn: ConnectionId,
    },
    /// A later recovery may begin with this segment of the journal: a checkpoint begins in it that is
    /// complete, durable and was read back.
    ReplayFrom {
        /// The segment.
        segment: u32,
    },
    /// Run a job on the stored index; answered by `Index`, if the job has an answer.
    Index(IndexJob),
    /// Find the first page of a search in the archive; answered by `ArchiveRead`, with an
    /// [encoded page](waltz_protocol::search::Page::encode).
    SearchArchive {
        /// The request.
        ticket: ArchiveTicket,
        /// Which log of the partition.
        creation: CreationId,
        /// What is wanted.
        search: Box<Search>,
    },
}

/// The context that all components of a node share during one step.
#[derive(Debug)]
pub struct Context<'a> {
    /// The node's clock.
    pub now: Time,
    /// What time it is in the world, as far as the node can know.
    pub time: Option<WallTime>,
    /// Jitter and nonces.
    pub random: &'a mut Random,
    /// Numbers journal entries and reads.
    pub tickets: &'a mut Tickets,
    /// Where effects go.
    pub effects: &'a mut Vec<Effect>,
}

impl Context<'_> {
    /// Gives an entry to the journal.
    pub fn append(&mut self, entry: Entry) -> Ticket {
        self.tickets.appended.0 += 1;
        let ticket = self.tickets.appended;
        self.effects.push(Effect::Append { entry, ticket });
        ticket
    }

    /// Asks for bodies at places of the journal.
    pub fn read(&mut self, places: Vec<Place>) -> Ticket {
        self.tickets.read.0 += 1;
        let ticket = self.tickets.read;
        self.effects.push(Effect::Read { ticket, places });
        ticket
    }

    /// Tells the operator something.
    pub fn report(&mut self, level: Level, partition: Option<PartitionId>, text: String) {
        self.effects.push(Effect::Report(Report { level, partition, peer: None, text }));
    }
}

/// Counters for tickets, which match I/O completions to their requests.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Tickets {
    /// The last entry's.
    pub appended: Ticket,
    /// The last read's.
    pub read: Ticket,
}
