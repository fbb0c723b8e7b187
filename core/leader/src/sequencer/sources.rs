//! Selects the replica that serves each read of the log, and verifies the records that it returns.
//!
//! The replica must have reported that it stores the records. It can be a joined replica, a replica whose log matches
//! the chosen log that far or, as a last resort, a suspect replica (one whose journal lost entries). The records, their
//! ids and the session that wrote them are all checked.

use std::cmp::Reverse;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, NodeId, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{FetchRefusal, ReplicaRequest};

use super::force::COMPARISON;
use super::reads::Read;
use super::{Phase, ReadPurpose, Sequencer, SequencerOutput, SequencerOutputs, Stage};

/// A replica's rank as the source of a read. The highest-ranked replica is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Worth {
    /// The replica's journal lost entries, so it can't tell which records it lacks.
    Suspect,
    /// The replica has reported the first wanted record as damaged.
    Damaged,
    /// The replica can read the records, but was recently slow to answer.
    Slow,
    /// The replica can read the records.
    Whole,
    /// The replica can read the records, and is on this node.
    Here,
}

impl Sequencer {
    /// Reads committed records that are not trimmed from a replica; `Records` or `ReadFailed`
    /// follows, perhaps late.
    pub fn read(
        &mut self,
        asked: u64,
        first: TransactionId,
        to: Mark,
        max_bytes: u32,
        outputs: &mut SequencerOutputs,
    ) {
        assert!(to <= self.committed(), "only committed records are shown");
        if self.start().includes(first) {
            let reason = format!("{first} was trimmed: the log starts after {}", self.start());
            outputs.push(SequencerOutput::ReadFailed { asked, reason });
            return;
        }
        let request = self.reads.begin(ReadPurpose::Asked(asked), first, to, max_bytes);
        self.assign_read(request, outputs);
    }

    pub(super) fn on_records(
        &mut self,
        now: Time,
        node: NodeId,
        request: u64,
        run: Result<Run, String>,
        done: bool,
        outputs: &mut SequencerOutputs,
    ) {
        if request == COMPARISON {
            return self.on_compared(now, node, run.as_ref().ok(), outputs);
        }
        let Some(read) = self.reads.asked_of(request, node) else {
            return;
        };
        let is_next = |run: &Run| run.first == read.next && read.search.is_none();
        let catches_up = matches!(read.purpose, ReadPurpose::CatchUp(_));
        let is_whole = |run: &Run| !(catches_up && run.ends_inside_group());
        let fits = |run: Run| run.slice(read.next, read.to).filter(is_next).filter(is_whole);
        let run = run.and_then(|run| fits(run).ok_or_else(|| "not what was asked".to_owned()));
        let run = run.and_then(|run| self.is_of_the_log(run));
        let Some(read) = self.reads.asked_of(request, node) else {
            return;
        };
        match run {
            Ok(run) => {
                self.keep_source(now, request, node);
                self.deliver(request, run, done, outputs);
            }
            Err(reason) => {
                read.failed.insert(node);
                read.sources.retain(|source| *source != node);
                if read.sources.is_empty() {
                    self.retry_or_fail(now, request, reason, outputs);
                }
            }
        }
    }

    /// Passes the next verified records of a read on, according to its purpose.
    pub(super) fn deliver(
        &mut self,
        request: u64,
        run: Run,
        done: bool,
        outputs: &mut SequencerOutputs,
    ) {
        let read = self.reads.find(request).expect("the read is in flight");
        let purpose = read.purpose;
        read.next = run.last().next();
        if done {
            self.reads.end(request);
        }
        match purpose {
            ReadPurpose::Asked(asked) => {
                outputs.push(SequencerOutput::Records { asked, run, done })
            }
            ReadPurpose::Search(_) => unreachable!("no run answers a search"),
            ReadPurpose::Repair(damaged) => {
                self.reads.end(request);
                self.send_repair(damaged, run, outputs);
            }
            ReadPurpose::CatchUp(laggard) => {
                self.send_run(laggard, run, outputs);
                if done {
                    self.progress(laggard).reading = false;
                    if self.progress(laggard).stage == Stage::Joined {
                        self.supply(laggard, outputs);
                    }
                }
            }
        }
    }

