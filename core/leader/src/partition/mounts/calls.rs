//! Handles client requests for a partition's current high-water mark and for single records.

use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::Run;
use waltz_protocol::wire::{FetchRefusal, ServerReply};

use super::reads::{Fetch, Keeper, MountReadPurpose};
use super::rounds::RoundCall;
use super::{Mounts, MountsOutput, MountsOutputs};

impl Mounts {
    /// Handles a request for the high-water mark. It is answered after a quorum round that starts after the request.
    pub fn current(&mut self, conn: ConnectionId, call: u64, out: &mut MountsOutputs) {
        self.await_round(RoundCall { conn, call, record: None }, out);
    }

    fn await_round(&mut self, call: RoundCall, out: &mut MountsOutputs) {
        if self.rounds.calls() >= self.config.calls {
            out.send(refused(call.conn, call.call, FetchRefusal::Failed(TOO_MANY.into())));
            return;
        }
        self.rounds.add_call(call);
        self.begin_round(out);
    }

    /// Serves a call whose quorum round has confirmed `mark`.
    pub(super) fn confirm_call(&mut self, call: RoundCall, mark: Mark, out: &mut MountsOutputs) {
        let RoundCall { conn, call, record } = call;
        if let Some(id) = record {
            return self.serve_fetch(Fetch { conn, call, id }, out);
        }
        self.clients_of(conn).into_iter().for_each(|client| self.expedite(client));
        out.send(OutboundMessage::reply(conn, ServerReply::Current { call, mark }));
    }

    /// A client asks for one committed record.
    pub fn fetch(
        &mut self,
        conn: ConnectionId,
        call: u64,
        id: TransactionId,
        out: &mut MountsOutputs,
    ) {
        match self.confirms_reads {
            true => self.await_round(RoundCall { conn, call, record: Some(id) }, out),
            false => self.serve_fetch(Fetch { conn, call, id }, out),
        }
    }

    fn serve_fetch(&mut self, fetch: Fetch, out: &mut MountsOutputs) {
        let Fetch { conn, call, id } = fetch;
        if self.start.includes(id) && !self.has_archive() {
            self.refuse_call(conn, call, FetchRefusal::Trimmed { start: self.start }, out);
        } else if !self.committed.includes(id) {
            self.refuse_call(conn, call, FetchRefusal::NotCommitted, out);
        } else if let Some(run) = self.recent.record(id) {
            out.send(fetch.answer(&run));
        } else if self.reads.waiting_fetches() >= self.config.calls {
            self.fail_fetch(fetch, TOO_MANY, out);
        } else {
            self.reads.add_fetch(fetch, Keeper::of(id, self.start));
            self.begin_reads(out);
        }
    }

    /// Answers a fetch if its record is in the run.
    pub(super) fn fetch_from(
        &mut self,
        fetch: Fetch,
        request: u64,
        run: &Run,
        out: &mut MountsOutputs,
    ) {
        let Some(record) = run.slice(fetch.id, fetch.id.mark()) else {
            return;
        };
        out.send(fetch.answer(&record));
        if let Some(purpose) = self.reads.purpose(request) {
            *purpose = MountReadPurpose::Nobody;
        }
    }

    /// Refuses a failed fetch: as `Trimmed` if the record was trimmed and there is no archive, otherwise with `reason`.
    pub(super) fn fail_fetch(&mut self, fetch: Fetch, reason: &str, out: &mut MountsOutputs) {
        let start = self.start;
        let refusal = match start.includes(fetch.id) && !self.has_archive() {
            true => FetchRefusal::Trimmed { start },
            false => FetchRefusal::Failed(reason.into()),
        };
        self.refuse_call(fetch.conn, fetch.call, refusal, out);
    }

    /// Refuses a fetch or a search, after a quorum round if the client would take the reason as final.
    pub(in crate::partition) fn refuse_call(
        &mut self,
        conn: ConnectionId,
        call: u64,
        reason: FetchRefusal,
        out: &mut MountsOutputs,
    ) {
        match reason {
            FetchRefusal::NotCommitted | FetchRefusal::Trimmed { .. } => {
                self.send_verdict(conn, ServerReply::FetchRefused { call, reason }, None, out);
            }
            FetchRefusal::NotOwner | FetchRefusal::Failed(_) => {
                out.send(refused(conn, call, reason));
            }
        }
    }

    /// Refuses all pending calls with `NotOwner`, because the session has ended.
    pub(super) fn end_calls(self, out: &mut MountsOutputs) {
        let fetches = self.reads.fetches().map(|fetch| (fetch.conn, fetch.call));
        let waiting = self.rounds.into_calls().map(|waiting| (waiting.conn, waiting.call));
        for (conn, call) in fetches.chain(waiting) {
            out.send(refused(conn, call, FetchRefusal::NotOwner));
        }
    }
}

const TOO_MANY: &str = "too many calls wait for an answer; try again later";

impl Fetch {
    /// The storage or archive read that serves this fetch.
    pub(super) fn read(&self, request: u64) -> MountsOutput {
        let first = self.id;
        let to = self.id.mark();
        let max_bytes = 1;
        match Keeper::asked(request) {
            Keeper::Storage => MountsOutput::Read { request, first, to, max_bytes },
            Keeper::Archive => MountsOutput::ReadArchive { request, first, to, max_bytes },
        }
    }

    fn answer(&self, run: &Run) -> OutboundMessage {
        let reply = ServerReply::Fetched { call: self.call };
        let payload = run.records().next().expect("a run has a record").to_plain();
        OutboundMessage::Reply { conn: self.conn, reply, payload }
    }
}

fn refused(conn: ConnectionId, call: u64, reason: FetchRefusal) -> OutboundMessage {
    OutboundMessage::reply(conn, ServerReply::FetchRefused { call, reason })
}
