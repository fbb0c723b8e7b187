//! The replica's side of the replication protocol: decides how to handle each request from a partition's server.
//! [`choice`] brings the replica's log in line with a new session's chosen log, and [`growth`] extends it from there.
//!
//! A decision changes no durable state itself. It yields the response and at most one entry, which the caller journals
//! and applies.

mod choice;
mod growth;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::Caller;
use waltz_io::journal::{Entry, EntryHead};
use waltz_protocol::id::{Mark, SessionId, StorageId, TransactionId};
use waltz_protocol::log::LogSummary;
use waltz_protocol::planted::Planted;
use waltz_protocol::record::Run;
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest};

use super::ranges::{RangeMap, named_ranges};
use super::refusal::Refusal;
use super::searches::SearchIndex;
use super::{Asker, ReplayError, Replica, named};
use crate::planted::ReplicaBug;

/// The inputs of every decision, apart from the replica itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct DecisionContext {
    /// The identity of this disk.
    pub(super) storage: StorageId,
    /// There is no space for records.
    pub(super) is_full: bool,
    /// The planted bug that a test has enabled, if any.
    pub(super) planted: Planted,
}

/// A replica, with its volatile state for the promised session.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Hosted {
    /// The durable state.
    pub(super) replica: Replica,
    /// The index of locks and events, once a server has asked for one.
    pub(super) search_index: Option<Box<SearchIndex>>,
    /// The log that the promised session chose, kept from `Adopt` until `Join`. A crash loses it, and the session then
    /// sends `Adopt` again. While it is set, the replica's log is a prefix of it, unless the replica had already joined
    /// the session and has appended since.
    adopted: Option<Box<LogSummary>>,
    /// The connection of the promised session's latest request, while that connection is open.
    server: Option<Caller>,
    /// Whether the replica was over its quota at the last check.
    is_over_quota: bool,
    /// Whether, at some time since the node started, the replica had all records that its session had committed.
    has_caught_up: bool,
}

/// The decision about a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Decision {
    /// The answer is known from memory alone.
    AtOnce(ReplicaAnswer),
    /// Journal the entry, if any, and send the answer, if any, once all entries submitted so far are durable.
    Durably { entry: Option<Entry>, answer: Option<ReplicaAnswer> },
}

impl Decision {
    fn answer(answer: ReplicaAnswer) -> Self {
        Self::Durably { entry: None, answer: Some(answer) }
    }

    fn control(head: Option<EntryHead>, answer: Option<ReplicaAnswer>) -> Self {
        let entry = head.map(|head| Entry { head, body: Bytes::new() });
        Self::Durably { entry, answer }
    }
}

impl Hosted {
    pub(super) fn new(replica: Replica) -> Self {
        Self {
            replica,
            search_index: None,
            adopted: None,
            server: None,
            is_over_quota: false,
            has_caught_up: false,
        }
    }

    /// Applies a `Promise` entry, and forgets the chosen log and the connection of the lower session.
    pub(super) fn promise(&mut self, session: SessionId) -> Result<(), ReplayError> {
        self.adopted = None;
        self.server = None;
        self.replica.promise_session(session)
    }

    /// Applies a `Join` entry. The replica's log is now the session's log.
    pub(super) fn join(&mut self, session: SessionId) -> Result<(), ReplayError> {
        self.adopted = None;
        self.replica.join(session)
    }

    /// Forgets the chosen log, because the replica's log is no longer a prefix of it.
    pub(super) fn forget_adopted(&mut self) {
        self.adopted = None;
    }

    /// The recipient of notices about disk space and quotas: the promised session, if it is connected.
    pub(super) fn told(&self) -> Option<Asker> {
        let to = self.server?;
        let session = self.replica.promise()?;
        Some(Asker { to, partition: self.replica.partition(), session })
    }

    /// The recipient of damage reports: the promised session, once the replica has adopted its log or joined it.
    pub(super) fn concerned(&self) -> Option<Asker> {
        let asker = self.told()?;
        let is_its_own = self.adopted.is_some() || self.replica.joined(asker.session);
        is_its_own.then_some(asker)
    }

