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
pub mod planted;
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
use waltz_protocol::wire::{Frame, FromCoordinator, ToCoordinator, Version};

use crate::index::{IndexEvent, IndexJob};
use crate::journal::{Entry, Place};

/// The caller of one of this node's roles: another role of the same process, or a peer. Messages
/// between roles of one process are delivered within the step, without a socket or an encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Caller {
    /// This process.
    Local,
    /// The process at the other end of a connection.
    Peer(ConnectionId),
}

/// Identifies a journal append or a journal read. Appends and reads are numbered separately, each consecutively from 1.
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
        /// The peer's authenticated identity, if any.
        identity: Option<Identity>,
        /// The peer's IP address, for an inbound connection over a network that has IP addresses.
        from: Option<IpAddr>,
    },
    /// A complete frame was received.
    Received {
        /// The connection.
        conn: ConnectionId,
        /// The frame; its lengths and head checksum were verified.
        frame: Frame,
    },
    /// A connection ended or could not be established. This is the connection's last input.
    Closed {
        /// The connection.
        conn: ConnectionId,
        /// A human-readable reason.
        reason: String,
    },
    /// An outbound connection was refused: the host is up, but no process listens at the address. This is the
    /// connection's last input.
    Refused {
        /// The connection.
        conn: ConnectionId,
        /// A human-readable reason.
        reason: String,
    },
    /// All entries up to a ticket are durable.
    Durable {
        /// The highest durable ticket.
        up_to: Ticket,
        /// The journal locations of the bodies that became durable, in ticket order.
        places: Vec<(Ticket, Place)>,
    },
    /// A write or sync failed. The journal is unusable, and the node must stop.
    JournalFailed {
        /// A human-readable description of the failure.
        error: String,
    },
    /// A journal read completed.
    Read {
        /// The read's ticket.
        ticket: Ticket,
        /// The bodies read, one for each place asked for, in order. They were not verified.
        result: Result<Vec<Bytes>, String>,
    },
    /// The time requested with `Effect::WakeAt` has come.
    Timer,
    /// The event loop has delivered all pending inputs. The node now sends what it held back for batching.
    EndOfTurn,
    /// Asks the node to stop cleanly: to hand over the partitions that it serves, and to release its lease.
    Shutdown,
    /// An event from an external coordinator.
    Coordinator(CoordinatorEvent),
    /// A read of the archive ended.
    ArchiveRead {
        /// The read.
        ticket: ArchiveTicket,
        /// The concatenated records, beginning with the first requested one. They were not verified.
        result: Result<Bytes, ArchiveFailure>,
    },
    /// The journal's disk ran out of space for the next segment, or has space again. Initially it has space.
    Space {
        /// Whether the disk is now full.
        is_full: bool,
    },
    /// An operator has changed the access rules.
    Access {
        /// The rules from now on.
        rules: AccessConfig,
    },
    /// A reading of the machine's wall clock. It is sent at startup and then periodically, because the clock can be
    /// adjusted.
    Clock {
        /// The wall-clock time.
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
    /// The session that requested the read.
    pub session: SessionId,
    /// The number of the read within that session.
    pub request: u64,
}

/// A request to the archive. If the archive lacks `first`, the answer begins with the next record up to `to` that it
/// has, which tells where the gap ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveRead {
    /// The creation id, which identifies the partition's log.
    pub creation: CreationId,
    /// The first record.
    pub first: TransactionId,
    /// The last record to read, if the size limit allows.
    pub to: Mark,
    /// The size limit in bytes. At least one record is returned, even if it exceeds the limit.
    pub max_bytes: u32,
}

/// Why an archive read returned no records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveFailure {
    /// The archive has none of the requested records.
    Lacks,
    /// The archive can't be read at the moment.
    Failed {
        /// A human-readable reason.
        reason: String,
    },
}

