//! Serves read requests on a replica: looks up the records' locations in the journal, and verifies the bytes that are
//! read. Only durable records are read, and a corrupt record is never served.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::journal::Place;
use waltz_io::{Caller, Context, Ticket};
use waltz_protocol::id::{IdRange, Mark, PartitionId, SessionId, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::wire::ReplicaAnswer;

use super::index::Extent;
use super::salvage::Contents;
use super::{Asker, Replica, StorageReply};

/// How many reads one caller may have in flight.
const READS_PER_CALLER: usize = 64;
/// How many runs one read asks the journal for at most.
const RUNS_PER_READ: usize = 1024;

/// The records that are wanted, and by whom.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Query {
    /// Who asked.
    pub(super) asker: Asker,
    /// The number of the request.
    pub(super) request: u64,
    /// The first record wanted.
    pub(super) first: TransactionId,
    /// The last record wanted.
    pub(super) to: Mark,
    /// How many bytes at most, unless the first record alone is longer.
    pub(super) max_bytes: u32,
}

impl Query {
    /// Builds the `ReadFailed` response.
    pub(super) fn failed(&self, reason: String) -> StorageReply {
        self.asker.reply(ReplicaAnswer::ReadFailed { request: self.request, reason })
    }

    fn records(&self, run: Run) -> StorageReply {
        let Run { session: origin, first, count, bytes, .. } = run;
        let request = self.request;
        let answer = ReplicaAnswer::Records { request, origin, first, count, done: false };
        self.asker.reply_with(answer, bytes)
    }
}

/// An extent to read, and the session that sequenced it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Wanted {
    pub(super) session: SessionId,
    pub(super) extent: Extent,
}

impl Wanted {
    /// The durable records from `first` up to `to`.
    pub(super) fn all(
        replica: &Replica,
        first: TransactionId,
        to: Mark,
    ) -> impl Iterator<Item = Self> {
        replica.index().extents(first, to, replica.last()).map(|extent| {
            let session = replica.summary().session_at(extent.ids.first);
            Self { session: session.expect("the index is within the log"), extent }
        })
    }

    /// The durable records from `first` up to `to`, as far as one read [takes](Self::within) them.
    pub(super) fn locate(
        replica: &Replica,
        first: TransactionId,
        to: Mark,
        max_bytes: u32,
    ) -> Vec<Self> {
        Self::within(Self::all(replica, first, to), max_bytes)
    }

    /// Takes as many extents as fit in `max_bytes` and `RUNS_PER_READ`, but always the first one.
    pub(super) fn within(all: impl Iterator<Item = Self>, max_bytes: u32) -> Vec<Self> {
        let mut bytes = 0_u64;
        let fits = |wanted: &Self| {
            let before = bytes;
            bytes += u64::from(wanted.extent.run.place.length);
            before == 0 || bytes <= u64::from(max_bytes)
        };
        all.take(RUNS_PER_READ).take_while(fits).collect()
    }

    /// The length of the body that contains the extent.
    pub(super) fn bytes(&self) -> u64 {
        u64::from(self.extent.run.place.length)
    }

    /// The journal locations of these extents, in the same order.
    pub(super) fn places(wanted: &[Self]) -> Vec<Place> {
        wanted.iter().map(|wanted| wanted.extent.run.place).collect()
    }
}

/// A read in flight.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Read {
    /// The read request.
    pub(super) query: Query,
    /// The extents that are being read.
    pub(super) wanted: Vec<Wanted>,
}

/// All reads in flight, by ticket.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct JournalReads {
    in_flight: BTreeMap<Ticket, Read>,
}

