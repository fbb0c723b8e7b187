//! The `Serving` state of a partition's server: it validates appends, assigns their ids or refuses them, and passes
//! committed records to the clients' feeds.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::archive::Archive;
use super::copying::Copying;
use super::counting::Admissions;
use super::mounts::{MountName, Mounts, MountsOutput, MountsOutputs};
use super::retention::Retention;
use super::searches::Searches;
use super::server::{PartitionOutput, PartitionOutputs};
use super::times::Times;
use super::waiting::Waiting;
use crate::diagnostics::measure::PartitionCounts;
use crate::id::{Generation, Mark, PartitionId, SessionId};
use crate::io::outputs::OutboundMessage;
use crate::io::{ArchiveRead, ArchiveTicket};
use crate::limits::Limits;
use crate::locks::LockTable;
use crate::planted::{Planted, PlantedBug};
use crate::query::Condition;
use crate::record::{RecordView, Run, TIME_BYTES, parse};
use crate::sequencer::{Sequencer, SequencerOutput, SequencerOutputs};
use crate::time::{Time, WallTime};
use crate::wire::{AppendRefusal, ReplicaRequest, ServerReply, ToReplica, Version};

/// The number under which records are read for [`Retention`]; mounts count theirs from 1.
pub(super) const RETENTION_READ: u64 = 0;
/// The number under which they are read for [`Waiting`].
pub(super) const WAITING_READ: u64 = u64::MAX;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Serving {
    pub(super) partition: PartitionId,
    pub(super) sequencer: Box<Sequencer>,
    pub(super) locks: LockTable,
    pub(super) mounts: Mounts,
    pub(super) searches: Searches,
    pub(super) archive: Archive,
    pub(super) retention: Retention,
    pub(super) waiting: Waiting,
    pub(super) times: Times,
    pub(super) copying: Copying,
    pub(super) admissions: Admissions,
    /// The partition's, while it is served.
    pub(super) counts: Box<PartitionCounts>,
    /// When feeds whose reads failed are read for once more.
    pub(super) retry_at: Option<Time>,
    /// Since when a quorum has not answered what it is waited for.
    pub(super) unanswered_since: Option<Time>,
    pub(super) planted: Planted,
}

/// Who appends, and under what names.
pub(super) struct Append {
    pub(super) name: MountName,
    pub(super) session: SessionId,
    pub(super) count: u32,
    pub(super) at: Time,
    /// What the clocks show.
    pub(super) shown: Option<WallTime>,
}

impl Serving {
    pub(super) fn deadline(&self, patience: Duration) -> Option<Time> {
        let unanswered = self.quorum_deadline(patience);
        let waits = [
            self.sequencer.deadline(),
            self.retry_at,
            self.archive.retry_at,
            self.retention.deadline(),
            self.waiting.deadline(),
            unanswered,
        ];
        waits.into_iter().flatten().min()
    }

    /// Consumers have applied the log up to these marks.
    pub(super) fn expect_consumers(&mut self, applied: &BTreeSet<Mark>) {
        self.retention.consumed(applied.first().copied());
        self.waiting.expect(applied, self.sequencer.start());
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
                self.copying.committed(run.last(), outputs);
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
            SequencerOutput::Records { asked: WAITING_READ, run, .. } => {
                self.waiting.on_read(now, Some(&run));
            }
            SequencerOutput::ReadFailed { asked: WAITING_READ, .. } => {
                self.waiting.on_read(now, None);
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

    fn on_committed(&mut self, now: Time, run: &Run, said: &mut MountsOutputs) {
        if !self.planted.has(PlantedBug::GiveUpBusy) {
            self.unanswered_since = None;
        }
        self.admissions.committed(run, now, &mut self.counts);
        self.retention.committed(now, run.last(), run.bytes.len());
        self.waiting.committed(run);
        if self.planted.has(PlantedBug::IgnoreInFlightLocks) {
            for record in run.records() {
                self.locks.note(record.id(), &record);
            }
        }
        if !self.planted.has(PlantedBug::FeedUncommitted) || self.mounts.is_next(run.first) {
            self.mounts.committed(run, said);
        }
    }

    /// The bug [`PlantedBug::FeedUncommitted`]: what goes to replicas goes to clients as well.
    pub(super) fn feed_early(
        &mut self,
        request: &ToReplica,
        payload: &Bytes,
        outputs: &mut PartitionOutputs,
    ) {
        let ReplicaRequest::Append { first, .. } = request.request else { return };
        if self.mounts.is_next(first) {
            let (session, bytes) = (request.session, payload.clone());
            let (mut said, mut next) = (MountsOutputs::new(), SequencerOutputs::new());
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
                    let name = self.mounts.lineage().first_with(first);
                    let read = self.archive.begin(request, name, first, to, max_bytes);
                    outputs.send(self.archive_letter(request, read));
                }
                MountsOutput::Confirm { round } => self.sequencer.confirm(round, next),
            }
        }
    }

    /// Asks the archive for what a read wants.
    pub(super) fn archive_letter(&self, request: u64, read: ArchiveRead) -> OutboundMessage {
        let (partition, session) = (self.partition, self.sequencer.session());
        OutboundMessage::ReadArchive { ticket: ArchiveTicket { partition, session, request }, read }
    }

    /// Numbers the records of one frame, or says of each why not.
    pub(super) fn append(
        &mut self,
        append: &Append,
        payload: &[u8],
        generation: Generation,
        limits: &Limits,
        outputs: &mut PartitionOutputs,
    ) {
        let before = self.sequencer.sequenced();
        self.number(append, payload, generation, limits, outputs);
        let last = self.sequencer.sequenced();
        if last > before {
            self.mounts.numbered(append.name.client, last);
        }
    }

