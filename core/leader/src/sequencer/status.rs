//! Reports the status of a session's replicas, for operators and for code that monitors the session's progress.

use waltz_protocol::id::{Mark, NodeId};
use waltz_protocol::wire::ReplicaStatus;

use super::{Phase, Progress, Sequencer, Stage};
use crate::measure::ReplicaProgress;

impl Sequencer {
    /// The session's phase, as transcripts show it.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn phase_text(&self) -> String {
        match &self.phase {
            Phase::Opening { .. } => "opening".to_owned(),
            Phase::Chosen { log, source } => {
                format!("chose {} of {}", waltz_io::transcript::summary_text(log), source.short())
            }
            Phase::Open { .. } => format!("open, committed {}", self.committed()),
            Phase::Over => "over".to_owned(),
        }
    }

    /// The status of every replica.
    pub fn replicas(&self) -> Vec<ReplicaStatus> {
        self.replicas.iter().map(|(node, progress)| self.replica(*node, progress)).collect()
    }

    /// The status of one replica. Before a log is chosen, it is based on the replica's vote.
    fn replica(&self, node: NodeId, progress: &Progress) -> ReplicaStatus {
        let vote = match &self.phase {
            Phase::Opening { votes } => votes.get(&node),
            _ => None,
        };
        let (last, low_water, damaged) = match (vote, progress.stage) {
            (Some(vote), _) => (vote.log.last, vote.low_water, &vote.damaged),
            (None, Stage::Suspect(last)) => (last, Mark::NONE, &progress.damaged),
            (None, _) => (progress.last, progress.told.min(progress.last), &progress.damaged),
        };
        // The disk that is there now is not the one that answered before.
        let is_known = progress.stage != Stage::Foreign;
        ReplicaStatus {
            node,
            storage: progress.storage.filter(|_| is_known),
            counts: is_known && self.counts(node),
            stage: progress.stage.status(),
            shortage: progress.shortage(),
            last,
            low_water,
            damaged: damaged.iter().map(|range| range.last.0 - range.first.0 + 1).sum(),
            wiped: false,
        }
    }

    /// Each replica's lag behind the last assigned id.
    pub fn progress_of_replicas(&self) -> Vec<ReplicaProgress> {
        let sequenced = self.sequenced().count();
        let of = |node: NodeId, progress: &Progress| ReplicaProgress {
            node,
            has_joined: progress.stage == Stage::Joined,
            counts: progress.stage != Stage::Foreign && self.counts(node),
            lag: sequenced.saturating_sub(progress.last.count()),
        };
        self.replicas.iter().map(|(node, progress)| of(*node, progress)).collect()
    }

    /// Whether the session is open and a quorum of replicas has joined.
    pub fn has_quorum(&self) -> bool {
        self.is_open() && self.alone_since.is_none()
    }

    /// Bytes of records that are not yet on a quorum.
    pub fn in_flight_bytes(&self) -> usize {
        self.pipeline.in_flight_bytes()
    }

    /// Bytes of committed records that are kept for replicas that lag.
    pub fn kept_bytes(&self) -> usize {
        self.pipeline.kept_bytes()
    }

    /// Evicts the committed records from the pipeline. Lagging replicas then catch up from another replica.
    pub fn forget_kept(&mut self) {
        self.pipeline.keep(0);
    }

    /// Whether the session is waiting for an answer from a replica that has not joined yet.
    pub fn awaits_answers(&self) -> bool {
        self.replicas.values().any(|progress| progress.stage.awaits_answer())
    }
}