    /// For the planted bug [`ReplicaBug::StaleCompletion`]: the promised session, once it has written to this replica.
    /// It wrongly receives the responses that were meant for a lower session.
    pub(super) fn successor(&self) -> Option<Asker> {
        let has_written = |asker: &Asker| self.replica.last_session() == Some(asker.session);
        self.concerned().filter(has_written)
    }

    /// The unreadable ids for which no repair is in flight. Excludes ids that the replica's log or the adopted log has
    /// trimmed.
    pub(super) fn unrepaired(&self) -> RangeMap<()> {
        let own = self.replica.summary().start;
        let start = self.adopted.as_ref().map_or(own, |chosen| own.max(chosen.start));
        let mut left = self.replica.unrepaired();
        left.trim(start);
        left
    }

    /// Whether the replica was over its quota at the last check.
    pub(super) fn is_over_quota(&self) -> bool {
        self.is_over_quota
    }

    /// Compares the replica's size with `quota_bytes`, and returns whether `is_over_quota` changed. The flag is cleared
    /// only at 15/16 of the quota (hysteresis).
    pub(super) fn weigh(&mut self, quota_bytes: u64) -> bool {
        let before = self.is_over_quota;
        let most = if before { quota_bytes - quota_bytes / 16 } else { quota_bytes };
        self.is_over_quota = self.replica.stored_bytes() > most;
        before != self.is_over_quota
    }

    /// Whether, at some time since the node started, the replica had all records that its session had committed.
    pub(super) fn has_caught_up(&self) -> bool {
        // A session never sends a commit mark for an empty log.
        let is_empty = self.replica.last() == Mark::NONE && self.server.is_some();
        self.has_caught_up || is_empty && self.has_joined()
    }

    /// Notes whether the log has caught up with `committed`. Called after a request is applied. A session sends its
    /// commit mark with each append, and soon after a replica has all records.
    pub(super) fn compare(&mut self, session: SessionId, committed: Mark) {
        let is_promised = self.replica.promise() == Some(session);
        self.has_caught_up |= committed <= self.replica.last() && is_promised && self.has_joined();
    }

    /// Whether the replica has joined the promised session.
    fn has_joined(&self) -> bool {
        self.replica.promise().is_some_and(|session| self.replica.joined(session))
    }

    /// Remembers the connection of a request, if it came from the promised session.
    pub(super) fn asked_from(&mut self, session: SessionId, caller: Caller) {
        if self.replica.promise() == Some(session) {
            self.server = Some(caller);
        }
    }

    /// Forgets a connection that has closed.
    pub(super) fn on_closed(&mut self, caller: Caller) {
        self.server.take_if(|server| *server == caller);
    }

    /// Decides how to handle a request. Reads, searches and index requests don't come here.
    pub(super) fn decide(
        &mut self,
        session: SessionId,
        request: ReplicaRequest,
        payload: Bytes,
        context: DecisionContext,
    ) -> Result<Decision, Refusal> {
        if matches!(request, ReplicaRequest::Open { .. }) && Some(session) > self.replica.promise()
        {
            return Ok(self.on_open(session, context));
        }
        let session = self.served_as(session, context.planted)?;
        if context.is_full && request.brings_records() {
            return Err(Refusal::Full);
        }
        match request {
            ReplicaRequest::Open { .. } => Ok(Decision::answer(self.opened(context))),
            ReplicaRequest::Adopt { chosen } => self.on_adopt(session, chosen, context.planted),
            ReplicaRequest::Copy { origin, first, count } => {
                self.check_reaches(first)?;
                let run = Run::verify(origin, first, count, payload)?;
                self.on_copy(session, &run, context.planted)
            }
            ReplicaRequest::Join { at } => self.on_join(session, at, context.planted),
            ReplicaRequest::Append { first, count, committed } => {
                self.check_joined(session)?;
                self.check_reaches(first)?;
                let run = Run::verify(session, first, count, payload)?;
                self.on_append(&run, committed)
            }
            ReplicaRequest::Commit { committed } => self.on_commit(session, committed),
            ReplicaRequest::Change(change) => self.on_change(session, change),
            ReplicaRequest::Trim { start } => self.on_trim(session, start, context.planted),
            ReplicaRequest::Repair { origin, first, count } => {
                self.check_reaches(first)?;
                let run = Run::verify(origin, first, count, payload)?;
                self.on_repair(session, run, context.planted)
            }
            ReplicaRequest::Confirm { round } => {
                self.check_joined(session)?;
                Ok(Decision::AtOnce(ReplicaAnswer::Confirmed { round }))
            }
            ReplicaRequest::Weigh { keep } => {
                self.check_joined(session)?;
                Ok(Decision::AtOnce(ReplicaAnswer::Weighed { surplus: self.replica.surplus(keep) }))
            }
            ReplicaRequest::Resume => Ok(self.on_resume(session, context.storage)),
            ReplicaRequest::Read { .. } | ReplicaRequest::Index | ReplicaRequest::Search { .. } => {
                unreachable!("reads ask for no decision")
            }
        }
    }

