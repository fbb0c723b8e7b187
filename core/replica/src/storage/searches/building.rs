//! Builds the search indexes of a node's replicas, and bounds their total memory.
//!
//! One read is in flight at a time, and the indexes that are behind take turns. An index stops at an unreadable record
//! and continues once it is repaired. Memory is freed by writing tables (`tables.rs`). If that fails or falls behind,
//! the largest indexes evict their oldest parts, and searches scan those records until they are indexed again.
//!
//! While other logs have foreground work (`scheduler.rs`), the result of a read is held for a while before it is
//! indexed. That paces index building like searches.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::journal::{EntryHead, Place};
use waltz_io::{Context, Ticket};
use waltz_protocol::id::PartitionId;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

use super::{Asked, SearchIndex, cost, is_early};
use crate::storage::reads::Wanted;
use crate::storage::salvage::Contents;
use crate::storage::{Replica, Storage, StorageReply};

/// How many bytes are read at once, unless a single run is longer.
const READ_BYTES: u32 = 512 << 10;
/// A search that has waited for this many index reads gets an empty page, which shows its client that there is
/// progress.
const MAX_READS: u32 = 256;
/// The total memory is recomputed whenever the indexes may have grown by `1 / SHARE` of the limit.
const SHARE: u64 = 16;

/// A journal read that supplies records to an index.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct IndexRead {
    ticket: Ticket,
    partition: PartitionId,
    /// The value of [`SearchIndex::cuts`] when the read started.
    cuts: u64,
    wanted: Vec<Wanted>,
}

/// The state of index building.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Building {
    /// The partitions whose indexes may lack durable records.
    behind: VecDeque<PartitionId>,
    in_flight: Option<IndexRead>,
    /// The result of the read in `in_flight` while pacing delays it, and the time at which it is to be indexed.
    held: Option<(Time, Result<Vec<Bytes>, String>)>,
    /// Bytes appended to replicas whose indexes are behind. As many are indexed without a pause, so that a paced
    /// index still gains on its log.
    unpaced_bytes: u64,
    /// The searches that wait for an index to catch up, each with the number of index reads that it has waited for.
    pub(super) early: Vec<(Asked, u32)>,
    /// The memory limit for all indexes together, in bytes.
    pub(super) bound: u64,
    /// An upper bound on the growth of the indexes since their total memory was last computed.
    grown: u64,
    /// Whether the warning that the indexes reached the memory limit was logged.
    has_warned: bool,
}

impl Building {
    /// When the result that is held is to be indexed.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.held.as_ref().map(|(until, _)| *until)
    }
}

impl Storage {
    /// The replicas that have an index.
    pub(super) fn indexes(&self) -> impl Iterator<Item = (&Replica, &SearchIndex)> {
        let hosted = self.searches.indexed.iter().filter_map(|one| self.hosted.get(one));
        hosted.filter_map(|hosted| Some((&hosted.replica, hosted.search_index.as_deref()?)))
    }

    /// The memory of each index, in bytes.
    pub(super) fn index_sizes(&self) -> impl Iterator<Item = u64> {
        self.indexes().map(|(_, index)| index.bytes() as u64)
    }

    /// The memory of all indexes and of the cache of their tables.
    pub(in crate::storage) fn index_bytes(&self) -> u64 {
        self.index_sizes().sum::<u64>() + self.searches.tables.cache_bytes
    }

    /// Creates a replica's search index if it has none, and starts to build it.
    pub(in crate::storage) fn keep_index(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        if self.create_index(partition) {
            self.catch_up(cx, partition);
        }
    }

    /// Gives a replica an empty index. Returns false if it has one, or is not here.
    pub(super) fn create_index(&mut self, partition: PartitionId) -> bool {
        let Some(hosted) = self.hosted.get_mut(&partition).filter(|one| one.search_index.is_none())
        else {
            return false;
        };
        hosted.search_index = Some(Box::new(SearchIndex::new(hosted.replica.summary().start)));
        self.searches.indexed.insert(partition);
        true
    }

    /// Updates a replica's search index for an entry that was submitted to the journal.
    pub(in crate::storage) fn index_entry(
        &mut self,
        cx: &mut Context<'_>,
        head: &EntryHead,
        ticket: Ticket,
        body: Bytes,
    ) {
        let planted = self.planted;
        if let Some(partition) = head.partition()
            && let Some(index) = self.index_of(partition)
        {
            index.follow(head, ticket, body, planted);
            if matches!(
                head,
                EntryHead::Cut { .. } | EntryHead::Reset { .. } | EntryHead::Trim { .. }
            ) {
                self.update_tables(cx, partition, &[]);
            }
        }
    }

