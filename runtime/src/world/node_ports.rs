//! The ports that only a node's event loop has: journal, coordinator, archive, monitoring and access rules.

use std::fmt;
use std::task::{Context, Poll};

use bytes::Bytes;
use waltz_core::access::AccessConfig;
use waltz_core::diagnostics::measure::Measurements;
use waltz_core::id::{CreationId, TransactionId};
use waltz_core::index::jobs::{IndexEvent, IndexJob};
use waltz_core::io::{ArchiveFailure, ArchiveRead, ArchiveTicket, CoordinatorEvent, Ticket};
use waltz_core::journal::{Entry, Place};
use waltz_core::node::Node;
use waltz_core::query::Search;
use waltz_core::time::Time;
use waltz_core::wire::ToCoordinator;

/// Something the journal did.
#[derive(Debug)]
pub enum JournalEvent {
    /// See [`waltz_core::io::Input::Durable`].
    Durable {
        /// The highest durable ticket.
        up_to: Ticket,
        /// Places of the bodies among the newly durable entries.
        places: Vec<(Ticket, Place)>,
    },
    /// See [`waltz_core::io::Input::JournalFailed`].
    Failed {
        /// What failed.
        error: String,
    },
    /// See [`waltz_core::io::Input::Read`].
    Read {
        /// The read.
        ticket: Ticket,
        /// The bodies, unverified.
        result: Result<Vec<Bytes>, String>,
    },
    /// See [`waltz_core::io::Input::Space`].
    Space {
        /// Whether the disk is full.
        is_full: bool,
    },
    /// See [`waltz_core::io::Input::Index`].
    Index(IndexEvent),
}

/// The event loop's interface to the journal.
pub trait JournalPort: Send + 'static {
    /// Queues an entry; it goes out with `flush`.
    fn append(&mut self, entry: Entry, ticket: Ticket);
    /// Says that no segment below this number is needed any more: neither its entries nor its
    /// bodies. It goes out with `flush`. The segment being written stays in any case.
    fn release(&mut self, below: u32);
    /// Says that a later recovery may begin with this segment, as a checkpoint begins in it that is
    /// durable and was read back. It goes out with `flush`.
    fn replay_from(&mut self, segment: u32);
    /// Asks for bodies.
    fn read(&mut self, ticket: Ticket, places: Vec<Place>);
    /// Queues a job on the stored index. By default all jobs are ignored, and the node keeps its index in memory.
    fn index(&mut self, _job: IndexJob) {}
    /// Queues a [check of the journal's files](crate::journal::Journal::check_files), which answers only if it fails.
    /// It goes out with `flush`. By default nothing is checked.
    fn check_files(&mut self) {}
    /// Hands what was queued to the journal as one batch.
    fn flush(&mut self);
    /// Ready as soon as at least one event was pushed to `events`.
    fn poll(&mut self, cx: &mut Context<'_>, events: &mut Vec<JournalEvent>) -> Poll<()>;
}

/// The event loop's interface to an external coordinator, such as etcd or ZooKeeper.
///
/// An implementation must behave like the embedded coordinator; one conformance suite runs against all of them. Its
/// buffers are bounded: if the caller does not take the responses, the coordinator is reported as lost.
pub trait CoordinatorPort: fmt::Debug + Send + 'static {
    /// Asks; in order after what was asked before.
    fn ask(&mut self, request: ToCoordinator);
    /// Ready as soon as at least one event was pushed to `events`. The first is that it is connected.
    fn poll(&mut self, cx: &mut Context<'_>, events: &mut Vec<CoordinatorEvent>) -> Poll<()>;
    /// Ready once everything that was asked has ended. Its node stops, and waits for that a while.
    fn poll_finished(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

/// A completed read of the archive; see [`waltz_core::io::Input::ArchiveRead`].
#[derive(Debug)]
pub struct ArchiveEvent {
    /// The read.
    pub ticket: ArchiveTicket,
    /// Records, unverified.
    pub result: Result<Bytes, ArchiveFailure>,
}

/// The event loop's interface for reading trimmed records from the archive. Its queue is bounded, and excess reads
/// fail.
pub trait ArchivePort: fmt::Debug + Send + 'static {
    /// Asks for records; exactly one event follows.
    fn read(&mut self, ticket: ArchiveTicket, read: ArchiveRead);
    /// Asks for the first page of a search; exactly one event follows, with an [encoded](waltz_core::query::Page::encode)
    /// page. The default asks for a record that no archive has, so that the search is refused and clients scan instead.
    fn search(&mut self, ticket: ArchiveTicket, creation: CreationId, _search: Search) {
        let first = TransactionId(u64::MAX - 1);
        self.read(ticket, ArchiveRead { creation, first, to: first.mark(), max_bytes: 0 });
    }
    /// Ready as soon as at least one event was pushed to `events`.
    fn poll(&mut self, cx: &mut Context<'_>, events: &mut Vec<ArchiveEvent>) -> Poll<()>;
}

/// The event loop's interface to monitoring.
pub trait Observer: fmt::Debug + Send + 'static {
    /// Answers everyone who has asked, with what the node says of itself now, and wakes the loop when
    /// somebody asks. No input comes of it: a node that is watched does what one that is not does.
    fn poll(&mut self, cx: &mut Context<'_>, measure: &dyn Fn() -> Measurements);

    /// Called after each turn of the loop, once the turn's effects have been started.
    fn turned(&mut self, _now: Time, _node: &Node) {}
}

/// The source from which the event loop receives updated access rules.
pub trait AccessPort: fmt::Debug + Send + 'static {
    /// Ready with rules that have come, each once.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<AccessConfig>;
}
