//! A session's timers. They retry replicas after a backoff, retry failed repairs, hedge reads, send the committed mark
//! while the session is idle, and stop the session after too long without a quorum.

use bytes::Bytes;
use waltz_protocol::id::NodeId;
use waltz_protocol::time::Time;
use waltz_protocol::wire::ReplicaRequest;

use super::{Phase, Progress, Sequencer, SequencerOutputs, Stage};
use crate::planted::LeaderBug;

impl Sequencer {
    /// When [`Self::on_timer`] wants to be called.
    pub fn deadline(&self) -> Option<Time> {
        let resting = self.replicas.values().filter_map(|progress| match progress.stage {
            Stage::Resting(until) => Some(until),
            _ => None,
        });
        let idle = self.untold().next().map(|_| self.quiet_since + self.config.idle_commit);
        let lonely = self.alone_since.map(|since| since + self.config.patience);
        let waits = self.waits_until.filter(|_| matches!(self.phase, Phase::Opening { .. }));
        resting.chain(idle).chain(lonely).chain(waits).chain(self.reads.deadline()).min()
    }

    /// Times the reads and commits of this event loop iteration. The owner calls it at the end of each iteration in
    /// which the session had an input or a timer, before it asks for the deadline.
    pub fn on_end_of_turn(&mut self, now: Time) {
        self.time_reads(now);
        self.sample_commit_time(now);
    }

    /// Handles expired timers.
    pub fn on_timer(&mut self, now: Time, outputs: &mut SequencerOutputs) {
        if self.phase == Phase::Over {
            return;
        }
        if self.alone_since.is_some_and(|since| since + self.config.patience <= now) {
            let reason = "too few replicas can be reached to continue".to_owned();
            return self.end(None, reason, outputs);
        }
        if self.waits_until.is_some_and(|until| until <= now) {
            self.ask_again(now, outputs);
        }
        let rested =
            |progress: &Progress| matches!(progress.stage, Stage::Resting(until) if until <= now);
        let rested = self.replicas.iter().filter(|(_, progress)| rested(progress));
        let rested: Vec<_> = rested.map(|(node, _)| *node).collect();
        for node in rested {
            self.begin_with(node, outputs);
        }
        self.assign_waiting_reads(outputs);
        self.hedge_reads(now, outputs);
        self.repair_all(outputs);
        if now >= self.quiet_since + self.config.idle_commit {
            let committed = self.committed();
            let untold = self.untold().collect::<Vec<_>>();
            self.quiet_since = now;
            for node in untold {
                self.progress(node).told = committed;
                self.ask(node, ReplicaRequest::Commit { committed }, Bytes::new(), outputs);
                self.tell_start(node, outputs);
            }
        }
    }

    /// The joined replicas to send the committed mark to: they have all committed records, and either have not been
    /// sent the mark or records are waiting for a commit. Without the second case, a session whose records wait for
    /// disk space would never learn that a higher session has fenced it.
    fn untold(&self) -> impl Iterator<Item = NodeId> + '_ {
        let committed = self.committed();
        let open = self.is_open();
        let waits = self.pipeline.sealed() > committed;
        let waits = waits && !self.config.planted.has(LeaderBug::SilentWhileFull);
        self.replicas.iter().filter_map(move |(node, progress)| {
            let untold = progress.stage == Stage::Joined
                && (progress.told < committed || waits)
                && progress.last >= committed;
            (open && untold).then_some(*node)
        })
    }
}
