//! The search index of one replica: its stored tables, and the newer part in memory, which grows as records become
//! durable.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::Ticket;
use waltz_io::index::{TableEntry, TableName, cover};
use waltz_io::journal::{EntryHead, Place};
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::record::Records;

use super::layouts::Layouts;
use super::postings::Postings;
use crate::planted::ReplicaBug;
use crate::storage::Replica;
use crate::storage::index::StoredRun;

/// A verified body whose write is in flight.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct AwaitedBody {
    ticket: Ticket,
    first: TransactionId,
    count: u32,
    /// The body's records up to this mark are new to the log. It is `Mark::NONE` for a repair, and a truncation lowers
    /// it.
    new_upto: Mark,
    body: Bytes,
}

/// The index of one replica's durable records.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(in crate::storage) struct SearchIndex {
    pub(super) postings: Postings,
    pub(super) layouts: Layouts,
    awaited: VecDeque<AwaitedBody>,
    /// The number of truncations and resets. A read that started before the latest of them is stale.
    pub(super) cuts: u64,
    /// The valid tables, as a [`cover`].
    pub(super) tables: Vec<TableName>,
    /// The tables reach from the log's start up to here without a gap.
    pub(super) stored: Mark,
    /// The bytes of the records that were indexed since the last table was begun.
    pub(super) unstored_bytes: u64,
}

impl SearchIndex {
    /// Creates an empty index for a log that starts after `start`.
    pub(super) fn new(start: Mark) -> Self {
        let mut index = Self { stored: start, ..Self::default() };
        index.trim(start);
        index
    }

    /// The index's memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.postings.bytes() + self.layouts.bytes()
    }

    /// Updates the index for an entry that the replica has submitted to the journal.
    pub(super) fn follow(
        &mut self,
        head: &EntryHead,
        ticket: Ticket,
        body: Bytes,
        planted: Planted,
    ) {
        match *head {
            EntryHead::Records { first, count, .. } => {
                let new_upto = Mark::before(TransactionId(first.0 + u64::from(count)));
                self.awaited.push_back(AwaitedBody { ticket, first, count, new_upto, body });
            }
            EntryHead::Repair { first, count, .. } => {
                let new_upto = Mark::NONE;
                self.awaited.push_back(AwaitedBody { ticket, first, count, new_upto, body });
            }
            EntryHead::Cut { keep, .. } if !planted.has(ReplicaBug::IndexSurvivesCut) => {
                self.cuts += 1;
                self.postings.cut(keep.last);
                self.awaited.iter_mut().for_each(|one| one.new_upto = one.new_upto.min(keep.last));
            }
            EntryHead::Reset { ref base, .. } if !planted.has(ReplicaBug::IndexSurvivesReset) => {
                *self = Self {
                    cuts: self.cuts + 1,
                    tables: std::mem::take(&mut self.tables),
                    ..Self::new(base.start)
                };
            }
            EntryHead::Trim { start, .. } => self.trim(start),
            _ => {}
        }
    }

    /// Indexes a body that has become durable.
    pub(super) fn placed(&mut self, ticket: Ticket, place: Place) {
        if let Some(awaited) = self.awaited.pop_front_if(|awaited| awaited.ticket == ticket) {
            let AwaitedBody { first, count, new_upto, body, .. } = awaited;
            self.add(StoredRun { first, count, place }, new_upto, &body);
        }
    }

    /// Indexes a verified body: its layout, and its records up to `upto` if they continue the indexed range.
    pub(super) fn add(&mut self, run: StoredRun, upto: Mark, body: &[u8]) {
        let is_kept = run.first.0 + u64::from(run.count) > self.postings.floor().count();
        if is_kept && run.first <= self.postings.covered().next() {
            self.layouts.add(run, body);
        }
        self.post(run.first, upto, body);
    }

    /// Adds the postings of verified records up to `upto`, if they continue the indexed range. The records may be only
    /// part of a body.
    pub(super) fn post(&mut self, first: TransactionId, upto: Mark, records: &[u8]) {
        let next = self.postings.covered().next();
        if first <= next && upto.includes(next) {
            self.unstored_bytes += records.len() as u64;
            let records = Records::of_verified(records).skip((next.0 - first.0) as usize);
            self.postings.add(records.take((upto.count() - next.0) as usize));
        }
    }

    /// Evicts the oldest postings and layouts until the index takes at most `bytes` of memory.
    pub(super) fn shrink(&mut self, bytes: usize, planted: Planted) {
        while self.bytes() > bytes && self.postings.shed() {
            self.layouts.trim(self.postings.floor());
        }
        if self.bytes() > bytes {
            self.layouts = Layouts::default();
        }
        if planted.has(ReplicaBug::TrustShedIndex) {
            self.postings.forget_floor();
        }
    }

    /// Adds tables, and checks all tables against the log. Returns those that are invalid or superseded.
    pub(super) fn update_tables(
        &mut self,
        replica: &Replica,
        added: &[TableName],
        planted: Planted,
    ) -> Vec<TableName> {
        let start = replica.summary().start;
        let is_valid = |table: &TableName| {
            let is_own =
                |origin| origin == table.origin || planted.has(ReplicaBug::TableOutlivesLog);
            table.upto > start && origin(replica, table.upto).is_some_and(is_own)
        };
        let mut all = [&self.tables, added].concat();
        self.tables = cover(all.iter().copied().filter(is_valid));
        let before = std::mem::replace(&mut self.stored, start);
        for table in &self.tables {
            if table.after <= self.stored {
                self.stored = table.upto;
            }
        }
        if self.stored < before && planted.has(ReplicaBug::KeepIndexGap) {
            self.postings.forget_floor();
        } else if self.stored < before {
            self.restart();
        } else if self.stored > before.max(start) {
            self.postings.release(self.stored);
            self.layouts.trim(self.stored);
        }
        all.retain(|table| !self.tables.contains(table));
        all
    }

    /// Whether postings were evicted from memory that no table has.
    pub(super) fn has_evicted(&self) -> bool {
        self.postings.floor() > self.stored
    }

    /// Discards the part in memory, so that indexing starts again where the tables end.
    pub(super) fn restart(&mut self) {
        (self.postings, self.layouts, self.unstored_bytes) = Default::default();
        self.postings.trim(self.stored);
    }

    /// The table that the part in memory would make, unless that is empty.
    pub(super) fn next_table(&self, replica: &Replica) -> Option<TableName> {
        let after = self.stored;
        let upto = self.postings.covered();
        let origin = origin(replica, upto).filter(|_| after < upto)?;
        Some(TableName { partition: replica.partition(), after, upto, origin })
    }

    /// Returns the entries of [`Self::next_table`]. They stay in memory until the table is added.
    pub(super) fn begin_table(&mut self) -> Vec<TableEntry> {
        assert!(!self.has_evicted(), "a table has all postings of its range");
        self.unstored_bytes = 0;
        let mut entries = self.postings.entries(self.stored);
        entries.extend(self.layouts.entries());
        entries
    }

    fn trim(&mut self, start: Mark) {
        self.postings.trim(start);
        self.layouts.trim(start);
    }
}

/// Identifies a replica's log up to a mark, by its creation and the session that wrote the record there.
fn origin(replica: &Replica, upto: Mark) -> Option<u64> {
    let session = replica.summary().session_at(upto.id()?)?;
    let numbers = [replica.creation().0, session.epoch.0, session.server.0.into(), session.nonce];
    Some(stable_hash(numbers.into_iter().flat_map(u64::to_le_bytes)))
}
