//! Handles clients' search requests on a partition's server, which delegates each page of results to a replica.
//!
//! A search up to the log's end covers everything that was committed when the request arrived. Its page is returned
//! only after a quorum round has confirmed the session (like Raft's ReadIndex), so a replaced server never reports a
//! stale end. The round and the search run concurrently.
//!
//! On request, a page of trimmed records comes from the archive. It has a queue of its own, so that a slow object store
//! does not hold up other searches.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::outputs::OutboundMessage;
use waltz_io::{ArchiveFailure, ArchiveTicket};
use waltz_protocol::id::{CreationId, Mark};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::planted::Planted;
use waltz_protocol::search::{Order, Page, Search};
use waltz_protocol::wire::{FetchRefusal, ServerReply};

use super::mounts::MountsOutputs;
use super::server::PartitionOutputs;
use super::serving::Serving;
use crate::planted::LeaderBug;
use crate::sequencer::SequencerOutputs;

/// The maximum number of searches that are in flight, or have their page and wait for a quorum round.
const UNDER_WAY: usize = 64;
/// The maximum number of queued searches.
const WAITING: usize = 4096;

/// The maximum number of searches in flight in the archive.
const IN_ARCHIVE: usize = 256;

/// A client's search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SearchCall {
    conn: ConnectionId,
    call: u64,
    /// Its range is capped at the committed mark.
    search: Search,
    /// The quorum round that must succeed before the page is sent, or 0 if none is needed.
    round: u64,
    page: Option<Page>,
    reads_archive: bool,
}

impl SearchCall {
    fn refused(&self, reason: FetchRefusal) -> OutboundMessage {
        OutboundMessage::reply(self.conn, ServerReply::FetchRefused { call: self.call, reason })
    }

    fn answer(&self, log: CreationId, Page { reached, records }: Page) -> OutboundMessage {
        let reply = ServerReply::Found { call: self.call, log, upto: self.search.upto, reached };
        OutboundMessage::Reply { conn: self.conn, reply, payload: records }
    }

    /// Whether the search's next page lies in the trimmed part of the log.
    fn is_trimmed(&self, start: Mark, planted: Planted) -> bool {
        let Search { after, upto, order, .. } = self.search;
        let is_trimmed = after < start && (order == Order::OldestFirst || upto <= start);
        is_trimmed && !planted.has(LeaderBug::SearchSkipsTrimmed)
    }
}

/// All searches of one session.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Searches {
    waiting: VecDeque<SearchCall>,
    /// The searches in flight, each with its request number for the sequencer.
    in_flight: VecDeque<(u64, SearchCall)>,
    /// The archive searches in flight, by request number. Unlike the numbers of the mounts' archive reads, these have
    /// the highest bit clear. Each entry has the log and the part of the search that the archive was asked for.
    in_archive: BTreeMap<u64, (SearchCall, CreationId, Search)>,
    numbered: u64,
    /// The last round that has succeeded.
    confirmed: u64,
}

impl Searches {
    /// Forgets the waiting searches of a closed connection.
    pub(super) fn closed(&mut self, conn: ConnectionId) {
        self.waiting.retain(|call| call.conn != conn);
    }

    /// Refuses all searches when the session ends. Their clients retry with the next session.
    pub(super) fn end(self, outputs: &mut PartitionOutputs) {
        for call in self
            .in_flight
            .iter()
            .map(|(_, call)| call)
            .chain(&self.waiting)
            .chain(self.in_archive.values().map(|(call, ..)| call))
        {
            outputs.send(call.refused(FetchRefusal::NotOwner));
        }
    }
}

impl Serving {
    /// A client asks for a page.
    pub(super) fn search(
        &mut self,
        (conn, call): (ConnectionId, u64),
        (mut search, reads_archive): (Search, bool),
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        let committed = self.sequencer.committed();
        let needs_round =
            search.upto > committed && !self.planted.has(LeaderBug::SearchWithoutRound);
        search.upto = search.upto.min(committed);
        let mut call = SearchCall {
            conn,
            call,
            search,
            round: 0,
            page: None,
            reads_archive: reads_archive && self.mounts.has_archive(),
        };
        if let Err(error) = call.search.query.check_request() {
            return outputs.send(call.refused(FetchRefusal::Failed(error)));
        }
        if self.searches.waiting.len() >= WAITING {
            // `NotOwner` makes the client retry shortly.
            return outputs.send(call.refused(FetchRefusal::NotOwner));
        }
        if needs_round {
            let mut said = MountsOutputs::new();
            call.round = self.mounts.want_round(&mut said);
            self.on_mounts(said, next, outputs);
        }
        self.searches.waiting.push_back(call);
        self.go_on_searching(next, outputs);
    }

