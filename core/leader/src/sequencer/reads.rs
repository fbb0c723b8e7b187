//! Tracks a session's in-flight reads from replicas, which supply client feeds and replicas that are catching up.
//!
//! A read goes to one joined replica or, before any has joined, to the replica whose log was chosen. If that replica
//! disconnects, fails the read or does not answer, another one is tried.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, NodeId, TransactionId};
use waltz_protocol::search::Search;
use waltz_protocol::time::Time;

/// The purpose of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum ReadPurpose {
    /// A replica is being caught up.
    CatchUp(NodeId),
    /// A replica's damaged records are being repaired.
    Repair(NodeId),
    /// The session's owner requested the read, with this request number.
    Asked(u64),
    /// The session's owner requested a search, with this request number.
    Search(u64),
}

/// One read.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Read {
    pub(super) purpose: ReadPurpose,
    /// The next record that should come.
    pub(super) next: TransactionId,
    /// The last record wanted.
    pub(super) to: Mark,
    /// Bytes still wanted, roughly.
    pub(super) max_bytes: u32,
    /// The replicas whose answers are awaited, in the order in which they were asked. Empty while no replica can serve
    /// the read.
    pub(super) sources: Vec<NodeId>,
    /// When a further replica is asked.
    pub(super) hedges_at: Option<Time>,
    /// The replicas that have failed this read.
    pub(super) failed: BTreeSet<NodeId>,
    /// The search, if this read is one.
    pub(super) search: Option<Box<Search>>,
}

/// All reads of a session, by number.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct ReplicaReads {
    in_flight: BTreeMap<u64, Read>,
    last: u64,
}

impl ReplicaReads {
    /// Starts a read; it has no source yet.
    pub(super) fn begin(
        &mut self,
        purpose: ReadPurpose,
        next: TransactionId,
        to: Mark,
        max_bytes: u32,
    ) -> u64 {
        self.last += 1;
        let (sources, hedges_at, failed, search) = Default::default();
        let read = Read { purpose, next, to, max_bytes, sources, hedges_at, failed, search };
        self.in_flight.insert(self.last, read);
        self.last
    }

    /// Starts a search; it has no source yet.
    pub(super) fn begin_search(&mut self, asked: u64, search: Search) -> u64 {
        let request = self.begin(ReadPurpose::Search(asked), search.after.next(), search.upto, 0);
        self.find(request).expect("it has begun").search = Some(Box::new(search));
        request
    }

    /// The read of this number, if it is in flight and `node` was asked.
    pub(super) fn asked_of(&mut self, request: u64, node: NodeId) -> Option<&mut Read> {
        self.in_flight.get_mut(&request).filter(|read| read.sources.contains(&node))
    }

    /// The read of this number, if it is in flight.
    pub(super) fn find(&mut self, request: u64) -> Option<&mut Read> {
        self.in_flight.get_mut(&request)
    }

    pub(super) fn get(&self, request: u64) -> Option<&Read> {
        self.in_flight.get(&request)
    }

    /// Ends a read.
    pub(super) fn end(&mut self, request: u64) -> Option<Read> {
        self.in_flight.remove(&request)
    }

    /// Whether something is being read to repair a replica.
    pub(super) fn repairs(&self, node: NodeId) -> bool {
        self.in_flight.values().any(|read| read.purpose == ReadPurpose::Repair(node))
    }

    /// Cancels the reads that catch up or repair this replica.
    pub(super) fn end_for(&mut self, node: NodeId) {
        let is_for = |read: &Read| matches!(read.purpose, ReadPurpose::CatchUp(other) | ReadPurpose::Repair(other) if other == node);
        self.in_flight.retain(|_, read| !is_for(read));
    }

    /// Unassigns all reads from a lost source. Replicas that failed these reads earlier may be asked again, because
    /// they may be the only sources left.
    pub(super) fn abandon(&mut self, source: NodeId) {
        for read in self.in_flight.values_mut().filter(|read| read.sources.contains(&source)) {
            read.sources.retain(|other| *other != source);
            read.failed.clear();
        }
    }

    /// The reads that have a source.
    pub(super) fn assigned_mut(&mut self) -> impl Iterator<Item = &mut Read> {
        self.in_flight.values_mut().filter(|read| !read.sources.is_empty())
    }

    /// The reads whose sources have not answered in time.
    pub(super) fn overdue(&self, now: Time) -> Vec<u64> {
        self.timeouts().filter(|(_, time)| *time <= now).map(|(request, _)| request).collect()
    }

    /// When the next read is overdue.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.timeouts().map(|(_, time)| time).min()
    }

    fn timeouts(&self) -> impl Iterator<Item = (u64, Time)> {
        let assigned = self.in_flight.iter().filter(|(_, read)| !read.sources.is_empty());
        assigned.filter_map(|(request, read)| Some((*request, read.hedges_at?)))
    }

    /// The reads that have no source.
    pub(super) fn waiting(&self) -> Vec<u64> {
        let waiting = self.in_flight.iter().filter(|(_, read)| read.sources.is_empty());
        waiting.map(|(request, _)| *request).collect()
    }
}
