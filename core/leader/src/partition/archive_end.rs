//! Finds where the archive's copy of a partition ends, so that a recovery by force gives up nothing that is archived.
//!
//! The archive's retention hold is only a lower bound, because the survivors' metadata may be as old as their replicas.
//! So the server reads single records beyond it, at doubling distances and then by bisection. The archiver writes in
//! order, so every transaction before an archived one is archived too, or was trimmed.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::outputs::OutboundMessage;
use waltz_io::{ArchiveFailure, ArchiveRead, ArchiveTicket, Context};
use waltz_protocol::id::{CreationId, Mark, TransactionId};
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

use super::archive::check;
use super::server::{PartitionOutputs, PartitionServer, State};
use crate::sequencer::Driver;

/// The delay before a failed read is retried.
const PAUSE: Duration = Duration::from_secs(1);
/// The number of the search's reads. Those of feeds count up from zero.
const REQUEST: u64 = u64::MAX;

/// The search of one session. It has one read in flight, unless it waits to retry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EndSearch {
    ticket: ArchiveTicket,
    creation: CreationId,
    bounds: Bounds,
    pub(super) retry_at: Option<Time>,
    has_reported: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Bounds {
    /// The archive or a survivor has the log up to this mark.
    found: Mark,
    /// The lowest id that the archive is known to lack.
    missing: Option<TransactionId>,
    /// How many ids the next read skips, until one is missing.
    stride: u64,
}

impl Bounds {
    fn after(found: Mark) -> Self {
        Self { found, missing: None, stride: 0 }
    }

    /// The id to read next. `None` means that `found` is the end.
    fn next(&self) -> Option<TransactionId> {
        let first = self.found.count();
        match self.missing {
            None => Some(TransactionId(first.saturating_add(self.stride).min(u64::MAX - 1))),
            Some(TransactionId(missing)) => {
                (first < missing).then(|| TransactionId(first.midpoint(missing)))
            }
        }
    }

    fn note(&mut self, id: TransactionId, is_archived: bool) {
        match is_archived {
            true => (self.found, self.stride) = (id.mark(), self.stride.saturating_mul(2).max(1)),
            false => self.missing = Some(id),
        }
    }
}

impl EndSearch {
    fn read(&self) -> Option<ArchiveRead> {
        let first = self.bounds.next()?;
        Some(ArchiveRead { creation: self.creation, first, to: first.mark(), max_bytes: 0 })
    }
}

impl PartitionServer {
    /// Begins, retries or abandons the search, if the session waits for its result.
    pub(super) fn search_archive_end(
        &mut self,
        cx: &mut Context<'_>,
        outputs: &mut PartitionOutputs,
    ) {
        let State::Opening(sequencer) = &self.state else { return };
        let Some(survived) = sequencer.awaits_archive_after() else { return };
        let Some(hold) = self.instructions.archived else {
            // An operator has excluded the log from archiving meanwhile.
            return self.end_search(cx, Mark::NONE, outputs);
        };
        let ticket = ArchiveTicket {
            partition: self.partition,
            session: sequencer.session(),
            request: REQUEST,
        };
        match self.end_search.as_deref_mut().filter(|search| search.ticket == ticket) {
            None => {
                let fork = self.hint.version.fork();
                let hold = if fork == self.instructions.fork { hold } else { Mark::NONE };
                self.end_search = Some(Box::new(EndSearch {
                    ticket,
                    creation: self.creation.forked(fork),
                    bounds: Bounds::after(survived.max(hold)),
                    retry_at: None,
                    has_reported: false,
                }));
            }
            Some(search) if search.retry_at.is_some_and(|due| due <= cx.now) => {
                search.retry_at = None;
            }
            Some(_) => return,
        }
        self.continue_search(cx, outputs);
    }

    /// Handles the result of a read of the search.
    pub(super) fn on_searched_record(
        &mut self,
        cx: &mut Context<'_>,
        ticket: ArchiveTicket,
        result: Result<Bytes, ArchiveFailure>,
        outputs: &mut PartitionOutputs,
    ) {
        let search = self.end_search.as_deref_mut().filter(|search| search.ticket == ticket);
        let Some((read, search)) = search.and_then(|search| Some((search.read()?, search))) else {
            return;
        };
        let is_archived = match result {
            Ok(bytes) => check(self.partition, ticket.session, &read, bytes).map(|_| true),
            Err(ArchiveFailure::Lacks) => Ok(false),
            Err(ArchiveFailure::Failed { reason }) => Err(reason),
        };
        match is_archived {
            Ok(is_archived) => {
                search.bounds.note(read.first, is_archived);
                self.continue_search(cx, outputs);
            }
            Err(reason) => {
                search.retry_at = Some(cx.now + PAUSE);
                if !std::mem::replace(&mut search.has_reported, true) {
                    let text = format!(
                        "the recovery by force waits for the archive, which may have transactions \
                         that the survivors lack: {reason}. To give them up, exclude the log with \
                         `waltz admin log archive NAME --off` until the partition is open"
                    );
                    cx.report(Level::Warning, Some(self.partition), text);
                }
            }
        }
    }

    fn continue_search(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        let Some(search) = &self.end_search else { return };
        match search.read() {
            Some(read) => {
                outputs.send(OutboundMessage::ReadArchive { ticket: search.ticket, read })
            }
            None => self.end_search(cx, search.bounds.found, outputs),
        }
    }

    fn end_search(&mut self, cx: &mut Context<'_>, end: Mark, outputs: &mut PartitionOutputs) {
        let now = cx.now;
        self.end_search = None;
        self.with_sequencer(cx, outputs, |sequencer, said| {
            sequencer.on_archive_end(now, end, said)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_found_with_few_reads() {
        for (survived, archived) in
            [(0, 0), (0, 1), (10, 4), (10, 10), (10, 11), (10, 30), (7, 1 << 40)]
        {
            let (mut bounds, mut reads) = (Bounds::after(Mark::before(TransactionId(survived))), 0);
            while let Some(id) = bounds.next() {
                bounds.note(id, id.0 < archived);
                reads += 1;
            }
            assert_eq!(bounds.found.count(), survived.max(archived));
            assert!(reads <= 84, "{reads} reads for {archived} transactions");
        }
    }
}