    /// The fencing check. Returns the request's session if it is the promised one, and refuses any other session.
    fn served_as(&self, session: SessionId, planted: Planted) -> Result<SessionId, Refusal> {
        let promise = match self.replica.promise() {
            Some(promise) if session <= promise => promise,
            promise => return Err(Refusal::NotOpened { promise: named(promise) }),
        };
        if session == promise {
            return Ok(session);
        }
        // The planted bug treats a lower session as the last joined session, provided that the log's sessions still
        // ascend. That way only the missing fencing can reveal the bug.
        let normal = self.replica.normal().filter(|n| self.replica.last_session() <= Some(*n));
        match normal.filter(|_| planted.has(ReplicaBug::SkipPromiseCheck)) {
            Some(normal) => Ok(normal),
            None => Err(Refusal::Fenced { promise }),
        }
    }

    fn on_open(&self, session: SessionId, context: DecisionContext) -> Decision {
        let head = EntryHead::Promise { partition: self.replica.partition(), session };
        Decision::control(Some(head), Some(self.opened(context)))
    }

    /// Builds the `Opened` response from the log in memory. It is sent once that state is durable. Until then, only the
    /// requesting session can change the log.
    fn opened(&self, context: DecisionContext) -> ReplicaAnswer {
        let replica = &self.replica;
        let mut log = replica.summary().clone();
        if context.planted.has(ReplicaBug::OpenBeforeInFlight) {
            let durable = replica.index().readable(log.last).max(log.start);
            log.cut(log.position_at(durable));
        }
        ReplicaAnswer::Opened {
            storage: context.storage,
            normal: replica.normal(),
            low_water: replica.low_water().min(log.last),
            damaged: named_ranges(&self.unrepaired()),
            log,
        }
    }

    fn on_resume(&self, session: SessionId, storage: StorageId) -> Decision {
        let joined = self.replica.joined(session);
        let at = self.replica.summary().position();
        Decision::answer(ReplicaAnswer::Resumed { storage, joined, at })
    }

    fn check_joined(&self, session: SessionId) -> Result<(), Refusal> {
        match self.replica.joined(session) {
            true => Ok(()),
            false => Err(Refusal::NotJoined { normal: named(self.replica.normal()) }),
        }
    }

    /// Checks that records starting at `first` leave no gap after the log. This runs before their bytes are verified.
    fn check_reaches(&self, first: TransactionId) -> Result<(), Refusal> {
        let last = self.replica.last();
        match first <= last.next() {
            true => Ok(()),
            false => Err(Refusal::Gap { first, last }),
        }
    }

    /// Builds the entry for the suffix of `run` that the log does not have yet, without copying its bytes.
    fn unknown_part(&self, run: &Run, low_water: Mark) -> Option<Entry> {
        let part = run.slice(self.replica.last().next(), run.last())?;
        let head = EntryHead::Records {
            partition: self.replica.partition(),
            session: part.session,
            first: part.first,
            count: part.count,
            low_water,
        };
        Some(Entry { head, body: part.bytes })
    }

    fn raised(&self, mark: Mark) -> Option<Entry> {
        let head = EntryHead::LowWater { partition: self.replica.partition(), mark };
        (mark > self.replica.low_water()).then(|| Entry { head, body: Bytes::new() })
    }
}
