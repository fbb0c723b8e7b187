//! Handles a partition server's reads of trimmed records from the archive. The archive is external storage, so its
//! records are verified like those from a peer. These reads are transparent to replicas and clients.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::{ArchiveFailure, ArchiveRead, ArchiveTicket, Context};
use waltz_protocol::id::{CreationId, Mark, PartitionId, SessionId, TransactionId};
use waltz_protocol::planted::PlantedBug;
use waltz_protocol::record::{Run, parse};
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

use super::mounts::MountsOutputs;
use super::server::{PartitionOutputs, PartitionServer, State};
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
}

/// A read of one of the identities under which a log is archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct InFlight {
    read: ArchiveRead,
    /// Where the gap ends if no identity has `read.first`, as far as earlier reads have shown.
    gap_end: Mark,
}

impl Archive {
    pub(super) fn new() -> Self {
        Self { in_flight: BTreeMap::new(), retry_at: None, reported: None }
    }

    /// Starts a read of the archived log `creation`. If `shared` is set, that log is an ancestor that matches the
    /// partition's log only up to this mark, and the read stops there. The record after `to` must be readable, or
    /// not committed yet.
    pub(super) fn begin(
        &mut self,
        request: u64,
        (creation, shared): (CreationId, Option<Mark>),
        first: TransactionId,
        to: Mark,
        max_bytes: u32,
    ) -> ArchiveRead {
        let (gap_end, to) = (to, shared.map_or(to, |shared| to.min(shared)));
        let read = ArchiveRead { creation, first, to, max_bytes };
        self.in_flight.insert(request, InFlight { read, gap_end });
        read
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
            return self.on_searched_record(cx, ticket, result, outputs);
        };
        if serving.sequencer.session() != ticket.session {
            return;
        }
        let Some(InFlight { read, gap_end }) = serving.archive.in_flight.remove(&ticket.request)
        else {
            let mut next = SequencerOutputs::new();
            serving.on_archive_page(ticket.request, result, &mut next, outputs);
            return self.settle(cx, next, outputs);
        };
        let mut said = MountsOutputs::new();
        let checked = result.map(|bytes| {
            let first = parse(&bytes).next().and_then(Result::ok).map(|record| record.id());
            let first = first.map_or(read.first, |first| first.max(read.first));
            check(partition, ticket.session, &ArchiveRead { first, ..read }, bytes)
        });
        let failure = match checked {
            Ok(Ok(run)) if run.first == read.first => {
                serving.mounts.records(ticket.request, &run, true, &mut said);
                None
            }
            Ok(Err(reason)) => Some((Level::Error, reason)),
            Err(ArchiveFailure::Failed { .. })
                if serving.planted.has(PlantedBug::FailedIsLacking) =>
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
                match serving.mounts.lineage().next_with(read.creation, read.first) {
                    Some(name) => {
                        let ArchiveRead { first, max_bytes, .. } = read;
                        let read =
                            serving.archive.begin(ticket.request, name, first, gap_end, max_bytes);
                        outputs.send(serving.archive_message(ticket.request, read));
                    }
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

/// Verifies the result of an archive read: valid records of this partition, with consecutive ids from `read.first`,
/// within the requested range and size. The run gets the current `session`, because clients never see which session
/// wrote a record.
pub(super) fn check(
    partition: PartitionId,
    session: SessionId,
    read: &ArchiveRead,
    bytes: Bytes,
) -> Result<Run, String> {
    let (mut next, mut count) = (read.first, 0);
    for record in parse(&bytes) {
        let record = record.map_err(|error| error.to_string())?;
        let (id, of) = (record.id(), record.req_id().partition);
        if (id, of) != (next, partition.within_log()) {
            return Err(format!("it returned {id} of partition {of} instead of {next}"));
        }
        if !read.to.includes(id) {
            return Err(format!("it returned {id}, past the requested end {}", read.to));
        }
        (next, count) = (TransactionId(id.0 + 1), count + 1);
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
        let (first, to) = (TransactionId(first), Mark::at(TransactionId(to)));
        ArchiveRead { creation: CreationId(7), first, to, max_bytes }
    }

    fn checked(read: &ArchiveRead, bytes: &[u8]) -> Result<Run, String> {
        let bytes = Bytes::copy_from_slice(bytes);
        check(PARTITION, SESSION, read, bytes)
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
