//! Handles a partition server's reads of trimmed records from the archive. The archive is external storage, so its
//! records are verified like those from a peer. These reads are transparent to replicas and clients.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::{ArchiveFailure, ArchiveRead, ArchiveTicket, Context};
use waltz_protocol::id::{CreationId, Mark, PartitionId, SessionId, TransactionId};
use waltz_protocol::log::lineage::Lineage;
use waltz_protocol::record::{Run, parse};
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

use super::mounts::MountsOutputs;
use super::server::{PartitionOutputs, PartitionServer, State};
use crate::planted::LeaderBug;
use crate::sequencer::{Driver, SequencerOutputs};

/// The delay before a feed's failed archive read is retried.
const PAUSE: Duration = Duration::from_secs(5);
/// The minimum interval between reports that the archive can't be read.
const BETWEEN_REPORTS: Duration = Duration::from_secs(60);

/// The archive reads of one session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Archive {
    /// The reads in flight, by request number. `Mounts` limits how many there are.
    in_flight: BTreeMap<u64, InFlight>,
    /// When to retry the feeds whose archive reads failed.
    pub(super) retry_at: Option<Time>,
    /// When a failure was last reported.
    reported: Option<Time>,
    /// The identity that had the last read's records, unless that was the oldest one with them. It is tried first. The
    /// archive of a restored log has none of its ancestors, and each miss costs several requests to the store.
    preferred: Option<CreationId>,
}

/// A read of one of the identities under which a log is archived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct InFlight {
    pub(super) read: ArchiveRead,
    /// Where the gap ends if no identity has `read.first`, as far as earlier reads have shown.
    gap_end: Mark,
    /// The other identities that may have `read.first`, as [`Lineage::names`] gives them. The last one is tried next.
    untried: Vec<(CreationId, Option<Mark>)>,
}

impl Archive {
    pub(super) fn new() -> Self {
        Self { in_flight: BTreeMap::new(), retry_at: None, reported: None, preferred: None }
    }

    /// Starts a read. The record after `to` must be readable, or not committed yet.
    pub(super) fn begin(
        &mut self,
        request: u64,
        lineage: &Lineage,
        first: TransactionId,
        to: Mark,
        max_bytes: u32,
    ) -> ArchiveRead {
        let mut untried: Vec<_> =
            lineage.names().filter(|(log, _)| lineage.has(*log, first)).collect();
        untried.sort_by_key(|(log, _)| Some(*log) == self.preferred);
        let read = ArchiveRead { creation: lineage.log(), first, to, max_bytes };
        self.try_next(request, InFlight { read, gap_end: to, untried })
            .expect("the current log has every record")
    }

    /// Removes a read that was answered.
    pub(super) fn take(&mut self, request: u64) -> Option<InFlight> {
        self.in_flight.remove(&request)
    }

    /// Continues a read with its next identity, if it has one. The read of an ancestor stops at the fork.
    pub(super) fn try_next(&mut self, request: u64, mut one: InFlight) -> Option<ArchiveRead> {
        let (creation, shared) = one.untried.pop()?;
        let to = shared.map_or(one.gap_end, |shared| one.gap_end.min(shared));
        let read = ArchiveRead { creation, to, ..one.read };
        self.in_flight.insert(request, InFlight { read, ..one });
        Some(read)
    }

    /// Notes which identity has answered a read.
    fn found(&mut self, lineage: &Lineage, read: &ArchiveRead) {
        self.preferred = Some(read.creation).filter(|log| *log != lineage.first_with(read.first).0);
    }

    fn is_worth_a_report(&mut self, now: Time) -> bool {
        let is_due = self.reported.is_none_or(|last| now.since(last) >= BETWEEN_REPORTS);
        if is_due {
            self.reported = Some(now);
        }
        is_due
    }
}

