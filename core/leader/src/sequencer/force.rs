//! Chooses the log in a recovery by force, so that the survivors keep their records.
//!
//! The archive supplies the committed records that they lack or can't read ([`archive_plan`](super::archive_plan)).
//! Records after the survivors' end count as written by this session, and replicas copy them before they join.
//!
//! A replica can't truncate records that it knows to be committed: it discards its whole log and copies the chosen one.
//! So it is asked to do that only after another replica has joined.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{Mark, Member, NodeId, PartitionId, ReplicaSet, SetVersion};
use waltz_protocol::log::lineage::ForkPoint;
use waltz_protocol::log::{LogSummary, SetChange};
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;
use waltz_protocol::wire::ReplicaRequest;

use super::archive_plan::{ArchivePlan, WantedRecords};
use super::choose::{
    Choice, Vote, Votes, choose, choose_by_force, choose_with_archive, known_up_to,
};
use super::{Phase, Sequencer, SequencerOutput, SequencerOutputs, Stage};
use crate::planted::LeaderBug;

/// The number of the read of the survivors' last record. Other reads count up from one.
pub(super) const COMPARISON: u64 = 0;

/// The state of a recovery by force.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Recovery {
    /// The mark of the archive's retention hold, if the archive is used.
    hold: Option<Mark>,
    plan: Option<Box<ArchivePlan>>,
    /// The survivors that have to discard their logs, and wait until another replica has joined.
    pub(super) deferred: BTreeSet<NodeId>,
}

impl Sequencer {
    /// Makes a recovery by force use the archive, whose retention hold is at `hold`. The owner must then perform the
    /// reads of [`Self::wanted_of_archive`].
    pub fn consult_archive(&mut self, hold: Mark) {
        self.recovery.hold = Some(hold);
    }

    /// Lets a recovery by force go on without the archived records that it has not been able to read.
    pub fn give_up_archive(&mut self, now: Time, outputs: &mut SequencerOutputs) {
        if matches!(self.phase, Phase::Opening { .. }) {
            if !self.recovery.plan.as_mut().is_some_and(|plan| plan.end_at_verified()) {
                self.recovery = Recovery::default();
            }
            self.decide(now, outputs);
        }
    }

    /// Whether a recovery by force can't go on without a further survivor.
    pub fn needs_empty_survivor(&self) -> bool {
        matches!(self.phase, Phase::Opening { .. }) && !self.recovery.deferred.is_empty()
    }

    /// The read of the archive that the session waits for, in the fork of its hint.
    pub fn wanted_of_archive(&self) -> Option<WantedRecords> {
        let plan = self.recovery.plan.as_ref()?;
        match self.phase {
            Phase::Opening { .. } => plan.wanted(self.config.run_bytes as u32),
            _ => self.reads.waiting().into_iter().find_map(|request| self.archived_part(request)),
        }
    }

    /// The next records of a catch-up or a repair, if they have to come from the archive.
    pub(super) fn archived_part(&self, request: u64) -> Option<WantedRecords> {
        let Phase::Chosen { log, .. } = &self.phase else { return None };
        let read = self.reads.get(request)?;
        let needed = self.recovery.plan.as_ref()?.needed_from(read.next)?;
        let of_session = log.ids_of(log.session_at(read.next)?)?;
        let to = read.to.min(needed.last.min(of_session.last).mark());
        let wanted = WantedRecords { first: read.next, to, max_bytes: read.max_bytes };
        (needed.first == read.next).then_some(wanted)
    }

    /// Handles the first wanted records that the archive has, or `None` if it has none of them.
    ///
    /// # Errors
    /// When the archive lacks a record that the recovery needs. The session then wants the same read again.
    pub fn on_archived(
        &mut self,
        now: Time,
        wanted: WantedRecords,
        answer: Option<Run>,
        outputs: &mut SequencerOutputs,
    ) -> Result<(), String> {
        if self.wanted_of_archive() != Some(wanted) {
            return Ok(());
        }
        if let (Phase::Opening { .. }, Some(plan)) = (&self.phase, &mut self.recovery.plan) {
            plan.on_archived(wanted, answer)?;
            self.decide(now, outputs);
            return Ok(());
        }
        let mut run = wanted.require(answer)?;
        let wrote = self.log().and_then(|log| log.session_at(run.first));
        run.session = wrote.expect("only records of the chosen log are wanted");
        for request in self.reads.waiting() {
            if self.archived_part(request) == Some(wanted) {
                self.deliver(request, run.clone(), true, outputs);
            }
        }
        Ok(())
    }

    /// Handles a survivor's answer to the read [`COMPARISON`].
    pub(super) fn on_compared(
        &mut self,
        now: Time,
        node: NodeId,
        run: Option<&Run>,
        outputs: &mut SequencerOutputs,
    ) {
        if let Some(plan) = self.recovery.plan.as_mut().filter(|it| it.surviving.source == node) {
            plan.on_surviving(run);
            self.decide(now, outputs);
        }
    }

    /// A replica has joined, so the deferred survivors can copy the chosen log from it.
    pub(super) fn adopt_deferred(&mut self, outputs: &mut SequencerOutputs) {
        for node in std::mem::take(&mut self.recovery.deferred) {
            let progress = self.progress(node);
            progress.agreed = Mark::NONE;
            if progress.stage == Stage::Answered {
                self.adopt(node, outputs);
            }
        }
    }

