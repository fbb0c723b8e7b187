//! Admission of appends by a partition's server: validates each record or atomic group, checks its locks, and assigns
//! its ids or refuses it.

use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{Generation, SessionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::query::Condition;
use waltz_protocol::record::{GroupPosition, RecordView, TIME_BYTES, parse};
use waltz_protocol::time::{Time, WallTime};
use waltz_protocol::wire::{AppendRefusal, OverLimit, ServerReply};

use super::batching::MANY_CLIENTS;
use super::mounts::{MountName, MountsOutputs};
use super::server::{PartitionOutput, PartitionOutputs};
use super::serving::Serving;
use crate::locks::LockTable;
use crate::planted::LeaderBug;
use crate::sequencer::SequencerOutputs;

/// The sender and context of one append request.
pub(super) struct Append {
    pub(super) name: MountName,
    pub(super) session: SessionId,
    pub(super) count: u32,
    pub(super) at: Time,
    /// The wall-clock time, if it is known.
    pub(super) shown: Option<WallTime>,
}

impl Serving {
    /// Assigns ids to the records of one frame, and sends the client a reason for each refusal.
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
            if self.mounts.mounted() >= MANY_CLIENTS {
                self.batching.appended(append.name.client);
            }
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
        // Parsing is bounded only by the frame. The limits are then applied to each record, so that an oversized record
        // is refused individually and the other records are unaffected.
        let time = self.times.next(append.shown);
        let is_full = self.sequencer.is_full();
        let mut held = 0;
        let mut group = Vec::new();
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
            let position = record.position();
            let length = group.first().map_or(position, RecordView::position).length;
            if position != (GroupPosition { index: group.len() as u32, length }) {
                return outputs.push(violation(format!("{req_id} is out of place in its group")));
            }
            let members = if position == GroupPosition::ALONE {
                std::slice::from_ref(&record)
            } else {
                group.push(record);
                &group
            };
            if !position.is_last() {
                continue;
            }
            let refusal_of = |record: &RecordView<'_>| {
                if !admitted || record.req_id().generation != generation {
                    Some(AppendRefusal::Stale)
                } else if let Some(reason) = self.copying.refusal() {
                    Some(AppendRefusal::ReadOnly(reason))
                } else {
                    self.refusal(record, is_full, limits)
                }
            };
            match members.iter().find_map(refusal_of).or_else(|| group_refusal(members, limits)) {
                Some(reason) => {
                    self.count_refusal(&reason);
                    let partition = self.partition;
                    let is_verdict = matches!(reason, AppendRefusal::Ahead { .. });
                    let first = members[0].req_id().sequence;
                    let last = req_id.sequence;
                    let reply =
                        ServerReply::AppendRefused { partition, mount, first, last, reason };
                    match is_verdict {
                        true => self.send_verdict(conn, reply, outputs),
                        false => outputs.send(OutboundMessage::reply(conn, reply)),
                    }
                }
                None => self.sequence(append, members, time, outputs),
            }
            group.clear();
        }
        if held != count {
            outputs.push(violation(format!("a frame of {count} records holds {held}")));
        } else if !group.is_empty() {
            outputs.push(violation("a frame ends inside a group".to_owned()));
        }
    }

    /// Why a record from an admitted mount is refused, regardless of lock conflicts. Locks are checked for changes
    /// after the record's `computed_at` mark, so a mark beyond the committed mark is refused: it would bypass that
    /// check.
    fn refusal(
        &self,
        record: &RecordView<'_>,
        is_full: bool,
        limits: &Limits,
    ) -> Option<AppendRefusal> {
        let computed_at = record.computed_at();
        let log = self.sequencer.committed();
        if let Some(error) = over_limit(record, limits) {
            Some(AppendRefusal::OverLimit(error))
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
            AppendRefusal::Other(_) | AppendRefusal::OverLimit(_) | AppendRefusal::ReadOnly(_) => {
                refused.limit += 1
            }
            AppendRefusal::Ahead { .. } => refused.ahead += 1,
            AppendRefusal::Busy => refused.busy += 1,
            AppendRefusal::Full => refused.full += 1,
            // Unauthorized appends are refused before they reach a partition.
            AppendRefusal::Access(_) => {}
        }
    }

    /// Assigns ids to all of `members`, or reports their conflict under the sequence of the last one.
    fn sequence(
        &mut self,
        append: &Append,
        members: &[RecordView<'_>],
        time: Option<WallTime>,
        outputs: &mut PartitionOutputs,
    ) {
        let last = members.len() - 1;
        let unchecked = if self.planted.has(LeaderBug::CheckLastOfGroup) { last } else { 0 };
        match self.locks.check_all(&members[unchecked..]) {
            Ok(()) => {
                let mut sent = SequencerOutputs::new();
                for record in members {
                    let id = self.sequencer.append(record, time, &mut sent);
                    self.counts.appended += 1;
                    self.copying.last = Some(record.req_id());
                    self.admissions.admitted(id, append.at);
                    if !self.planted.has(LeaderBug::IgnoreInFlightLocks) {
                        self.locks.note(id, record);
                    }
                    self.boundaries.note(id, record);
                }
                assert!(sent.news.is_empty(), "an append has nothing to say but to replicas");
                // A full run is sent at once.
                if !sent.letters.is_empty() {
                    outputs.pass_on(sent);
                }
            }
            Err(conflict) => {
                let is_final = |record: &RecordView<'_>| {
                    self.locks.can_check(record.computed_at()) || !LockTable::is_checked(record)
                };
                assert!(
                    members.iter().all(is_final)
                        || self.planted.has(LeaderBug::CheckBeforeBackfill),
                    "an append was refused before the lock table reached back to its mark"
                );
                let sequence = members[last].req_id().sequence;
                let mut said = MountsOutputs::new();
                match conflict.exact {
                    true => self.counts.conflicts += 1,
                    false => self.counts.cautious_conflicts += 1,
                }
                self.counts.hot_locks.note(&conflict);
                self.mounts.conflict(append.name, sequence, conflict, &mut said);
                let events = outputs.pass_on(said);
                assert!(events.is_empty(), "a conflict has nothing to say but to its client");
            }
        }
    }
}

/// Why records that are acceptable one by one are refused as a group.
fn group_refusal(members: &[RecordView<'_>], limits: &Limits) -> Option<AppendRefusal> {
    if members.len() == 1 {
        return None;
    }
    let bytes: usize = members.iter().map(|record| record.plain_bytes() + TIME_BYTES).sum();
    let limit = limits.group();
    (bytes > limit as usize).then_some(AppendRefusal::OverLimit(OverLimit::Group { bytes, limit }))
}

fn over_limit(record: &RecordView<'_>, limits: &Limits) -> Option<OverLimit> {
    let bytes = record.plain_bytes();
    let locks = record.lock_count();
    // The record and its timestamp must fit in a frame. Lock digests don't count towards the record size limit.
    let frame = limits.frame_payload.saturating_sub(TIME_BYTES as u32) as usize;
    let most = frame.min(limits.record as usize);
    if bytes > most {
        let bytes = if bytes > frame { bytes } else { bytes - record.digest_bytes() };
        if bytes > most {
            return Some(OverLimit::Record { bytes, limit: most as u32 });
        }
    }
    if record.labels().condition().is_some_and(|text| Condition::parse(text).is_none()) {
        return Some(OverLimit::Condition);
    }
    (locks > limits.locks as usize).then_some(OverLimit::Locks { locks, limit: limits.locks })
}