impl PartitionServer {
    /// Handles a completed archive read. Results for earlier sessions are dropped.
    pub fn on_archived(
        &mut self,
        cx: &mut Context<'_>,
        ticket: ArchiveTicket,
        result: Result<Bytes, ArchiveFailure>,
        outputs: &mut PartitionOutputs,
    ) {
        let partition = self.partition;
        let State::Serving(serving) = &mut self.state else {
            return self.on_recovery_read(cx, ticket, result, outputs);
        };
        if serving.sequencer.session() != ticket.session {
            return;
        }
        let Some(InFlight { read, gap_end, untried }) = serving.archive.take(ticket.request) else {
            let mut next = SequencerOutputs::new();
            serving.on_archive_page(ticket.request, result, &mut next, outputs);
            return self.settle(cx, next, outputs);
        };
        let mut said = MountsOutputs::new();
        let checked = result.map(|bytes| check_after_gap(ticket, &read, bytes));
        let failure = match checked {
            Ok(Ok(run)) if run.first == read.first => {
                serving.archive.found(serving.mounts.lineage(), &read);
                serving.mounts.records(ticket.request, &run, true, &mut said);
                None
            }
            Ok(Err(reason)) => Some((Level::Error, reason)),
            Err(ArchiveFailure::Failed { .. })
                if serving.planted.has(LeaderBug::FailedIsLacking) =>
            {
                serving.mounts.not_archived(ticket.request, &mut said);
                None
            }
            Err(ArchiveFailure::Failed { reason }) => Some((Level::Warning, reason)),
            later @ (Ok(Ok(_)) | Err(ArchiveFailure::Lacks)) => {
                let gap_end = match later {
                    Ok(Ok(run)) => Mark::before(run.first),
                    _ => gap_end,
                };
                // The archive may have been started after a fork, and hold the records under the log's later identity.
                match serving.archive.try_next(ticket.request, InFlight { read, gap_end, untried })
                {
                    Some(read) => outputs.send(serving.archive_message(ticket.request, read)),
                    None => serving.mounts.gap_in_archive(ticket.request, gap_end, &mut said),
                }
                None
            }
        };
        if let Some((level, reason)) = failure {
            let text = format!(
                "transactions from {} on can't be read from the archive: {reason}; whoever reads \
                 them waits until they can be",
                read.first
            );
            serving.mounts.read_failed(ticket.request, &text, &mut said);
            if serving.archive.is_worth_a_report(cx.now) {
                cx.report(level, Some(partition), text);
            }
        }
        if serving.mounts.needs_archive_retry() && serving.archive.retry_at.is_none() {
            serving.archive.retry_at = Some(cx.now + PAUSE);
        }
        self.settle_mounts(cx, said, outputs);
    }

    /// Retries the feeds whose archive reads failed, once the retry time has come.
    pub(super) fn retry_archive(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        let State::Serving(serving) = &mut self.state else {
            return;
        };
        if serving.archive.retry_at.is_some_and(|time| time <= cx.now) {
            serving.archive.retry_at = None;
            let mut said = MountsOutputs::new();
            serving.mounts.retry_archive(&mut said);
            self.settle_mounts(cx, said, outputs);
        }
    }
}

/// Like [`check`], but the records may begin after `read.first`, at the end of a gap.
pub(super) fn check_after_gap(
    ticket: ArchiveTicket,
    read: &ArchiveRead,
    bytes: Bytes,
) -> Result<Run, String> {
    let first = parse(&bytes).next().and_then(Result::ok).map(|record| record.id());
    let first = first.map_or(read.first, |first| first.max(read.first));
    check(ticket.partition, ticket.session, &ArchiveRead { first, ..*read }, bytes)
}