    /// Chooses the log once all survivors have answered, unless it has to wait for the archive or another survivor.
    pub(super) fn recover_by_force(&mut self, outputs: &mut SequencerOutputs) {
        let Phase::Opening { votes } = &self.phase else { return };
        let votes = &votes.clone();
        let Some((source, mut log)) = choose_by_force(votes, &self.suspects()) else { return };
        let member = |(node, vote): (&NodeId, &Vote)| Member { node: *node, storage: vote.storage };
        let replicas = ReplicaSet(votes.iter().map(member).collect());
        let usual = choose(votes, &self.suspects(), &self.hint.replicas, self.config.planted);
        let is_newest = log.set().version >= self.hint.version;
        let is_whole = is_newest && usual == Choice::Log { source, log: log.clone() };
        let mut fork = self.fork_after(votes, &log).filter(|_| !is_whole);
        let from = self.hint.version.fork();
        let mut origin = format!("the log of {source}");
        // A survivor may know a newer fork than the metadata, whose transactions the archive has under another name.
        let is_archived = fork.is_some() && votes[&source].log.set().version.fork() <= from;
        if let Some(hold) = self.recovery.hold.filter(|_| is_archived) {
            let Some((completed, is_extended)) = self.complete_log(votes, hold, outputs) else {
                return;
            };
            log = completed;
            fork = self.fork_after(votes, &log);
            if let Some((_, point)) = fork.as_mut().filter(|_| is_extended) {
                // The archive has only committed transactions.
                point.from = from;
                point.at = log.last;
                origin = "the archived log".to_owned();
            }
        } else {
            self.recovery.plan = None;
        }
        if !self.defer_survivors(votes, &log, outputs) {
            return;
        }
        let lost = match fork {
            _ if is_whole => "nothing is lost".to_owned(),
            None => "what only others held is lost".to_owned(),
            Some((_, ForkPoint { at, .. })) => {
                format!("what only others held is lost, and the log forks after {at}")
            }
        };
        outputs.push(SequencerOutput::Notice(format!(
            "recovered by force: {origin}, up to {}, goes on with {} replicas; {lost}",
            log.last,
            replicas.0.len()
        )));
        let next = log.set().version.next();
        log.change(SetChange {
            version: fork.map_or(next, |(version, _)| version),
            session: Some(self.session),
            at: log.last,
            replicas,
        });
        self.fork = fork.map(|(_, point)| point);
        self.choose(source, log, outputs);
    }

    /// Returns the survivors' log together with the archived records, and whether these extend it. Returns `None`
    /// while the plan waits for a read.
    fn complete_log(
        &mut self,
        votes: &Votes,
        hold: Mark,
        outputs: &mut SequencerOutputs,
    ) -> Option<(LogSummary, bool)> {
        let (mut log, surviving) =
            choose_with_archive(votes, &self.suspects(), self.hint.version.fork())?;
        let source = surviving.source;
        self.recovery.plan.take_if(|plan| plan.surviving != surviving);
        let plan =
            self.recovery.plan.get_or_insert_with(|| Box::new(ArchivePlan::new(surviving, hold)));
        if !plan.is_complete() {
            let first = plan.wanted_of_survivor()?;
            let read =
                ReplicaRequest::Read { request: COMPARISON, first, to: first.mark(), max_bytes: 1 };
            self.ask(source, read, Bytes::new(), outputs);
            return None;
        }
        let is_extended = plan.end > log.last;
        if is_extended {
            log.cut(log.position_at(plan.keep));
            log.extend(self.session, plan.keep.next(), plan.end);
            if plan.starts_at_end() || self.config.planted.has(LeaderBug::RecoveryDiscardsSurvivor)
            {
                log.trim(plan.end);
            }
        }
        Some((log, is_extended))
    }

    /// Defers the survivors that would discard records of `log` by adopting it. Returns false if all of them would.
    fn defer_survivors(
        &mut self,
        votes: &Votes,
        log: &LogSummary,
        outputs: &mut SequencerOutputs,
    ) -> bool {
        // Only voters can be survivors of the metadata log. If it is lost, the nodes' disks rebuild the metadata.
        if self.partition == PartitionId::RECORD {
            return true;
        }
        let discards = |vote: &Vote| {
            log.common(&vote.log).is_some_and(|at| log.start < at.last && at.last < vote.low_water)
        };
        let deferred = votes.iter().filter(|(_, vote)| discards(vote)).map(|(node, _)| *node);
        let has_reported = self.needs_empty_survivor();
        self.recovery.deferred = deferred.collect();
        let is_possible = self.recovery.deferred.len() < votes.len();
        if !is_possible && !has_reported {
            outputs.push(SequencerOutput::Notice(format!(
                "the recovery by force waits, because no survivor can read committed transaction {}. To continue \
                 with the transactions before it, run `waltz admin partition recover` again, and add a storage node \
                 without a replica of this partition to --survivors",
                log.last.next()
            )));
        }
        is_possible
    }

    /// The fork of a log that is chosen by force, and the first set after it. `None`: the fork numbers are exhausted.
    fn fork_after(&self, votes: &Votes, log: &LogSummary) -> Option<(SetVersion, ForkPoint)> {
        // The new version must exceed every known version, even one that no survivor has.
        let before = log.set().version;
        let newest = log.set().version.max(self.hint.version);
        let random = stable_hash(self.session.nonce.to_le_bytes()) as u32;
        let forks = !self.config.planted.has(LeaderBug::KeepLogName);
        let forked = newest.forked(random).filter(|_| forks)?;
        let at = known_up_to(votes, log);
        Some((forked, ForkPoint { from: before.fork(), to: forked.fork(), at }))
    }
}