    /// Updates a replica's search index for a body that has become durable.
    pub(in crate::storage) fn index_placed(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        (ticket, place): (Ticket, Place),
    ) {
        if let Some(index) = self.index_of(partition) {
            index.placed(ticket, place);
            self.bound_memory(cx, partition, place.length.into());
            self.catch_up(cx, partition);
            let building = &mut self.searches.building;
            if building.behind.contains(&partition) {
                building.unpaced_bytes += u64::from(place.length);
            }
        }
    }

    pub(super) fn index_of(&mut self, partition: PartitionId) -> Option<&mut SearchIndex> {
        if self.searches.indexed.is_empty() {
            return None;
        }
        self.hosted.get_mut(&partition)?.search_index.as_deref_mut()
    }

    /// Makes a search wait until its replica's index has caught up. Fails the search if damaged records block the
    /// index.
    pub(super) fn await_index(
        &mut self,
        cx: &mut Context<'_>,
        asked: Asked,
        replies: &mut Vec<StorageReply>,
    ) {
        let partition = asked.asker.partition;
        if self.lacking(partition).next().is_none() {
            let reason = "the index waits for the repair of damaged records".to_owned();
            return replies.push(asked.failed(reason));
        }
        self.searches.building.early.push((asked, 0));
        self.catch_up(cx, partition);
    }

    /// The durable records that an index lacks, up to the first that is known to be damaged.
    fn lacking(&self, partition: PartitionId) -> impl Iterator<Item = Wanted> {
        let hosted = self.hosted.get(&partition);
        let indexed = hosted.and_then(|one| Some((&one.replica, one.search_index.as_ref()?)));
        indexed.into_iter().flat_map(|(replica, index)| {
            let next = index.postings.covered().next();
            Wanted::all(replica, next, replica.intact_from(next))
        })
    }

    /// Queues the partition if its index lacks records, and starts the next index read unless one is in flight.
    pub(super) fn catch_up(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let is_behind = self.lacking(partition).next().is_some();
        let behind = &mut self.searches.building.behind;
        if is_behind && !behind.contains(&partition) {
            behind.push_back(partition);
        }
        while self.searches.building.in_flight.is_none()
            && let Some(partition) = self.searches.building.behind.pop_front()
        {
            let wanted = Wanted::within(self.lacking(partition), READ_BYTES);
            if let Some(index) = self.index_of(partition).filter(|_| !wanted.is_empty()) {
                let ticket = cx.read(Wanted::places(&wanted));
                let cuts = index.cuts;
                self.searches.building.in_flight =
                    Some(IndexRead { ticket, partition, cuts, wanted });
            }
        }
    }

    /// Handles a completed journal read if it belongs to index building. Returns whether it did.
    pub(super) fn on_index_read(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        result: &Result<Vec<Bytes>, String>,
        replies: &mut Vec<StorageReply>,
    ) -> bool {
        let building = &mut self.searches.building;
        let read = building.in_flight.as_ref().filter(|read| read.ticket == ticket);
        let Some(read) = read else { return false };
        let bytes: u64 = read.wanted.iter().map(Wanted::bytes).sum();
        let unpaced = bytes.min(building.unpaced_bytes);
        building.unpaced_bytes -= unpaced;
        let cost = cost::of_indexing(bytes - unpaced);
        match self.searches.scheduler.delay_indexing(read.partition.log(), cx.now, cost) {
            Some(until) => building.held = Some((until, result.clone())),
            None => self.finish_index_read(cx, result, replies),
        }
        true
    }

    /// Indexes the result that is held, if its time has come.
    pub(super) fn resume_indexing(
        &mut self,
        cx: &mut Context<'_>,
        replies: &mut Vec<StorageReply>,
    ) {
        let held = &mut self.searches.building.held;
        if let Some((_, result)) = held.take_if(|(until, _)| *until <= cx.now) {
            self.finish_index_read(cx, &result, replies);
        }
    }

    /// Indexes the result of the read in flight, releases the searches that waited for it, and starts the next read.
    fn finish_index_read(
        &mut self,
        cx: &mut Context<'_>,
        result: &Result<Vec<Bytes>, String>,
        replies: &mut Vec<StorageReply>,
    ) {
        let read = self.searches.building.in_flight.take().expect("a result has its read");
        let partition = read.partition;
        let fault = self.index_bodies(cx, &read, result, replies).err();
        self.bound_memory(cx, partition, read.wanted.iter().map(Wanted::bytes).sum());
        for (asked, reads) in std::mem::take(&mut self.searches.building.early) {
            let goes_on = self.lacking(asked.asker.partition).next().is_some();
            let waits = self.searchable(&asked).is_ok_and(|(_, one)| is_early(&asked.search, one));
            match &fault {
                Some(fault) if asked.asker.partition == partition => {
                    replies.push(asked.failed(format!("the index can't be built: {fault}")));
                }
                _ if !waits || !goes_on => self.searches.scheduler.push(asked),
                _ if reads >= MAX_READS => replies.push(asked.answer(asked.search.empty_page())),
                _ => self.searches.building.early.push((asked, reads + 1)),
            }
        }
        // After a fault, don't retry this index at once. The next search or durable record resumes it.
        let next = self.searches.building.behind.front().copied();
        if let Some(partition) = if fault.is_none() { Some(partition) } else { next } {
            self.catch_up(cx, partition);
        }
        if self.searches.building.in_flight.is_none() {
            self.searches.building.unpaced_bytes = 0;
        }
    }