/// Verifies the result of an archive read: valid records of this partition, with consecutive ids from `read.first`,
/// within the requested range and size. The run gets the current `session`, because clients never see which session
/// wrote a record.
fn check(
    partition: PartitionId,
    session: SessionId,
    read: &ArchiveRead,
    bytes: Bytes,
) -> Result<Run, String> {
    let mut next = read.first;
    let mut count = 0;
    for record in parse(&bytes) {
        let record = record.map_err(|error| error.to_string())?;
        let id = record.id();
        let of = record.req_id().partition;
        if (id, of) != (next, partition.within_log()) {
            return Err(format!("it returned {id} of partition {of} instead of {next}"));
        }
        if !read.to.includes(id) {
            return Err(format!("it returned {id}, past the requested end {}", read.to));
        }
        next = TransactionId(id.0 + 1);
        count += 1;
    }
    match count {
        0 => Err("it returned no records".to_owned()),
        2.. if bytes.len() > read.max_bytes as usize => {
            Err(format!("it returned {} bytes, over the limit of {}", bytes.len(), read.max_bytes))
        }
        _ => Ok(Run::of_verified(session, read.first, bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::testing::{SESSION, run_of};

    const PARTITION: PartitionId = PartitionId(0);

    fn read(first: u64, to: u64, max_bytes: u32) -> ArchiveRead {
        let first = TransactionId(first);
        let to = Mark::at(TransactionId(to));
        ArchiveRead { creation: CreationId(7), first, to, max_bytes }
    }

    fn checked(read: &ArchiveRead, bytes: &[u8]) -> Result<Run, String> {
        let bytes = Bytes::copy_from_slice(bytes);
        check(PARTITION, SESSION, read, bytes)
    }

    #[test]
    fn the_identity_that_had_the_last_records_is_tried_first_and_none_is_left_out() {
        let ancestor = |log, shared| (CreationId(log), TransactionId(shared).mark());
        let lineage = Lineage::new(CreationId(7), vec![ancestor(6, 20), ancestor(5, 10)]);
        let tried = |archive: &mut Archive, first| {
            let read =
                archive.begin(1, &lineage, TransactionId(first), TransactionId(30).mark(), 1);
            let reads = std::iter::successors(Some(read), |_| {
                archive.in_flight.remove(&1).and_then(|one| archive.try_next(1, one))
            });
            reads.map(|read| (read.creation.0, read.to.count() - 1)).collect::<Vec<_>>()
        };
        let mut archive = Archive::new();
        assert_eq!(tried(&mut archive, 0), [(5, 10), (6, 20), (7, 30)]);
        archive.found(&lineage, &read(0, 30, 1));
        assert_eq!(tried(&mut archive, 5), [(7, 30), (5, 10), (6, 20)]);
        // Only the current log can have this record, which says nothing about older ones.
        archive.found(&lineage, &read(25, 30, 1));
        assert_eq!(tried(&mut archive, 15), [(6, 20), (7, 30)]);
    }

    #[test]
    fn records_that_match_the_archive_read_are_accepted() {
        let run = run_of(3..7, |_| 20);
        assert_eq!(checked(&read(3, 6, 1000), &run.bytes), Ok(run.clone()));
        assert_eq!(checked(&read(3, 9, 1000), &run.bytes), Ok(run));
        let one = run_of(3..4, |_| 20);
        assert_eq!(checked(&read(3, 3, 1), &one.bytes), Ok(one), "one record is always taken");
    }

    #[test]
    fn records_that_do_not_match_the_archive_read_are_rejected() {
        let run = run_of(3..7, |_| 20);
        let refused = |read: ArchiveRead, bytes: &[u8]| checked(&read, bytes).unwrap_err();
        assert!(refused(read(2, 9, 1000), &run.bytes).contains("instead of 2"));
        assert!(refused(read(4, 9, 1000), &run.bytes).contains("instead of 4"));
        assert!(refused(read(3, 5, 1000), &run.bytes).contains("past the requested end 5"));
        assert!(refused(read(3, 9, 100), &run.bytes).contains("over the limit of 100"));
        assert!(refused(read(3, 9, 1000), b"").contains("no records"));
        let gap = [&run_of(3..4, |_| 20).bytes[..], &run_of(5..6, |_| 20).bytes[..]].concat();
        assert!(refused(read(3, 9, 1000), &gap).contains("instead of 4"));
        let other = check(PartitionId(1), SESSION, &read(3, 9, 1000), run.bytes);
        assert!(other.unwrap_err().contains("of partition"));
    }

    #[test]
    fn any_flipped_bit_is_detected() {
        let run = run_of(3..5, |_| 20);
        for at in 0..run.bytes.len() {
            for bit in 0..8 {
                let mut bytes = run.bytes.to_vec();
                bytes[at] ^= 1 << bit;
                assert!(checked(&read(3, 9, 1000), &bytes).is_err(), "bit {bit} of {at}");
            }
        }
    }
}