    /// Retries a failed read with another source. If there is none, fails the read according to its purpose.
    fn retry_or_fail(
        &mut self,
        now: Time,
        request: u64,
        reason: String,
        outputs: &mut SequencerOutputs,
    ) {
        if self.assign_read(request, outputs) {
            return;
        }
        let Some(read) = self.reads.end(request) else {
            return;
        };
        // Trimmed records are no longer needed: a replica that lacks them is told the log's new start.
        let is_trimmed = self.start().includes(read.next);
        match read.purpose {
            ReadPurpose::Asked(asked) => {
                outputs.push(SequencerOutput::ReadFailed { asked, reason })
            }
            ReadPurpose::Search(asked) => {
                // A replica that was not asked may have the records in a moment.
                let is_left = |node: &NodeId| !read.failed.contains(node);
                let refusal = match self.joined().iter().any(is_left) {
                    true => FetchRefusal::NotOwner,
                    false => FetchRefusal::Failed(reason),
                };
                outputs.push(SequencerOutput::Searched { asked, result: Err(refusal) });
            }
            ReadPurpose::CatchUp(_) | ReadPurpose::Repair(_)
                if matches!(self.phase, Phase::Chosen { .. }) && !is_trimmed =>
            {
                let reason = format!("the chosen log could not be read: {reason}");
                self.end(None, reason, outputs);
            }
            // A joined replica still counts for new records, and its repair is retried later.
            ReadPurpose::Repair(damaged) if self.progress(damaged).stage == Stage::Joined => {
                let start = self.start();
                let progress = self.progress(damaged);
                progress.repairing = false;
                // During the read, the replica may have reported the damage that the trim has left.
                if is_trimmed && progress.damaged.iter().all(|range| !start.includes(range.first)) {
                    self.repair(damaged, outputs);
                }
            }
            ReadPurpose::CatchUp(laggard) | ReadPurpose::Repair(laggard) => self.rest(now, laggard),
        }
    }

    pub(super) fn assign_waiting_reads(&mut self, outputs: &mut SequencerOutputs) {
        for request in self.reads.waiting() {
            self.assign_read(request, outputs);
        }
    }

    /// Sends a read to the best source that was not asked yet, preferring the local replica. Returns false if there is
    /// none; the read then waits.
    pub(super) fn assign_read(&mut self, request: u64, outputs: &mut SequencerOutputs) -> bool {
        if self.archived_part(request).is_some() {
            return true;
        }
        let Some(read) = self.reads.find(request) else {
            return false;
        };
        let wanted = read.clone();
        let nodes = self.replicas.keys().copied().filter(|node| !wanted.failed.contains(node));
        let nodes = nodes.filter(|node| !wanted.sources.contains(node));
        // Ties go to the lowest node.
        let offers = nodes.filter_map(|node| {
            let (worth, to) = self.worth(node, &wanted)?;
            Some((worth, Reverse(node), to))
        });
        let Some((_, Reverse(node), to)) = offers.max() else {
            return false;
        };
        let read = self.reads.find(request).expect("it was found before");
        read.sources.push(node);
        read.hedges_at = None;
        let first = read.next;
        let max_bytes = read.max_bytes;
        let request = match wanted.search {
            Some(search) => ReplicaRequest::Search { request, search },
            None => ReplicaRequest::Read { request, first, to, max_bytes },
        };
        self.ask(node, request, Bytes::new(), outputs);
        true
    }

    /// Ranks a replica as the source of a read's next records, and returns the mark up to which it can serve them.
    fn worth(&self, node: NodeId, read: &Read) -> Option<(Worth, Mark)> {
        let progress = &self.replicas[&node];
        let is_unable = read.search.as_ref().is_some_and(|search| !self.can_search(node, search));
        if read.purpose == ReadPurpose::Repair(node) || is_unable {
            return None;
        }
        let (has, suspect) = match progress.stage {
            Stage::Joined => (progress.last.max(progress.agreed), false),
            Stage::Answered
            | Stage::Adopting
            | Stage::Repairing
            | Stage::Copying
            | Stage::Joining => (progress.agreed, false),
            Stage::Suspect(last) => (last, true),
            _ => return None,
        };
        let to = has.min(read.to);
        if !to.includes(read.next) {
            return None;
        }
        let damaged = progress.damaged.iter().find(|range| range.last >= read.next);
        Some(match damaged {
            _ if suspect => (Worth::Suspect, to),
            Some(range) if range.contains(read.next) => (Worth::Damaged, to),
            Some(range) => (Worth::Whole, to.min(Mark::before(range.first))),
            None if progress.avoided_until.is_some() => (Worth::Slow, to),
            None if node == self.config.node => (Worth::Here, to),
            None => (Worth::Whole, to),
        })
    }

    /// Checks that the run was written by the session that the log names for its ids. A suspect or faulty replica may
    /// return records of a divergent log.
    fn is_of_the_log(&self, run: Run) -> Result<Run, String> {
        let wrote = |id| self.log().and_then(|log| log.session_at(id)) == Some(run.session);
        match wrote(run.first) && run.last().id().is_some_and(wrote) {
            true => Ok(run),
            false => Err("records of another session".to_owned()),
        }
    }
}
