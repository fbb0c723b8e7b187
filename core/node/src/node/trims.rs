//! Reads a partition's consumers from the coordinator before each trim.
//!
//! Any node can register a consumer, and the partition's server hears of it later, or not at all while it is cut off. A valid
//! lease does not change that. So a trim waits for a linearizable read that begins after the trim was requested or became
//! due. An acknowledged registration therefore protects every record that was not yet due.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_cluster::metadata::{EditId, Name};
use waltz_io::Context;
use waltz_protocol::id::{ClientId, Mark, PartitionId};
use waltz_protocol::wire::{ClientRequest, OperatorRefusal, OperatorRequest, TrimOptions};

use super::Body;
use super::operators::{Asked, Question, READ_TIMEOUT};
use crate::planted::NodeBug;

/// How many reads for retention are in flight at once, so that they leave room for other requests to the coordinator.
const AT_ONCE: usize = 64;

/// The reads that the retention of partitions waits for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct RetentionReads {
    queued: VecDeque<PartitionId>,
    pub(super) in_flight: BTreeMap<EditId, PartitionId>,
}

/// An operator's request for a trim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RequestedTrim {
    pub(super) client: ClientId,
    pub(super) partition: PartitionId,
    pub(super) start: Mark,
    pub(super) options: TrimOptions,
}

impl Body {
    /// Queues the read that a partition's retention has asked for.
    pub(super) fn queue_retention_read(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        if self.config.planted.has(NodeBug::TrimByCachedConsumers) {
            return self.on_retention_read(cx, partition, true);
        }
        // A read that began for an earlier session confirms nothing.
        self.retention_reads.in_flight.retain(|_, other| *other != partition);
        self.retention_reads.queued.push_back(partition);
    }

    /// Begins the queued reads for which there is room. The others wait for a later turn.
    pub(super) fn begin_retention_reads(&mut self, cx: &Context<'_>) {
        let RetentionReads { queued, in_flight } = &mut self.retention_reads;
        while in_flight.len() < AT_ONCE
            && let Some(&partition) = queued.front()
            && let Ok(read) =
                self.agent.read(Name::Consumers(partition), partition.log(), cx.now + READ_TIMEOUT)
        {
            queued.pop_front();
            in_flight.insert(read, partition);
        }
    }

    pub(super) fn on_retention_read(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        is_confirmed: bool,
    ) {
        let is_current = self.agent.is_current(cx.now);
        let mut needs_read = false;
        self.with_partition(cx, partition, |server, cx, out| {
            server.on_consumers_read(is_confirmed);
            needs_read = server.trim_due(cx, is_current, out);
        });
        if needs_read {
            self.queue_retention_read(cx, partition);
        }
        self.begin_retention_reads(cx);
    }

    /// Holds an operator's trim back until the coordinator has confirmed the partition's consumers.
    pub(super) fn read_before_trim(
        &mut self,
        cx: &mut Context<'_>,
        asked: Asked,
        trim: RequestedTrim,
    ) {
        let partition = trim.partition;
        if self.config.planted.has(NodeBug::TrimByCachedConsumers) {
            return self.on_trim_read(cx, asked, trim, true);
        }
        if self.agent.is_current(cx.now)
            && let Ok(read) =
                self.agent.read(Name::Consumers(partition), partition.log(), cx.now + READ_TIMEOUT)
        {
            self.operators.questions.insert(read, (asked, Question::Trim(trim)));
        } else {
            self.on_trim_read(cx, asked, trim, false);
        }
    }

    pub(super) fn on_trim_read(
        &mut self,
        cx: &mut Context<'_>,
        (conn, call): Asked,
        trim: RequestedTrim,
        is_confirmed: bool,
    ) {
        let RequestedTrim { client, partition, start, options } = trim;
        let checked = match is_confirmed && self.partitions.contains_key(&partition) {
            true => self.check_trim(partition, start, options),
            // The client retries.
            false => Err(OperatorRefusal::NotOwner),
        };
        if let Err(refusal) = checked {
            return self.tell_operator(cx, (conn, call), Err(refusal));
        }
        let request = OperatorRequest::TrimWith { partition, start, options };
        let request = ClientRequest::Operate { call, request };
        self.pass_to_server(cx, (conn, client), partition, request, &Bytes::new());
    }
}
