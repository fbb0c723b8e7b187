//! The `Serving` state of a partition's server, which passes commits and read results from the replication session to
//! the clients' feeds and the other components.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::outputs::OutboundMessage;
use waltz_io::{ArchiveRead, ArchiveTicket};
use waltz_protocol::id::PartitionId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::planted::Planted;
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{ReplicaRequest, ServerReply, ToReplica};

use super::archive::Archive;
use super::backfill::Backfill;
use super::batching::Batching;
use super::boundaries::Boundaries;
use super::copying::Copying;
use super::counting::Admissions;
use super::instructions::Instructions;
use super::mounts::{Mounts, MountsOutput, MountsOutputs};
use super::name_expiry::NameExpiry;
use super::retention::Retention;
use super::searches::Searches;
use super::server::PartitionOutputs;
use super::times::Times;
use super::waiting::Waiting;
use crate::locks::LockTable;
use crate::measure::PartitionCounts;
use crate::planted::LeaderBug;
use crate::sequencer::{Sequencer, SequencerOutput, SequencerOutputs};

/// The request number of reads for [`Retention`]. The mounts' request numbers start at 1.
pub(super) const RETENTION_READ: u64 = 0;
/// The request number of reads for [`Waiting`].
pub(super) const WAITING_READ: u64 = u64::MAX;
/// The request number of reads for [`Boundaries`].
pub(super) const BOUNDARY_READ: u64 = u64::MAX - 1;
/// The request number of reads for [`Backfill`].
pub(super) const BACKFILL_READ: u64 = u64::MAX - 2;
/// The request number of reads for [`NameExpiry`].
pub(super) const NAMES_READ: u64 = u64::MAX - 3;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Serving {
    pub(super) partition: PartitionId,
    pub(super) sequencer: Box<Sequencer>,
    pub(super) locks: LockTable,
    /// Present until `locks` is complete.
    pub(super) backfill: Option<Box<Backfill>>,
    pub(super) mounts: Mounts,
    pub(super) searches: Searches,
    pub(super) archive: Archive,
    pub(super) retention: Retention,
    pub(super) names: Option<Box<NameExpiry>>,
    pub(super) waiting: Waiting,
    pub(super) boundaries: Boundaries,
    pub(super) batching: Batching,
    pub(super) times: Times,
    pub(super) copying: Copying,
    pub(super) admissions: Admissions,
    /// The partition's counters, which `PartitionServer` hands over while clients are served.
    pub(super) counts: Box<PartitionCounts>,
    /// When to retry the feeds whose storage reads failed.
    pub(super) retry_at: Option<Time>,
    /// Since when a commit or a quorum round has been outstanding without an answer from a quorum.
    pub(super) unanswered_since: Option<Time>,
    pub(super) planted: Planted,
}

impl Serving {
    pub(super) fn deadline(&self, timeout: Duration) -> Option<Time> {
        let unanswered = self.quorum_deadline(timeout);
        let waits = [
            self.sequencer.deadline(),
            self.retry_at,
            self.archive.retry_at,
            self.mounts.deadline(),
            self.batching.deadline(),
            self.retention.deadline(),
            self.names.as_ref().and_then(|names| names.deadline()),
            self.waiting.deadline(),
            self.boundaries.deadline(),
            self.backfill.as_ref().map(|backfill| backfill.deadline(timeout)),
            unanswered,
        ];
        waits.into_iter().flatten().min()
    }

    /// Updates the marks that block trimming, and the marks whose lag is measured.
    pub(super) fn expect_consumers(&mut self, instructions: &Instructions) {
        self.retention.consumed(instructions.kept_for.first().copied());
        self.waiting.expect(&instructions.measured, self.sequencer.start());
    }

