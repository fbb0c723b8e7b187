//! Trims a partition's log, at an operator's request or by its retention settings. No trim splits an atomic group: a
//! request for that is refused, and retention keeps the whole group.

use waltz_io::Context;
use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{IdRange, Mark};
use waltz_protocol::wire::{OperatorRefusal, ServerReply};

use super::boundaries::TrimRequest;
use super::inherited::Question;
use super::mounts::MountsOutputs;
use super::server::{PartitionOutputs, PartitionServer, State};
use super::serving::{BOUNDARY_READ, RETENTION_READ, Serving, WAITING_READ};
use crate::planted::LeaderBug;
use crate::sequencer::Driver;

/// How many trim requests may wait for a read. Further requests are refused, and their clients retry.
const WAITING_REQUESTS: usize = 16;

impl TrimRequest {
    pub(super) fn answer(
        self,
        result: Result<(), OperatorRefusal>,
        outputs: &mut PartitionOutputs,
    ) {
        outputs.send(OutboundMessage::reply(
            self.conn,
            ServerReply::Operated { call: self.call, result },
        ));
    }
}

impl Serving {
    /// Whether a trim up to this committed mark is known to split no group.
    fn is_boundary(&self, mark: Mark) -> bool {
        self.boundaries.is_known(mark)
            || mark <= self.sequencer.start()
            || mark == self.sequencer.committed()
            || self.planted.has(LeaderBug::TrimInsideGroup)
    }

    /// Decides a request to trim up to `start`. `None`: the next record has to be read first.
    fn judge_trim(&mut self, start: Mark) -> Option<Result<(), OperatorRefusal>> {
        let committed = self.sequencer.committed();
        let refused = |reason| Err(OperatorRefusal::Refused { reason });
        Some(if start > committed {
            Err(OperatorRefusal::BeyondLog { committed })
        } else if !self.sequencer.can_trim() && self.sequencer.is_full() {
            // Replicas are in a short backoff after their disks were full. The client retries.
            Err(OperatorRefusal::NotOwner)
        } else if !self.sequencer.can_trim() {
            refused("too many of the partition's replicas are unavailable".to_owned())
        } else if self.is_boundary(start) {
            Ok(())
        } else {
            match self.boundaries.take(start)? {
                Ok(None) => Ok(()),
                Ok(Some(IdRange { first, last })) => refused(format!(
                    "transactions {first} to {last} are an atomic group; trim all of them or none"
                )),
                Err(why) => refused(format!(
                    "transaction {}, which would become the first, can't be read: {why}; try again, or trim it too",
                    start.next()
                )),
            }
        })
    }
}

impl PartitionServer {
    /// An operator asks for a trim.
    pub(super) fn on_trim_request(
        &mut self,
        cx: &mut Context<'_>,
        request: TrimRequest,
        outputs: &mut PartitionOutputs,
    ) {
        match &mut self.state {
            State::Serving(serving) if serving.boundaries.requests.len() < WAITING_REQUESTS => {
                serving.boundaries.requests.push_back(request);
                self.answer_trim_requests(cx, outputs);
            }
            _ => request.answer(Err(OperatorRefusal::NotOwner), outputs),
        }
    }

    fn answer_trim_requests(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        while let State::Serving(serving) = &mut self.state
            && let Some(&request) = serving.boundaries.requests.front()
        {
            let Some(result) = serving.judge_trim(request.start) else {
                if serving.boundaries.begin_read(request.start) {
                    self.read_after(cx, request.start, outputs);
                }
                return;
            };
            serving.boundaries.requests.pop_front();
            if result.is_ok() && !request.dry_run {
                self.trim(cx, request.start, outputs);
            }
            match result {
                Ok(()) | Err(OperatorRefusal::BeyondLog { .. }) => {
                    self.answer_confirmed((request.conn, request.call), result, outputs);
                }
                Err(_) => request.answer(result, outputs),
            }
        }
    }

    fn read_after(&mut self, cx: &mut Context<'_>, mark: Mark, outputs: &mut PartitionOutputs) {
        self.with_sequencer(cx, outputs, |sequencer, said| {
            sequencer.read(BOUNDARY_READ, mark.next(), mark.next().mark(), 1, said);
        });
    }

