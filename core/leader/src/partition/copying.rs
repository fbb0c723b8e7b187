//! The server side of a restore: appends records copied from another log, preserving their ids, timestamps and ReqIds.
//!
//! Invariant: copied records are accepted only after the same record that precedes them in the original. Two logs with
//! the same ReqId at the same id agree on all earlier records, so a copy never mixes two histories.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{Mark, ReqId, TransactionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::RecordView;
use waltz_protocol::wire::{OperatorRefusal, ReadOnly, ServerReply};

use super::instructions::Instructions;
use super::server::PartitionOutputs;
use super::serving::Serving;
use crate::planted::LeaderBug;
use crate::sequencer::SequencerOutputs;

/// How many batches of a copy may be in flight.
const MOST_WAITING: usize = 16;

/// The state of a restore into this partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Copying {
    /// Whether the log is being copied from an archive.
    is_on: bool,
    /// A sealed partition takes no records. It answers an empty batch, which tells a takeover where the log ends.
    is_sealed: bool,
    /// The same holds for a partition of a log that is being deleted.
    is_being_deleted: bool,
    /// The ReqId of the log's last record, unless that record was trimmed before the session opened.
    pub(super) last: Option<ReqId>,
    /// Requests that are answered once the log is committed up to their mark, ordered by mark.
    waiting: VecDeque<Batch>,
}

/// A request whose records were accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Batch {
    conn: ConnectionId,
    call: u64,
    /// The end of the log, including the batch.
    end: Mark,
    /// An empty batch only asks whether the log ends there, and no commit confirms the session for it.
    is_empty: bool,
}

impl Copying {
    pub(super) fn new(instructions: &Instructions, last: Option<ReqId>) -> Self {
        let mut copying = Self { last, ..Self::default() };
        copying.obey(instructions);
        copying
    }

    pub(super) fn obey(&mut self, instructions: &Instructions) {
        self.is_on = instructions.is_copy;
        self.is_sealed = instructions.is_sealed;
        self.is_being_deleted = instructions.is_being_deleted;
    }

    /// Why appends are refused, if they are.
    pub(super) fn refusal(&self) -> Option<ReadOnly> {
        self.is_on.then_some(ReadOnly::BeingRestored).or(self.copy_refusal())
    }

    /// Why copied records are refused too, if they are.
    fn copy_refusal(&self) -> Option<ReadOnly> {
        let deleted = self.is_being_deleted.then_some(ReadOnly::BeingDeleted);
        self.is_sealed.then_some(ReadOnly::Sealed).or(deleted)
    }

    /// Refuses all waiting requests when the session ends. Their clients retry with the next session.
    pub(super) fn end(self, outputs: &mut PartitionOutputs) {
        for Batch { conn, call, .. } in self.waiting {
            answer((conn, call), Err(OperatorRefusal::NotOwner), outputs);
        }
    }
}

impl Serving {
    /// Appends all of these records or none. They follow `previous`, the ReqId of the original log's record at `after`.
    pub(super) fn copy(
        &mut self,
        (conn, call): (ConnectionId, u64),
        (after, previous): (Mark, Option<ReqId>),
        records: &[u8],
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        let records =
            self.check_place(after, previous).and_then(|()| self.validate(after, records));
        let records = match records {
            Ok(records) => records,
            Err(
                refusal @ (OperatorRefusal::CopyElsewhere { .. }
                | OperatorRefusal::CopyDiffers { .. }),
            ) => {
                let reply = ServerReply::Operated { call, result: Err(refusal) };
                return self.send_verdict(conn, reply, outputs);
            }
            Err(refusal) => return answer((conn, call), Err(refusal), outputs),
        };
        for record in &records {
            let id = self.sequencer.append(record, record.time(), next);
            assert_eq!(id, record.id(), "a copied record keeps its id");
            self.times.note(record.time());
            self.locks.note(id, record);
            self.boundaries.note(id, record);
            self.copying.last = Some(record.req_id());
        }
        self.counts.appended += records.len() as u64;
        let end = self.sequencer.sequenced();
        let is_empty = records.is_empty();
        self.copying.waiting.push_back(Batch { conn, call, end, is_empty });
        self.answer_copies(outputs);
    }

    /// Answers the requests whose records are committed.
    pub(super) fn answer_copies(&mut self, outputs: &mut PartitionOutputs) {
        let committed = self.sequencer.committed();
        while let Some(Batch { conn, call, is_empty, .. }) =
            self.copying.waiting.pop_front_if(|batch| batch.end <= committed)
        {
            let reply = ServerReply::Operated { call, result: Ok(()) };
            match is_empty {
                true => self.send_verdict(conn, reply, outputs),
                false => outputs.send(OutboundMessage::reply(conn, reply)),
            }
        }
    }

    fn check_place(&self, after: Mark, previous: Option<ReqId>) -> Result<(), OperatorRefusal> {
        let end = self.sequencer.sequenced();
        let last = self.copying.last;
        let is_blind = self.planted.has(LeaderBug::CopyAfterAnything);
        // While batches are uncommitted, only their direct successor is accepted. Any other batch must be retried once
        // they are committed.
        let follows = after == end
            && previous == last
            && self.copying.waiting.len() < MOST_WAITING
            && self.sequencer.has_room();
        if self.copying.refusal().is_none() || !(self.copying.waiting.is_empty() || follows) {
            // This server may not have learned of the restore yet. The client retries.
            Err(OperatorRefusal::NotOwner)
        } else if after != end {
            Err(OperatorRefusal::CopyElsewhere { end })
        } else if last.is_some() && last != previous && !is_blind {
            Err(OperatorRefusal::CopyDiffers { end })
        } else if self.sequencer.is_full() {
            Err(OperatorRefusal::NoRoom)
        } else {
            Ok(())
        }
    }

    /// Parses the copied records, and verifies that they are this partition's next records and split no atomic group.
    fn validate<'a>(
        &self,
        after: Mark,
        bytes: &'a [u8],
    ) -> Result<Vec<RecordView<'a>>, OperatorRefusal> {
        let refused = |reason| OperatorRefusal::Refused { reason };
        if let Some(reason) = self.copying.copy_refusal().filter(|_| !bytes.is_empty()) {
            return Err(refused(reason.to_string()));
        }
        let mut records = Vec::new();
        let mut rest = bytes;
        let mut next = after.next();
        while !rest.is_empty() {
            let (record, left) = RecordView::parse(rest)
                .map_err(|error| refused(format!("copied record {next}: {error}")))?;
            if (record.id(), record.req_id().partition) != (next, self.partition.within_log()) {
                return Err(refused(format!("another record is in the place of {next}")));
            }
            if (record.position().index > 0)
                != records.last().is_some_and(RecordView::group_continues)
            {
                return Err(refused(split_group(next)));
            }
            records.push(record);
            rest = left;
            next = next.next();
        }
        if records.last().is_some_and(RecordView::group_continues) {
            return Err(refused(split_group(next)));
        }
        Ok(records)
    }
}

fn split_group(id: TransactionId) -> String {
    format!(
        "the copied records split an atomic group before transaction {id}; restore with the cluster's version of `waltz`"
    )
}

fn answer(
    (conn, call): (ConnectionId, u64),
    result: Result<(), OperatorRefusal>,
    outputs: &mut PartitionOutputs,
) {
    outputs.send(OutboundMessage::reply(conn, ServerReply::Operated { call, result }));
}
