//! The events that a replication session reports to its owner, a partition's server or the metadata quorum.

use serde::{Deserialize, Serialize};
use waltz_io::outputs::Outputs;
use waltz_io::transcript::{change_text, ids, short};
use waltz_protocol::id::{Mark, NodeId, SessionId};
use waltz_protocol::log::SetChange;
use waltz_protocol::log::lineage::ForkPoint;
use waltz_protocol::record::Run;
use waltz_protocol::search::Page;
use waltz_protocol::wire::FetchRefusal;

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

/// What a session says to its server.
pub fn output_text(output: &SequencerOutput) -> String {
    match output {
        SequencerOutput::Reach { node } => format!("wants to reach {}", node.short()),
        SequencerOutput::SetCommitted(change) => format!("commits {}", change_text(change)),
        SequencerOutput::Forked(ForkPoint { at, .. }) => format!("forks the log after {at}"),
        SequencerOutput::Notice(text) => format!("notes: {text}"),
        SequencerOutput::Opened { committed } => format!("is open, committed {committed}"),
        SequencerOutput::Committed(run) => format!("commits {}", ids(run.first, run.count)),
        SequencerOutput::Confirmed { round, committed } => {
            format!("confirms round {round}, committed {committed}")
        }
        SequencerOutput::Records { run, done, .. } => {
            let more = if *done { "" } else { ", more comes" };
            format!("reads {} of {}{more}", ids(run.first, run.count), short(&run.session))
        }
        SequencerOutput::Weighed { surplus } => format!("has more than is to stay up to {surplus}"),
        SequencerOutput::Searched { result: Ok(page), .. } => {
            format!("has searched as far as {}", page.reached)
        }
        SequencerOutput::Searched { result: Err(reason), .. } => format!("can't search: {reason}"),
        SequencerOutput::ReadFailed { reason, .. } => format!("can't read: {reason}"),
        SequencerOutput::Over { reason, .. } => format!("is over: {reason}"),
    }
}
