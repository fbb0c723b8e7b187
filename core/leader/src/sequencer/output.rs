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
        /// The request number that the owner passed.
        asked: u64,
        /// The records.
        run: Run,
        /// Whether nothing more comes.
        done: bool,
    },
    /// The answer to [`Sequencer::weigh`](super::Sequencer::weigh): how far the log can be trimmed while keeping the
    /// requested number of bytes.
    Weighed {
        /// The records up to here exceed that size, as far as the replica has checked.
        surplus: Mark,
    },
    /// The result of [`Sequencer::search`](super::Sequencer::search).
    Searched {
        /// The request number that the owner passed.
        asked: u64,
        /// The verified page, or the refusal to send to the client.
        result: Result<Page, FetchRefusal>,
    },
    /// No replica could give the records asked for.
    ReadFailed {
        /// The request number that the owner passed.
        asked: u64,
        /// A human-readable reason.
        reason: String,
    },
    /// Asks the owner to connect to a replica's node if necessary, and to report the connection with
    /// [`Sequencer::on_reachable`](super::Sequencer::on_reachable).
    Reach { node: NodeId },
    /// A change of the replica set is committed.
    SetCommitted(SetChange),
    /// The log was recovered by force and forked here, with the set that is committed next.
    Forked(ForkPoint),
    /// A message for operators.
    Notice(String),
    /// The session can't go on.
    Over {
        /// The promise that fenced it, if one did.
        promise: Option<SessionId>,
        /// A human-readable reason.
        reason: String,
    },
}

/// The buffer for a session's outbound messages and events.
pub type SequencerOutputs = Outputs<SequencerOutput>;

/// Describes a session's event in words, for transcripts.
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
