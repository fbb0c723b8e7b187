//! Executes searches by lock and event name on this node's replicas.
//!
//! A replica builds its index when a server first requests it, so a log that is never searched costs nothing. The index
//! is built from the stored log (`building.rs`), updated in memory as records become durable (`index.rs`,
//! `postings.rs`), and written to disk (`tables.rs`). Its candidates are read and matched against the query
//! (`page.rs`). Complete results are cached (`kept.rs`). Logs share the node's search time fairly, and appends have
//! priority (`scheduler.rs`).
//!
//! Invariant: a replica serves a search only if it has joined the requesting session and promised no other since. So a
//! record that the replica does not find is not in the session's log either.

mod building;
mod cost;
mod index;
mod kept;
mod layouts;
mod page;
mod postings;
mod scheduler;
mod tables;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use building::Building;
use bytes::Bytes;
pub(super) use index::SearchIndex;
use kept::Kept;
use page::{Corruption, CountedPage, Plan};
use scheduler::{Scheduler, Started};
use serde::{Deserialize, Serialize};
use tables::Tables;
use waltz_io::index::{IndexJob, StoredCandidates, TableError};
use waltz_io::{Caller, Context, Effect, Ticket};
use waltz_protocol::id::{LogId, PartitionId};
use waltz_protocol::search::{Order, Page, Search};
use waltz_protocol::time::Time;
use waltz_protocol::wire::ReplicaAnswer;

use super::{Asker, Replica, Storage, StorageConfig, StorageReply};

/// Once this many searches wait, further searches are refused.
const WAITING: usize = 1 << 14;
/// Each log may have this many waiting searches even beyond `WAITING`, so that one log can't lock out the others.
const RESERVED_PER_LOG: usize = 64;
/// The maximum number of records not yet indexed that a search scans. If there are more, it waits for the index.
const UNINDEXED: u64 = 4096;

/// A search that has no answer yet.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Asked {
    asker: Asker,
    request: u64,
    search: Search,
    /// Whether the extents in tables are ignored, because one did not lead to valid records.
    reads_whole_runs: bool,
}

impl Asked {
    fn failed(&self, reason: String) -> StorageReply {
        self.asker.reply(ReplicaAnswer::ReadFailed { request: self.request, reason })
    }

    fn answer(&self, Page { reached, records }: Page) -> StorageReply {
        self.asker.reply_with(ReplicaAnswer::Found { request: self.request, reached }, records)
    }

    /// The error response if `replica` can't serve this search.
    fn refusal(&self, replica: &Replica) -> Option<StorageReply> {
        let session = self.asker.session;
        let Search { after, upto, .. } = &self.search;
        if let Some(promise) = replica.promise().filter(|promise| *promise > session) {
            return Some(self.asker.reply(ReplicaAnswer::Fenced { promise }));
        }
        let start = replica.summary().start;
        let readable = replica.index().readable(replica.last());
        let reason = if !replica.joined(session) {
            "the replica has not joined this session".to_owned()
        } else if *after < start {
            format!("the log starts after {start}")
        } else if *upto > readable {
            format!("durable records end at {readable}")
        } else {
            return self.search.query.check_request().err().map(|error| self.failed(error));
        };
        Some(self.failed(reason))
    }
}

/// All searches of a node, and the indexes that are being built.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Searches {
    /// The partitions whose replicas got an index.
    indexed: BTreeSet<PartitionId>,
    scheduler: Scheduler,
    in_flight: VecDeque<(Ticket, Asked, Plan, Started)>,
    /// The searches that wait for a lookup in tables, by its number, each with the beginning of its page.
    lookups: BTreeMap<u64, (Asked, CountedPage, Started)>,
    numbered: u64,
    tables: Tables,
    building: Building,
    kept: Kept,
}

impl Searches {
    /// Sets the memory limits of the indexes and of the result cache.
    pub(super) fn bound(&mut self, config: &StorageConfig) {
        self.building.bound = config.index_bytes;
        self.kept.bound = config.history_bytes;
    }

    /// The memory of the result cache, in bytes.
    pub(super) fn history_bytes(&self) -> u64 {
        self.kept.bytes()
    }

    /// Drops the waiting searches of a caller that has disconnected. Searches with a read in flight still count as
    /// load.
    pub(super) fn forget(&mut self, caller: Caller) {
        self.scheduler.forget(caller);
        self.building.early.retain(|(asked, _)| asked.asker.to != caller);
    }

