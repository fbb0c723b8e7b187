//! Replication settings (windows, size limits and timeouts), and the creation of session ids.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Epoch, NodeId, SessionId};
use waltz_protocol::planted::Planted;

use crate::planted::LeaderBug;

/// How a session replicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SequencerConfig {
    /// This node. Reads prefer its replica.
    pub node: NodeId,
    /// The maximum unacknowledged bytes per replica. Beyond it, sending pauses and the replica catches up later.
    pub window_bytes: usize,
    /// The maximum bytes that are not yet on a quorum. Beyond it, appends are refused as busy.
    pub in_flight_bytes: usize,
    /// Committed runs are kept for lagging replicas while they and the runs in flight total at most this many bytes.
    pub keep_bytes: usize,
    /// The size limit of one run.
    pub run_bytes: usize,
    /// How long an idle session waits before it tells replicas the committed mark.
    pub idle_commit: Duration,
    /// The backoff before a replica is contacted again after an unexpected answer.
    pub rest: Duration,
    /// How long an open session goes on without a quorum before it is over.
    pub patience: Duration,
    /// How many records a new replica may lack when it is added to the set.
    pub learner_lag: u64,
    /// The deliberate bug to enable, in simulations.
    pub planted: Planted,
}

impl SequencerConfig {
    /// The defaults for a node.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            window_bytes: 4 << 20,
            in_flight_bytes: 16 << 20,
            keep_bytes: 4 << 20,
            run_bytes: 1 << 20,
            idle_commit: Duration::from_millis(100),
            rest: Duration::from_millis(500),
            patience: Duration::from_secs(3),
            learner_lag: 1024,
            planted: Planted::NONE,
        }
    }

    /// Creates a unique id for a session of this node. Even if the node restarts and reuses an epoch, the random nonce
    /// differs.
    pub fn session(&self, epoch: Epoch, nonce: u64) -> SessionId {
        match self.planted.has(LeaderBug::ReuseSession) {
            true => SessionId { epoch: Epoch(epoch.0 & !1), server: self.node, nonce: 0 },
            false => SessionId { epoch, server: self.node, nonce },
        }
    }
}