/// An event from an external coordinator, such as etcd or ZooKeeper.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CoordinatorEvent {
    /// The coordinator is ready for requests. Earlier requests that are still unanswered will get no answer.
    Connected,
    /// The coordinator answered a request, or a watched key changed.
    Message(FromCoordinator),
    /// The coordinator is unreachable for now.
    Lost {
        /// A human-readable reason.
        reason: String,
    },
}

/// An action that a node asks its runtime to perform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Dial; answered by `Opened`, `Refused` or `Closed`.
    Connect {
        /// The id that identifies the new connection from now on.
        conn: ConnectionId,
        /// Whom to dial.
        address: Address,
    },
    /// Send a frame, in order after earlier ones of the connection.
    Send {
        /// The connection. If it is closed, the frame is dropped silently.
        conn: ConnectionId,
        /// What to send.
        frame: Frame,
    },
    /// Close a connection once all frames sent before are written. No `Closed` input follows.
    Close {
        /// The connection.
        conn: ConnectionId,
        /// The reason, for the operator's log.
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
        /// The locations of the bodies to read.
        places: Vec<Place>,
    },
    /// Read trimmed records from the archive; answered by `ArchiveRead`.
    ReadArchive {
        /// The read.
        ticket: ArchiveTicket,
        /// The records to read.
        read: ArchiveRead,
    },
    /// Release the journal segments below `below`. Neither replay nor reads need them any more.
    Release {
        /// The lowest segment that is needed.
        below: u32,
    },
    /// Deliver `Input::Timer` at this time. Each `WakeAt` replaces the previous one.
    WakeAt(Time),
    /// Something an operator should see in the log.
    Report(Report),
    /// Stop this node, because it must not continue.
    Stop {
        /// A human-readable reason.
        reason: String,
    },
    /// Send a request to the external coordinator, in order after earlier requests; answered by `Coordinator`.
    Coordinate(ToCoordinator),
    /// Exempt an accepted connection from the limits on client connections, because its peer is a node of the cluster.
    LiftBounds {
        /// The connection.
        conn: ConnectionId,
    },
    /// A later recovery may start its replay at this journal segment. A checkpoint starts there that is complete,
    /// durable and verified by reading it back.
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
        /// The creation id, which identifies the partition's log.
        creation: CreationId,
        /// The search to run.
        search: Box<Search>,
    },
    /// Record durably that the node accepts no protocol version before this one, so that an older release refuses its
    /// data directory.
    RecordProtocol(Version),
}

/// The context that all components of a node share during one step.
#[derive(Debug)]
pub struct Context<'a> {
    /// The node's clock.
    pub now: Time,
    /// The node's best estimate of the wall-clock time, if it has one.
    pub time: Option<WallTime>,
    /// Jitter and nonces.
    pub random: &'a mut Random,
    /// Numbers journal entries and reads.
    pub tickets: &'a mut Tickets,
    /// Where effects go.
    pub effects: &'a mut Vec<Effect>,
}

impl Context<'_> {
    /// Submits an entry to the journal, and returns its ticket.
    pub fn append(&mut self, entry: Entry) -> Ticket {
        self.tickets.appended.0 += 1;
        let ticket = self.tickets.appended;
        self.effects.push(Effect::Append { entry, ticket });
        ticket
    }

    /// Requests the bodies at these journal locations, and returns the read's ticket.
    pub fn read(&mut self, places: Vec<Place>) -> Ticket {
        self.tickets.read.0 += 1;
        let ticket = self.tickets.read;
        self.effects.push(Effect::Read { ticket, places });
        ticket
    }

    /// Emits a line for the operator's log.
    pub fn report(&mut self, level: Level, partition: Option<PartitionId>, text: String) {
        self.effects.push(Effect::Report(Report { level, partition, peer: None, text }));
    }
}

/// Counters for tickets, which match I/O completions to their requests.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Tickets {
    /// The ticket of the last appended entry.
    pub appended: Ticket,
    /// The ticket of the last read.
    pub read: Ticket,
}