    /// Handles a replica's page, or the failure of all replicas to provide it.
    pub(super) fn on_searched(
        &mut self,
        asked: u64,
        result: Result<Page, FetchRefusal>,
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        let Searches { in_flight, waiting, .. } = &mut self.searches;
        let position = in_flight.iter().position(|(number, _)| *number == asked);
        let position = position.expect("a search is answered once");
        match result {
            Ok(page) => in_flight[position].1.page = Some(page),
            Err(reason) => {
                let (_, call) = in_flight.remove(position).expect("it was found");
                match call.search.after < self.sequencer.start() {
                    // The log may have been trimmed meanwhile.
                    true if call.is_trimmed(self.sequencer.start(), self.planted) => {
                        waiting.push_front(call)
                    }
                    true => outputs.send(call.refused(FetchRefusal::NotOwner)),
                    false => self.refuse_search(&call, reason, next, outputs),
                }
            }
        }
        self.go_on_searching(next, outputs);
    }

    /// A quorum round has succeeded.
    pub(super) fn on_round(
        &mut self,
        round: u64,
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        self.searches.confirmed = round;
        self.go_on_searching(next, outputs);
    }

    /// Sends the pages whose quorum round has succeeded, and starts queued searches up to the limit.
    fn go_on_searching(&mut self, next: &mut SequencerOutputs, outputs: &mut PartitionOutputs) {
        let log = self.mounts.lineage().log();
        let start = self.sequencer.start();
        let Searches { waiting, in_flight, numbered, confirmed, .. } = &mut self.searches;
        let mut trimmed = Vec::new();
        let leaves = |call: &mut SearchCall, outputs: &mut PartitionOutputs| {
            let page = call.page.take_if(|_| call.round <= *confirmed);
            page.map(|page| outputs.send(call.answer(log, page))).is_some()
        };
        in_flight.retain_mut(|(_, call)| !leaves(call, outputs));
        while in_flight.len() < UNDER_WAY
            && let Some(mut call) = waiting.pop_front()
        {
            *numbered += 1;
            let kept = Search { after: call.search.after.max(start), ..call.search.clone() };
            if call.search.is_over() {
                call.page = Some(call.search.empty_page());
            } else if call.is_trimmed(start, self.planted) {
                trimmed.push((*numbered, call));
                continue;
            } else {
                self.sequencer.search(*numbered, kept, next);
            }
            if !leaves(&mut call, outputs) {
                in_flight.push_back((*numbered, call));
            }
        }
        for (request, call) in trimmed {
            if call.reads_archive {
                let name = self.mounts.lineage().first_with(call.search.first_id());
                self.search_archive(request, call, name, outputs);
            } else {
                self.refuse_search(&call, FetchRefusal::Trimmed { start }, next, outputs);
            }
        }
    }

    fn refuse_search(
        &mut self,
        call: &SearchCall,
        reason: FetchRefusal,
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        let mut said = MountsOutputs::new();
        self.mounts.refuse_call(call.conn, call.call, reason, &mut said);
        self.on_mounts(said, next, outputs);
    }

    /// Searches the archive of the log `creation`. If that log is an ancestor, the search stops at `shared`, the last
    /// mark that it has in common with this log.
    fn search_archive(
        &mut self,
        request: u64,
        call: SearchCall,
        (creation, shared): (CreationId, Option<Mark>),
        outputs: &mut PartitionOutputs,
    ) {
        if self.searches.in_archive.len() >= IN_ARCHIVE {
            return outputs.send(call.refused(FetchRefusal::NotOwner));
        }
        let upto = shared.into_iter().fold(call.search.upto.min(self.sequencer.start()), Mark::min);
        let search = Search { upto, ..call.search.clone() };
        let ticket =
            ArchiveTicket { partition: self.partition, session: self.sequencer.session(), request };
        outputs.send(OutboundMessage::SearchArchive {
            ticket,
            creation,
            search: Box::new(search.clone()),
        });
        self.searches.in_archive.insert(request, (call, creation, search));
    }

    /// The archive has answered a search. Without a valid page, the client reads the records through a feed, which
    /// waits for the store or reports what is wrong with it.
    pub(super) fn on_archive_page(
        &mut self,
        request: u64,
        result: Result<Bytes, ArchiveFailure>,
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        let Some((mut call, creation, search)) = self.searches.in_archive.remove(&request) else {
            return;
        };
        if result == Err(ArchiveFailure::Lacks)
            && let Some(name) = self.mounts.lineage().next_with(creation, search.first_id())
        {
            return self.search_archive(request, call, name, outputs);
        }
        call.page = result
            .ok()
            .and_then(|bytes| Page::decode(&bytes))
            .filter(|page| search.verify(self.partition, page).is_ok());
        match call.page {
            Some(_) => self.searches.in_flight.push_back((request, call)),
            None => {
                let start = self.sequencer.start();
                self.refuse_search(&call, FetchRefusal::Trimmed { start }, next, outputs);
            }
        }
        self.go_on_searching(next, outputs);
    }
}