    pub(super) fn on_said(
        &mut self,
        now: Time,
        output: SequencerOutput,
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        let mut said = MountsOutputs::new();
        match output {
            SequencerOutput::Committed(run) => {
                self.on_committed(now, &run, &mut said);
                self.answer_copies(outputs);
            }
            SequencerOutput::Confirmed { round, committed } => {
                self.unanswered_since = None;
                self.mounts.confirmed(round, committed, &mut said);
                self.on_round(round, next, outputs);
            }
            SequencerOutput::Searched { asked, result } => {
                self.on_searched(asked, result, next, outputs);
            }
            SequencerOutput::Records { asked: RETENTION_READ, run, .. } => {
                let record = run.records().next().map(|record| (record.id(), record.time()));
                self.retention.on_age(now, record);
            }
            SequencerOutput::ReadFailed { asked: RETENTION_READ, .. } => {
                self.retention.on_age(now, None);
            }
            SequencerOutput::Records { asked: NAMES_READ, run, .. } => {
                self.names.iter_mut().for_each(|names| names.on_read(now, Some(&run)));
            }
            SequencerOutput::ReadFailed { asked: NAMES_READ, .. } => {
                self.names.iter_mut().for_each(|names| names.on_read(now, None));
            }
            SequencerOutput::Records { asked: WAITING_READ, run, .. } => {
                self.waiting.on_read(now, Some(&run));
            }
            SequencerOutput::ReadFailed { asked: WAITING_READ, .. } => {
                self.waiting.on_read(now, None);
            }
            SequencerOutput::Records { asked: BOUNDARY_READ, run, .. } => {
                self.boundaries.on_read(Ok(run.records().next().and_then(|record| record.group())));
            }
            SequencerOutput::ReadFailed { asked: BOUNDARY_READ, reason } => {
                self.boundaries.on_read(Err(reason))
            }
            SequencerOutput::Records { asked: BACKFILL_READ, run, done } => {
                self.reading_backfill().on_records(now, &run, done);
            }
            SequencerOutput::ReadFailed { asked: BACKFILL_READ, reason } => {
                self.reading_backfill().on_read_failed(now, reason);
            }
            SequencerOutput::Weighed { surplus } => self.retention.on_size(surplus),
            SequencerOutput::Records { asked, run, done } => {
                self.mounts.records(asked, &run, done, &mut said);
            }
            SequencerOutput::ReadFailed { asked, reason } => {
                self.mounts.read_failed(asked, &reason, &mut said);
            }
            SequencerOutput::Opened { .. }
            | SequencerOutput::Reach { .. }
            | SequencerOutput::SetCommitted(_)
            | SequencerOutput::Forked(_)
            | SequencerOutput::Notice(_)
            | SequencerOutput::Over { .. } => unreachable!("handled for every state"),
        }
        self.on_mounts(said, next, outputs);
    }

    fn reading_backfill(&mut self) -> &mut Backfill {
        self.backfill.as_mut().expect("a backfill ends only between two reads")
    }

    fn on_committed(&mut self, now: Time, run: &Run, said: &mut MountsOutputs) {
        if !self.planted.has(LeaderBug::GiveUpBusy) {
            self.unanswered_since = None;
        }
        self.admissions.committed(run, now, &mut self.counts);
        self.retention.committed(now, run.last(), run.bytes.len());
        self.names.iter_mut().for_each(|names| names.committed(now, run.last()));
        self.waiting.committed(run);
        if self.planted.has(LeaderBug::IgnoreInFlightLocks) {
            for record in run.records() {
                self.locks.note(record.id(), &record);
            }
        }
        if !self.planted.has(LeaderBug::FeedUncommitted) || self.mounts.is_next(run.first) {
            self.mounts.committed(run, said);
        }
    }

    /// The bug [`LeaderBug::FeedUncommitted`]: feeds records to clients as soon as they are sent to replicas.
    pub(super) fn feed_early(
        &mut self,
        request: &ToReplica,
        payload: &Bytes,
        outputs: &mut PartitionOutputs,
    ) {
        let ReplicaRequest::Append { first, .. } = request.request else { return };
        if self.mounts.is_next(first) {
            let session = request.session;
            let bytes = payload.clone();
            let mut said = MountsOutputs::new();
            let mut next = SequencerOutputs::new();
            self.mounts.committed(&Run::of_verified(session, first, bytes), &mut said);
            self.on_mounts(said, &mut next, outputs);
        }
    }

    pub(super) fn on_mounts(
        &mut self,
        said: MountsOutputs,
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        for output in outputs.pass_on(said) {
            match output {
                MountsOutput::Read { request, first, to, max_bytes } => {
                    self.sequencer.read(request, first, to, max_bytes, next);
                }
                MountsOutput::ReadArchive { request, first, to, max_bytes } => {
                    // A read that reaches the log's start also finds the end of a gap.
                    let to = to.max(self.sequencer.start());
                    let read =
                        self.archive.begin(request, self.mounts.lineage(), first, to, max_bytes);
                    outputs.send(self.archive_message(request, read));
                }
                MountsOutput::Confirm { round } => self.sequencer.confirm(round, next),
            }
        }
    }

    /// Sends a final reply about the log's end, start or identity once a quorum has confirmed the session.
    pub(super) fn send_verdict(
        &mut self,
        conn: ConnectionId,
        reply: ServerReply,
        outputs: &mut PartitionOutputs,
    ) {
        let is_append = matches!(reply, ServerReply::AppendRefused { .. });
        let next_id = is_append.then(|| self.sequencer.sequenced().next());
        let mut said = MountsOutputs::new();
        let mut sent = SequencerOutputs::new();
        self.mounts.send_verdict(conn, reply, next_id, &mut said);
        self.on_mounts(said, &mut sent, outputs);
        let events = outputs.pass_on(sent);
        assert!(events.is_empty(), "starting a quorum round only sends requests to replicas");
    }

    /// Builds the message that requests a read from the archive.
    pub(super) fn archive_message(&self, request: u64, read: ArchiveRead) -> OutboundMessage {
        let partition = self.partition;
        let session = self.sequencer.session();
        OutboundMessage::ReadArchive { ticket: ArchiveTicket { partition, session, request }, read }
    }
}