    /// The read that [`Self::trim_due`] asked for has ended. If it succeeded, the instructions include its result.
    pub fn on_consumers_read(&mut self, is_confirmed: bool) {
        if let State::Serving(serving) = &mut self.state {
            serving.retention.on_consumers_read(is_confirmed);
        }
    }

    /// Applies retention at the end of an event loop iteration. Retention trims nothing unless the instructions are
    /// `current`, because the log's settings may have changed. It also trims nothing if the instructions predate a fork,
    /// because consumers may have applied less of the forked log.
    ///
    /// Returns whether the caller has to begin a linearizable read of the partition's consumers, and then call
    /// [`Self::on_consumers_read`]. Records are trimmed only if they were due before such a read.
    #[must_use]
    pub fn trim_due(
        &mut self,
        cx: &mut Context<'_>,
        current: bool,
        outputs: &mut PartitionOutputs,
    ) -> bool {
        self.answer_trim_requests(cx, outputs);
        let State::Serving(serving) = &mut self.state else {
            return false;
        };
        if serving.planted.has(LeaderBug::TrimUnconsumed) {
            serving.retention.consumed(None);
        }
        let due = serving.retention.due(cx.now, serving.locks.window_start());
        let due = serving.keeping_names(due);
        let current = current && self.instructions.fork == serving.sequencer.set().version.fork();
        let slowest = self.instructions.kept_for.first();
        assert!(
            slowest.is_none_or(|slowest| due <= *slowest)
                || serving.planted.has(LeaderBug::TrimUnconsumed),
            "up to {due} would be trimmed by itself, and the log is kept from {slowest:?} on"
        );
        let due = if current && serving.sequencer.can_trim() { due } else { Mark::NONE };
        let (due, needs_read) = serving.retention.confirm(due, serving.sequencer.start());
        let unknown = Some(due).filter(|due| !serving.is_boundary(*due));
        let boundary = unknown.map_or(Some(due), |due| serving.boundaries.found_up_to(due));
        let read = serving.boundaries.read_for_retention(cx.now, unknown);
        if let Some(start) = boundary.filter(|start| *start > serving.sequencer.start()) {
            self.trim(cx, start, outputs);
        }
        if let Some(mark) = read {
            self.read_after(cx, mark, outputs);
        }
        self.look_back(cx, outputs);
        self.look_for_consumers(cx, outputs);
        needs_read
    }

    /// Reads the first unapplied record of a lagging consumer, to measure the consumer's lag in time.
    fn look_for_consumers(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        let State::Serving(serving) = &mut self.state else {
            return;
        };
        let committed = serving.sequencer.committed();
        if let Some(id) = serving.waiting.question(cx.now, committed) {
            self.with_sequencer(cx, outputs, |sequencer, said| {
                sequencer.read(WAITING_READ, id, id.mark(), 1, said);
            });
        }
    }

    /// Starts the next age or size lookup for the records from before this session.
    fn look_back(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        let State::Serving(serving) = &mut self.state else {
            return;
        };
        let start = serving.sequencer.start();
        let Some(question) = serving.retention.question(cx.now, cx.time, start) else {
            return;
        };
        self.with_sequencer(cx, outputs, |sequencer, said| match question {
            Question::Age(id) => sequencer.read(RETENTION_READ, id, id.mark(), 1, said),
            Question::Size { keep } => sequencer.weigh(keep, said),
        });
    }

    /// Advances the log's start in the replicas, the lock table and the mounts.
    fn trim(&mut self, cx: &mut Context<'_>, start: Mark, outputs: &mut PartitionOutputs) {
        self.with_sequencer(cx, outputs, |sequencer, said| sequencer.trim(start, said));
        let State::Serving(serving) = &mut self.state else {
            return;
        };
        let start = serving.sequencer.start();
        serving.locks.trim(start);
        serving.retention.trimmed(start);
        serving.waiting.expect(&self.instructions.measured, start);
        let mut said = MountsOutputs::new();
        serving.mounts.trimmed(start, &mut said);
        self.settle_mounts(cx, said, outputs);
    }
}