    /// Notes an append, which the searches of other logs give way to.
    pub(super) fn note_append(&mut self, partition: PartitionId, now: Time) {
        // The cluster metadata is written constantly, and does not count as foreground work.
        if !self.indexed.is_empty() && partition != PartitionId::RECORD {
            self.scheduler.note_foreground(partition.log(), now);
        }
    }

    /// When a pause of searches or of index building ends.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.scheduler
            .deadline()
            .into_iter()
            .chain(self.building.deadline())
            .chain(self.tables.paused_until)
            .min()
    }

    /// How many searches wait, if that is too many to take another search of this log.
    fn overflow(&self, log: LogId) -> Option<usize> {
        let early = &self.building.early;
        let waiting = self.scheduler.queued() + early.len();
        let own = || {
            let early = early.iter().filter(|(asked, _)| asked.asker.partition.log() == log);
            self.scheduler.queued_in(log) + early.take(RESERVED_PER_LOG).count()
        };
        (waiting >= WAITING && own() >= RESERVED_PER_LOG).then_some(waiting)
    }
}

impl Storage {
    /// Handles a server's request for the first page of a search.
    pub(super) fn search(
        &mut self,
        cx: &mut Context<'_>,
        (asker, request): (Asker, u64),
        search: Search,
        replies: &mut Vec<StorageReply>,
    ) {
        let asked = Asked { asker, request, search, reads_whole_runs: false };
        if let Some(waiting) = self.searches.overflow(asker.partition.log()) {
            return replies.push(asked.failed(format!("busy: {waiting} searches wait")));
        }
        self.keep_index(cx, asker.partition);
        self.searches.scheduler.push(asked);
        self.begin_searches(cx, replies);
    }

    /// Resumes the searches, index building and table writes whose pause has ended.
    pub(super) fn resume_searches(
        &mut self,
        cx: &mut Context<'_>,
        replies: &mut Vec<StorageReply>,
    ) {
        if self.searches.deadline().is_some_and(|deadline| deadline <= cx.now) {
            if self.searches.tables.paused_until.is_some() {
                self.resume_tables(cx);
            }
            self.resume_indexing(cx, replies);
            self.begin_searches(cx, replies);
        }
    }

    /// Begins the waiting searches that the scheduler admits.
    fn begin_searches(&mut self, cx: &mut Context<'_>, replies: &mut Vec<StorageReply>) {
        while let Some(asked) = self.searches.scheduler.next(cx.now) {
            let known = self.searches.kept.recall(asked.asker, &asked.search, self.planted);
            let (replica, index) = match self.searchable(&asked) {
                Ok(searchable) => searchable,
                Err(refusal) => {
                    replies.push(*refusal);
                    continue;
                }
            };
            if is_early(&asked.search, index) {
                self.await_index(cx, asked, replies);
                continue;
            }
            let is_forward = asked.search.order == Order::OldestFirst;
            let after = if is_forward { known.page.reached } else { asked.search.after };
            let upto = asked.search.upto.min(index.stored);
            if after >= upto {
                let plan = Plan::new(&asked.search, known, (replica, index), None);
                self.read_page(cx, asked, plan, replies);
                continue;
            }
            let mut tables: Vec<_> =
                index.tables.iter().copied().filter(|table| table.overlaps(after, upto)).collect();
            if !is_forward {
                tables.reverse();
            }
            let search = Box::new(Search { after, upto, ..asked.search.clone() });
            let Searches { scheduler, lookups, numbered, building, .. } = &mut self.searches;
            let started = scheduler.start(
                asked.asker.partition.log(),
                cx.now,
                cost::of_lookup(search.query.parts(), tables.len()),
            );
            *numbered += 1;
            lookups.insert(*numbered, (asked, known, started));
            cx.effects.push(Effect::Index(IndexJob::Lookup {
                number: *numbered,
                tables,
                search,
                cache_bytes: building.bound / 2,
            }));
        }
    }

