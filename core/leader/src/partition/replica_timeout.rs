//! Times out a session whose replicas are connected but do not respond.
//!
//! The node closes silent connections, and a session detects by itself that it has lost its quorum. This module covers
//! the remaining case, a responsive node with a hung disk: the session is abandoned after a timeout without progress.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::time::Time;
use waltz_protocol::wire::ReplicaStatus;

use super::serving::Serving;
use crate::sequencer::Sequencer;

/// Tracks whether a session makes progress before it serves clients.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Opening {
    /// `seen` is the replicas' status after its last change, and `unmoved_since` the time of that change.
    seen: Vec<ReplicaStatus>,
    unmoved_since: Option<Time>,
}

impl Opening {
    /// Checks the session for progress, at the end of an event loop iteration.
    pub(super) fn watch(&mut self, now: Time, sequencer: &Sequencer) {
        let replicas = sequencer.replicas();
        if !sequencer.is_open() && !sequencer.awaits_answers() {
            // No request is outstanding: the session is waiting for connections to nodes.
            *self = Self::default();
        } else if self.unmoved_since.is_none() || self.seen != replicas {
            *self = Self { seen: replicas, unmoved_since: Some(now) };
        }
    }

    /// When the session is abandoned unless it makes progress.
    pub(super) fn deadline(&self, timeout: Duration) -> Option<Time> {
        self.unmoved_since.map(|since| since + timeout)
    }
}

impl Serving {
    /// Starts or stops the quorum timeout at the end of an event loop iteration. The timeout runs while a commit or a
    /// quorum round is outstanding.
    pub(super) fn watch_quorum(&mut self, now: Time) {
        let waits =
            self.sequencer.sequenced() > self.sequencer.committed() || self.mounts.awaits_round();
        self.unanswered_since = waits.then(|| self.unanswered_since.unwrap_or(now));
    }

    /// When the session is given up, if no quorum answers until then.
    pub(super) fn quorum_deadline(&self, timeout: Duration) -> Option<Time> {
        self.unanswered_since.map(|since| since + timeout)
    }
}