    fn number(
        &mut self,
        append: &Append,
        payload: &[u8],
        generation: Generation,
        limits: &Limits,
        outputs: &mut PartitionOutputs,
    ) {
        let Append { name, session, count, .. } = *append;
        let MountName { conn, client, mount } = name;
        let admitted = self.mounts.admits(name, session);
        let violation = |reason: String| PartitionOutput::Violation { conn, reason };
        // The frame bounds what is parsed; the limits are then applied to each record, so that one
        // too large is refused by its name and the others are not harmed.
        let knows_history = self.times.are_kept() || self.sequencer.speaks(Version::HISTORY);
        let time = if knows_history { self.times.next(append.shown) } else { None };
        let is_full = self.sequencer.is_full();
        let mut held = 0;
        for record in parse(payload) {
            let record = match record {
                Ok(record) => record,
                Err(error) => return outputs.push(violation(error.to_string())),
            };
            held += 1;
            let req_id = record.req_id();
            if req_id.client != client || req_id.partition != self.partition.within_log() {
                return outputs
                    .push(violation(format!("{req_id} has the wrong client or partition")));
            }
            if admitted && !self.mounts.is_new(client, req_id.sequence) {
                return outputs.push(violation(format!("{req_id} is out of sequence")));
            }
            let refusal = if !admitted || req_id.generation != generation {
                Some(AppendRefusal::Stale)
            } else if let Some(reason) = self.copying.refusal() {
                Some(AppendRefusal::Limit(reason.to_owned()))
            } else if record.is_labelled() && !self.sequencer.speaks(Version::LABELS) {
                let reason = "a replica's node does not support labels; upgrade it first";
                Some(AppendRefusal::Limit(reason.to_owned()))
            } else if !knows_history && record.plain_bytes() > Limits::default().record as usize {
                // Some replica may not take it before its node is upgraded.
                Some(AppendRefusal::Busy)
            } else {
                self.refusal(&record, is_full, limits)
            };
            match refusal {
                Some(reason) => {
                    self.count_refusal(&reason);
                    let partition = self.partition;
                    let (first, last) = (req_id.sequence, req_id.sequence);
                    let reply =
                        ServerReply::AppendRefused { partition, mount, first, last, reason };
                    outputs.send(OutboundMessage::reply(conn, reply));
                }
                None => self.sequence(append, &record, time, outputs),
            }
        }
        if held != count {
            outputs.push(violation(format!("a frame of {count} records holds {held}")));
        }
    }

    /// Why a record of an admitted mount is not numbered, whatever its locks say. Locks are checked
    /// for changes after the mark it names, so a mark beyond what is committed would pass them all.
    fn refusal(
        &self,
        record: &RecordView<'_>,
        is_full: bool,
        limits: &Limits,
    ) -> Option<AppendRefusal> {
        let (computed_at, log) = (record.computed_at(), self.sequencer.committed());
        if let Some(error) = over_limit(record, limits) {
            Some(AppendRefusal::Limit(error))
        } else if computed_at > log {
            Some(AppendRefusal::Ahead { computed_at, log })
        } else if is_full {
            Some(AppendRefusal::Full)
        } else if !self.sequencer.has_room() {
            Some(AppendRefusal::Busy)
        } else {
            None
        }
    }

    fn count_refusal(&mut self, reason: &AppendRefusal) {
        let refused = &mut self.counts.refused;
        match reason {
            AppendRefusal::Stale => refused.stale += 1,
            AppendRefusal::Limit(_) => refused.limit += 1,
            AppendRefusal::Ahead { .. } => refused.ahead += 1,
            AppendRefusal::Busy => refused.busy += 1,
            AppendRefusal::Full => refused.full += 1,
            // Who may not append is refused before it comes to a partition.
            AppendRefusal::Access(_) => {}
        }
    }

    fn sequence(
        &mut self,
        append: &Append,
        record: &RecordView<'_>,
        time: Option<WallTime>,
        outputs: &mut PartitionOutputs,
    ) {
        match self.locks.check(record) {
            Ok(()) => {
                let mut sent = SequencerOutputs::new();
                let id = self.sequencer.append(record, time, &mut sent);
                self.counts.appended += 1;
                self.copying.last = Some(record.req_id());
                self.admissions.admitted(id, append.at);
                if !self.planted.has(PlantedBug::IgnoreInFlightLocks) {
                    self.locks.note(id, record);
                }
                assert!(sent.news.is_empty(), "an append has nothing to say but to replicas");
                // A full run leaves at once.
                if !sent.letters.is_empty() {
                    outputs.pass_on(sent);
                }
            }
            Err(conflict) => {
                let (sequence, mut said) = (record.req_id().sequence, MountsOutputs::new());
                match conflict.exact {
                    true => self.counts.conflicts += 1,
                    false => self.counts.cautious_conflicts += 1,
                }
                self.counts.hot_locks.note(&conflict);
                self.mounts.conflict(append.name, sequence, conflict, &mut said);
                let news = outputs.pass_on(said);
                assert!(news.is_empty(), "a conflict has nothing to say but to its client");
            }
        }
    }
}

fn over_limit(record: &RecordView<'_>, limits: &Limits) -> Option<String> {
    let (bytes, locks) = (record.plain_bytes(), record.lock_count());
    // With its time it must fit a frame.
    let most = limits.record.min(limits.frame_payload.saturating_sub(TIME_BYTES as u32));
    if bytes > most as usize {
        return Some(format!("{bytes} bytes; the server takes {most}"));
    }
    if record.labels().condition().is_some_and(|text| Condition::parse(text).is_none()) {
        return Some(AppendRefusal::LONG_CONDITION.to_owned());
    }
    (locks > limits.locks as usize)
        .then(|| format!("{locks} locks; the server takes {}", limits.locks))
}