impl JournalReads {
    /// Asks the journal for the runs that hold the records wanted, or says why it can't.
    pub(super) fn start(
        &mut self,
        cx: &mut Context<'_>,
        query: Query,
        replica: &Replica,
    ) -> Result<(), String> {
        let caller = query.asker.to;
        let busy = self.in_flight.values().filter(|read| read.query.asker.to == caller).count();
        if busy >= READS_PER_CALLER {
            return Err(format!("busy: {busy} reads are in flight"));
        }
        let Query { first, to, max_bytes, .. } = query;
        let start = replica.summary().start;
        if start.includes(first) {
            return Err(format!("{first} was trimmed: the log starts after {start}"));
        }
        let to = match replica.damage_from(first) {
            Some(damaged) if damaged.first == first => {
                return Err(format!(
                    "records {damaged} can't be read here until they are repaired"
                ));
            }
            Some(IdRange { first: damaged, .. }) => to.min(Mark::before(damaged)),
            None => to,
        };
        let wanted = Wanted::locate(replica, first, to, max_bytes);
        if wanted.is_empty() {
            let readable = replica.index().readable(replica.last());
            return Err(format!("no durable record from {first} to {to}: they end at {readable}"));
        }
        self.in_flight.insert(cx.read(Wanted::places(&wanted)), Read { query, wanted });
        Ok(())
    }

    /// Removes and returns the read with this ticket, if there is one.
    pub(super) fn take(&mut self, ticket: Ticket) -> Option<Read> {
        self.in_flight.remove(&ticket)
    }

    /// The partitions that have reads in flight.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.in_flight.values().map(|read| read.query.asker.partition)
    }

    /// Drops the reads of a caller that is gone.
    pub(super) fn forget(&mut self, caller: Caller) {
        self.in_flight.retain(|_, read| read.query.asker.to != caller);
    }
}

impl Read {
    /// Answers with the valid records up to the first fault, or with the fault if it comes first. Returns the extents
    /// whose bodies are not what was written.
    pub(super) fn finish(
        &self,
        replica: &Replica,
        bodies: &[Bytes],
        replies: &mut Vec<StorageReply>,
    ) -> Vec<(Wanted, Contents)> {
        let served = replies.len();
        let corrupted = self.serve(replica, bodies, replies);
        if replies.len() > served {
            let answer = &mut replies.last_mut().expect("some were served").message.answer;
            if let ReplicaAnswer::Records { done, .. } = answer {
                *done = true;
            }
        } else {
            let fault = corrupted.last().and_then(|(_, contents)| contents.fault.as_deref());
            let reason = match fault {
                None => "the records were cut meanwhile".to_owned(),
                Some(fault) => format!("they are corrupt: {fault}"),
            };
            replies.push(self.query.failed(reason));
        }
        corrupted
    }

    fn serve(
        &self,
        replica: &Replica,
        bodies: &[Bytes],
        replies: &mut Vec<StorageReply>,
    ) -> Vec<(Wanted, Contents)> {
        let mut left = Left { next: self.query.first, bytes: self.query.max_bytes as usize };
        let mut corrupted = Vec::new();
        for (wanted, body) in self.wanted.iter().zip(bodies) {
            let Wanted { session, extent } = *wanted;
            let contents = Contents::of(session, extent.run, body);
            // Omit records that were truncated during the read, and possibly replaced by another session.
            let still = |id| replica.summary().session_at(id) == Some(session);
            let goes_on = still(extent.ids.first)
                && still(extent.ids.last)
                && self.serve_extent(extent, &contents, &mut left, replies);
            if contents.fault.is_some() {
                corrupted.push((*wanted, contents));
            }
            if !goes_on {
                break;
            }
        }
        corrupted
    }

    /// Sends the valid, requested records of one extent. Returns whether none of the requested records was left out.
    fn serve_extent(
        &self,
        extent: Extent,
        contents: &Contents,
        left: &mut Left,
        replies: &mut Vec<StorageReply>,
    ) -> bool {
        let end = Mark::at(extent.ids.last).min(self.query.to);
        for run in &contents.intact {
            let part = run.part(left.next, end, left.bytes);
            let Some(part) = part.filter(|part| part.first == left.next) else { continue };
            // The first record or atomic group is always sent, even if it exceeds the size limit.
            if part.plain_bytes() > left.bytes && left.next != self.query.first {
                return false;
            }
            left.bytes = left.bytes.saturating_sub(part.plain_bytes());
            left.next = part.last().next();
            let whole = part.last() == run.last().min(end);
            replies.push(self.query.records(part));
            if !whole {
                return false;
            }
        }
        !end.includes(left.next)
    }
}

/// The next id to send, and the remaining byte budget of a read.
struct Left {
    next: TransactionId,
    bytes: usize,
}
