//! The events that a replication session reports to its owner, a partition's server or the metadata quorum.

use serde::{Deserialize, Serialize};

use crate::id::{Mark, NodeId, SessionId};
use crate::io::outputs::Outputs;
use crate::log::SetChange;
use crate::log::lineage::ForkPoint;
use crate::query::Page;
use crate::record::Run;
use crate::wire::FetchRefusal;

/// An event from a session for its owner. Messages to replicas are separate.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SequencerOutput {
    /// A quorum has joined: everything up to here is committed, and appends may come.
    Opened {
        /// The chosen prefix's end.
        committed: Mark,
    },
    /// The next records are committed.
    Committed(Run),
    /// A quorum confirmed the session after this round was asked for.
    Confirmed {
        round: u64,
        /// The high-water mark.
        committed: Mark,
    },
    /// Records asked for with [`Sequencer::read`](super::Sequencer::read).
    Records {
        /// The number they were asked under.
        asked: u64,
        /// The records.
        run: Run,
        /// Whether nothing more comes.
        done: bool,
    },
    /// How far the log can be trimmed, by the bytes that are to stay; asked for with
    /// [`Sequencer::weigh`](super::Sequencer::weigh).
    Weighed {
        /// Everything up to here is more than that, as far as was looked.
        surplus: Mark,
    },
    /// What came of [`Sequencer::search`](super::Sequencer::search).
    Searched {
        /// The number that it was asked under.
        asked: u64,
        /// The page, verified; or what its client is told.
        result: Result<Page, FetchRefusal>,
    },
    /// No replica could give the records asked for.
    ReadFailed {
        /// The number they were asked under.
        asked: u64,
        /// Why, for people.
        reason: String,
    },
    /// A replica's node should be reached, if it is not: say so with
    /// [`Sequencer::on_reachable`](super::Sequencer::on_reachable).
    Reach { node: NodeId },
    /// A change of the replica set is committed.
    SetCommitted(SetChange),
    /// The log was recovered by force and forked here, with the set that is committed next.
    Forked(ForkPoint),
    /// Something that an operator should know, in words.
    Notice(String),
    /// The session can't go on.
    Over {
        /// The promise that fenced it, if one did.
        promise: Option<SessionId>,
        /// Why, for people.
        reason: String,
    },
}

/// Where a session's outputs go.
pub type SequencerOutputs = Outputs<SequencerOutput>;
