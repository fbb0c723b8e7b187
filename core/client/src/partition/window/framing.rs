//! Encodes drafts as records, and collects them in frames. An atomic group is always sent in one frame.

use waltz_protocol::id::{Mark, ReqId};
use waltz_protocol::record::{Encoding, GroupPosition, Labels, NewRecord, RunWriter, TIME_BYTES};
use waltz_protocol::wire::{AppendRefusal, ClientRequest, Message, OverLimit};

use super::{Gate, Window};
use crate::base::Base;
use crate::call::{Draft, Failure};

/// The size in bytes beyond which appends go into a new frame.
const FRAME_BYTES: usize = 1 << 20;

impl Window {
    /// Adds all records of a draft to the frame, or none. Each takes the next sequence.
    #[inline]
    pub(super) fn add_to_frame(
        &mut self,
        base: &mut Base,
        gate: &Gate,
        draft: &Draft,
        at: Mark,
    ) -> Result<(), Failure> {
        let partition = self.partition;
        let sequence = self.next_sequence;
        let first = ReqId { client: base.id, generation: gate.generation, partition, sequence };
        if draft.labels.preceding.is_empty() {
            return self.push(base, gate, &[record(first, draft, &draft.labels, at)]);
        }
        let limits = &base.config.checked_limits();
        let length = draft.labels.preceding.len() as u32 + 1;
        let labels: Vec<_> = (0..)
            .zip(draft.members())
            .map(|(index, member)| member.labels.in_group(GroupPosition { index, length }))
            .collect();
        let mut records = Vec::new();
        let mut bytes = 0;
        for (sequence, (member, labels)) in (sequence..).zip(draft.members().zip(&labels)) {
            let record = record(ReqId { sequence, ..first }, member, labels, at);
            record.head(limits).map_err(Failure::Record)?;
            bytes += record.encoded_bytes() + TIME_BYTES;
            records.push(record);
        }
        if bytes > limits.group() as usize {
            let over = OverLimit::Group { bytes, limit: limits.group() };
            return Err(Failure::Refused(AppendRefusal::OverLimit(over)));
        }
        self.push(base, gate, &records)
    }

    #[inline]
    fn push(
        &mut self,
        base: &mut Base,
        gate: &Gate,
        records: &[NewRecord<'_>],
    ) -> Result<(), Failure> {
        let most = FRAME_BYTES.min(base.config.limits.frame_payload as usize);
        let bytes: usize = records.iter().map(NewRecord::encoded_bytes).sum();
        if self.frame.count() > 0 && self.frame.plain_bytes() + bytes > most {
            self.send(base, gate);
        }
        if self.frame.count() == 0 {
            self.frame = RunWriter::new(Encoding::default());
            self.frame.reserve(self.last_frame_bytes);
        }
        let limits = base.config.checked_limits();
        for record in records {
            self.frame.push_new(record, &limits).map_err(Failure::Record)?;
            self.next_sequence += 1;
        }
        Ok(())
    }

    /// Sends the records of this turn as one frame.
    pub(in crate::partition) fn send(&mut self, base: &mut Base, gate: &Gate) {
        let Some(run) = self.frame.finish(gate.session) else { return };
        self.last_frame_bytes = run.bytes.len();
        let message = Message::Client(ClientRequest::Append {
            partition: self.partition,
            mount: gate.mount,
            session: gate.session,
            count: run.count,
        });
        base.send_with(gate.conn, &message, run.bytes);
    }
}

fn record<'a>(
    req_id: ReqId,
    draft: &'a Draft,
    labels: &'a Labels,
    computed_at: Mark,
) -> NewRecord<'a> {
    NewRecord {
        req_id,
        header: draft.header,
        computed_at,
        locks: &draft.locks,
        labels,
        data: &draft.data,
    }
}