    /// Continues a search with the candidates from its tables. If the lookup failed, queues the search again.
    fn on_looked_up(
        &mut self,
        cx: &mut Context<'_>,
        number: u64,
        result: Result<StoredCandidates, TableError>,
        replies: &mut Vec<StorageReply>,
    ) {
        let Some((asked, known, started)) = self.searches.lookups.remove(&number) else { return };
        self.searches.scheduler.finish(started, cx.now, Duration::ZERO);
        match (self.searchable(&asked), result) {
            (Err(refusal), _) => replies.push(*refusal),
            (Ok(searchable), Ok(mut stored)) => {
                if asked.reads_whole_runs {
                    stored.extents.clear();
                }
                let plan = Plan::new(&asked.search, known, searchable, Some(&stored));
                self.read_page(cx, asked, plan, replies);
            }
            (Ok(_), Err(error)) => {
                self.on_table_error(cx, asked.asker.partition, &error);
                self.searches.scheduler.push(asked);
            }
        }
        self.begin_searches(cx, replies);
    }

    /// Reads the records of a plan, or answers at once if it has none.
    fn read_page(
        &mut self,
        cx: &mut Context<'_>,
        asked: Asked,
        plan: Plan,
        replies: &mut Vec<StorageReply>,
    ) {
        let log = asked.asker.partition.log();
        let places = plan.places();
        let started = self.searches.scheduler.start(log, cx.now, plan.cost(&asked.search));
        if places.is_empty() {
            let answer = self.finish_search(asked, &plan, &[], replies);
            self.searches.scheduler.finish(started, cx.now, answer);
        } else {
            self.searches.in_flight.push_back((cx.read(places), asked, plan, started));
        }
    }

    /// Returns the replica and the index that serve a search, or else the error response.
    fn searchable(&self, asked: &Asked) -> Result<(&Replica, &SearchIndex), Box<StorageReply>> {
        let hosted = self.hosted.get(&asked.asker.partition);
        let indexed = hosted.and_then(|one| Some((&one.replica, one.search_index.as_deref()?)));
        let (replica, index) =
            indexed.ok_or_else(|| asked.failed("the replica is gone".to_owned()))?;
        asked.refusal(replica).map_or(Ok((replica, index)), |refusal| Err(refusal.into()))
    }

    /// Handles a completed journal read if it belongs to a search or to index building. Returns whether it did.
    pub(super) fn on_search_read(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        result: &Result<Vec<Bytes>, String>,
        replies: &mut Vec<StorageReply>,
    ) -> bool {
        let in_flight = &mut self.searches.in_flight;
        let position = in_flight.iter().position(|(awaited, ..)| *awaited == ticket);
        if let Some((_, asked, plan, started)) = position.and_then(|at| in_flight.remove(at)) {
            let mut answer = Duration::ZERO;
            match (self.searchable(&asked), result) {
                (Err(refusal), _) => replies.push(*refusal),
                (Ok(_), Ok(parts)) if parts.len() == plan.bodies().count() => {
                    answer = self.finish_search(asked, &plan, parts, replies);
                }
                (Ok(_), _) => {
                    plan.bodies().for_each(|body| self.scrub.probe(asked.asker.partition, body));
                    let error = result.as_ref().err().map_or("some are missing", String::as_str);
                    replies.push(asked.failed(format!("records can't be read: {error}")));
                }
            }
            self.searches.scheduler.finish(started, cx.now, answer);
        } else if !self.on_index_read(cx, ticket, result, replies) {
            return false;
        }
        self.begin_searches(cx, replies);
        true
    }

    /// Answers a search from what was read for it. Returns the cost of the answer.
    fn finish_search(
        &mut self,
        asked: Asked,
        plan: &Plan,
        parts: &[Bytes],
        replies: &mut Vec<StorageReply>,
    ) -> Duration {
        let partition = asked.asker.partition;
        match plan.page(&asked.search, parts, self.planted) {
            Ok(found) => {
                replies.push(asked.answer(found.page.clone()));
                let start = self.hosted[&partition].replica.summary().start;
                self.searches.kept.keep(asked.asker, asked.search, start, &found);
                cost::of_answer(&found)
            }
            Err(_) if plan.uses_extents => {
                self.searches.scheduler.push(Asked { reads_whole_runs: true, ..asked });
                Duration::ZERO
            }
            Err(Corruption { body, fault }) => {
                self.scrub.probe(partition, body);
                replies.push(asked.failed(format!("records are corrupt: {fault}")));
                Duration::ZERO
            }
        }
    }
}

/// Whether the search covers more than `UNINDEXED` records that are not indexed yet.
fn is_early(search: &Search, index: &SearchIndex) -> bool {
    search.upto.count().saturating_sub(index.postings.covered().max(search.after).count())
        > UNINDEXED
}
