//! Performs the archive reads that a recovery by force waits for. It tries each identity under which the log may be
//! archived, completes atomic groups, and retries after a failure.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::outputs::OutboundMessage;
use waltz_io::{ArchiveFailure, ArchiveTicket, Context};
use waltz_protocol::id::TransactionId;
use waltz_protocol::record::Run;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

use super::archive::{Archive, check_after_gap};
use super::server::{PartitionOutputs, PartitionServer, State};
use crate::sequencer::{Driver, Sequencer, WantedRecords};

/// The delay before a failed read is retried.
const PAUSE: Duration = Duration::from_secs(1);
/// The number of these reads. Those of feeds count up from zero.
const REQUEST: u64 = u64::MAX;

/// The reads of one session. At most one is in flight.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecoveryReads {
    ticket: ArchiveTicket,
    archive: Archive,
    in_flight: Option<PendingRead>,
    /// When to retry, if the last read has failed.
    retry_at: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PendingRead {
    wanted: WantedRecords,
    /// The beginning of an atomic group, whose rest is being read.
    begun: Option<Run>,
    /// The first records after a gap, which are the answer unless another identity fills the gap.
    after_gap: Option<Run>,
}

impl PartitionServer {
    /// Whether a recovery by force can't go on until the archive is repaired or an operator decides.
    pub(super) fn is_recovery_blocked(&self) -> bool {
        let has_failed = self.recovery_reads.as_ref().is_some_and(|it| it.retry_at.is_some());
        has_failed && self.wanted_of_archive().is_some()
            || self.sequencer().is_some_and(Sequencer::needs_empty_survivor)
    }

    fn wanted_of_archive(&self) -> Option<WantedRecords> {
        let State::Opening(sequencer) = &self.state else { return None };
        sequencer.wanted_of_archive()
    }

    /// When the next read is due.
    pub(super) fn recovery_read_deadline(&self) -> Option<Time> {
        self.wanted_of_archive()?;
        let Some(reads) = &self.recovery_reads else { return Some(Time::ZERO) };
        reads.in_flight.is_none().then(|| reads.retry_at.unwrap_or(Time::ZERO))
    }

    /// Starts the read that the session waits for, if it is due.
    pub(super) fn read_for_recovery(
        &mut self,
        cx: &mut Context<'_>,
        outputs: &mut PartitionOutputs,
    ) {
        let now = cx.now;
        if self.instructions.archived.is_none() && self.wanted_of_archive().is_some() {
            // An operator has excluded the log from archiving meanwhile.
            self.with_sequencer(cx, outputs, |sequencer, said| {
                sequencer.give_up_archive(now, said)
            });
        }
        if self.recovery_read_deadline().is_some_and(|due| due <= now)
            && let Some(wanted) = self.wanted_of_archive()
        {
            let pending = PendingRead { wanted, begun: None, after_gap: None };
            self.send_recovery_read(pending, wanted.first, outputs);
        }
    }

    fn send_recovery_read(
        &mut self,
        pending: PendingRead,
        first: TransactionId,
        outputs: &mut PartitionOutputs,
    ) {
        let Some(session) = self.sequencer().map(Sequencer::session) else { return };
        let ticket = ArchiveTicket { partition: self.partition, session, request: REQUEST };
        let lineage = self.lineage(self.hint.version.fork());
        let reads = self.recovery_reads.get_or_insert_with(|| {
            Box::new(RecoveryReads {
                ticket,
                archive: Archive::new(),
                in_flight: None,
                retry_at: None,
            })
        });
        let WantedRecords { to, max_bytes, .. } = pending.wanted;
        let read = reads.archive.begin(REQUEST, &lineage, first, to, max_bytes);
        reads.in_flight = Some(pending);
        outputs.send(OutboundMessage::ReadArchive { ticket, read });
    }

    /// Handles the result of a read.
    pub(super) fn on_recovery_read(
        &mut self,
        cx: &mut Context<'_>,
        ticket: ArchiveTicket,
        result: Result<Bytes, ArchiveFailure>,
        outputs: &mut PartitionOutputs,
    ) {
        let Some(reads) = self.recovery_reads.as_mut().filter(|it| it.ticket == ticket) else {
            return;
        };
        let (Some(mut pending), Some(attempt)) =
            (reads.in_flight.take(), reads.archive.take(REQUEST))
        else {
            return;
        };
        let wanted = pending.wanted;
        let first = attempt.read.first;
        let found = match result {
            Ok(bytes) => check_after_gap(ticket, &attempt.read, bytes).map(Some),
            Err(ArchiveFailure::Lacks) => Ok(None),
            Err(ArchiveFailure::Failed { reason }) => Err(reason),
        };
        let answer = match found {
            Ok(Some(run)) if run.first == first => match whole_groups(wanted, pending.begun, run) {
                Ok(run) => Ok(Some(run)),
                Err(begun) => {
                    let next = begun.last().next();
                    let pending = PendingRead { wanted, begun: Some(begun), after_gap: None };
                    return self.send_recovery_read(pending, next, outputs);
                }
            },
            Ok(later) => {
                pending.after_gap = pending.after_gap.or(later);
                if let Some(read) = reads.archive.try_next(REQUEST, attempt) {
                    reads.in_flight = Some(pending);
                    return outputs.send(OutboundMessage::ReadArchive { ticket, read });
                }
                Ok(pending.after_gap)
            }
            Err(reason) => Err(reason),
        };
        self.answer_recovery(cx, wanted, answer, outputs);
    }

    fn answer_recovery(
        &mut self,
        cx: &mut Context<'_>,
        wanted: WantedRecords,
        answer: Result<Option<Run>, String>,
        outputs: &mut PartitionOutputs,
    ) {
        let now = cx.now;
        let mut failure = None;
        self.with_sequencer(cx, outputs, |sequencer, said| {
            failure = answer.and_then(|run| sequencer.on_archived(now, wanted, run, said)).err();
        });
        let Some(reads) = &mut self.recovery_reads else { return };
        let is_repeated = reads.retry_at.is_some();
        reads.retry_at = failure.is_some().then(|| now + PAUSE);
        if let Some(reason) = failure.filter(|_| !is_repeated) {
            let text = format!(
                "the recovery by force waits for the archive, which may have transactions that the survivors lack: \
                 {reason}. Repair the archive. To give up its transactions from there on, exclude the log with \
                 `waltz admin log archive NAME --off` until the partition is open. To give up the survivors' \
                 replicas instead, stop their nodes, and name another storage node in `waltz admin partition recover`"
            );
            cx.report(Level::Warning, Some(self.partition), text);
        }
        self.read_for_recovery(cx, outputs);
    }
}

/// Joins `begun` and `run`, and returns as much as is wanted. `Err` returns records that complete no atomic group yet.
fn whole_groups(wanted: WantedRecords, begun: Option<Run>, mut run: Run) -> Result<Run, Run> {
    if let Some(begun) = begun {
        run = Run::of_verified(run.session, begun.first, [begun.bytes, run.bytes].concat().into());
    }
    let run = run.prefix(wanted.max_bytes as usize);
    if wanted.max_bytes == 0 || run.last() == wanted.to {
        return Ok(run);
    }
    run.slice(run.first, run.last_boundary()).ok_or(run)
}