    /// Adds the records of a completed read to their index. Ignores the read if the log was truncated meanwhile.
    fn index_bodies(
        &mut self,
        cx: &mut Context<'_>,
        IndexRead { partition, cuts, wanted, .. }: &IndexRead,
        result: &Result<Vec<Bytes>, String>,
        replies: &mut Vec<StorageReply>,
    ) -> Result<(), String> {
        if self.index_of(*partition).is_none_or(|index| index.cuts != *cuts) {
            return Ok(());
        }
        let bodies = self.bodies(cx, *partition, wanted, result, replies)?;
        for (wanted, body) in wanted.iter().zip(bodies) {
            let Wanted { session, extent } = *wanted;
            let contents = Contents::of(session, extent.run, body);
            let upto = extent.ids.last.mark();
            let index = self.index_of(*partition).expect("it was there before");
            match (&contents.fault, contents.holding(extent.ids)) {
                (None, _) => index.add(extent.run, upto, body),
                (Some(_), Some(run)) => index.post(run.first, upto, &run.bytes),
                (Some(fault), None) => {
                    self.examined(cx, *partition, *wanted, &contents, replies);
                    return Err(fault.clone());
                }
            }
        }
        Ok(())
    }

    /// Enforces the memory limit after `indexed` bytes of records were indexed, which bounds the size of their
    /// postings. Writes a table if one is due. If the indexes still exceed the limit, shrinks the largest ones to a
    /// common size.
    fn bound_memory(&mut self, cx: &mut Context<'_>, partition: PartitionId, indexed: u64) {
        let index = self.hosted.get(&partition).and_then(|hosted| hosted.search_index.as_ref());
        if index.is_some_and(|index| self.is_table_due(index)) {
            self.write_table(cx);
        }
        let building = &mut self.searches.building;
        let bound = building.bound;
        let share = building.bound / SHARE;
        building.grown += indexed;
        if building.grown < share {
            return;
        }
        building.grown = 0;
        self.searches.indexed.retain(|partition| self.hosted.contains_key(partition));
        self.write_table(cx);
        let mut sizes: Vec<_> = self.index_sizes().collect();
        sizes.sort_unstable();
        let mut left = (bound - share).saturating_sub(self.searches.tables.cache_bytes);
        let shares = sizes.iter().zip((1..=sizes.len() as u64).rev());
        let Some(most) = shares.into_iter().find_map(|(size, sharers)| {
            let most = left / sharers;
            left -= most.min(*size);
            (*size > most).then_some(most)
        }) else {
            return;
        };
        for partition in &self.searches.indexed {
            let index = self.hosted.get_mut(partition).and_then(|one| one.search_index.as_mut());
            index.into_iter().for_each(|index| index.shrink(most as usize, self.planted));
        }
        if !self.can_write_tables()
            && !std::mem::replace(&mut self.searches.building.has_warned, true)
        {
            let text = format!(
                "the indexes of locks and events have reached their {bound} bytes of memory and can't be \
                 written to disk, so searches scan some transactions; free disk space, or raise `storage.index_memory`"
            );
            cx.report(Level::Warning, None, text);
        }
    }

    /// Asserts the invariants. Iterates over all indexes.
    pub(in crate::storage) fn assert_index_invariants(&self) {
        for (partition, hosted) in &self.hosted {
            let Some(index) = &hosted.search_index else { continue };
            assert!(self.searches.indexed.contains(partition), "every index counts");
            index.postings.assert_sound();
        }
        self.searches.kept.assert_sound();
        self.searches
            .scheduler
            .assert_sound(self.searches.in_flight.len() + self.searches.lookups.len());
        let Building { behind, in_flight, held, early, .. } = &self.searches.building;
        assert!(in_flight.is_some() || held.is_none(), "a held result has its read");
        assert!(in_flight.is_some() || behind.is_empty(), "whoever is behind gets a turn");
        assert!(in_flight.is_some() || early.is_empty(), "whoever waits, waits for a read");
    }
}
