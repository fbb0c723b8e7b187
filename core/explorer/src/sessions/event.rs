//! The events of the manually stepped test cluster, and their human-readable form.

use std::collections::BTreeMap;

use bytes::Bytes;
use waltz_io::journal::EntryHead;
use waltz_io::transcript::{answer_text, entry_text, request_text, short};
use waltz_leader::sequencer::{SequencerOutput, output_text};
use waltz_protocol::id::{NodeId, SessionId};
use waltz_protocol::report::Report;
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest};

/// Something that happened, in the order it did.
#[derive(Debug, Clone)]
pub(crate) enum Event {
    /// A request reached a node.
    Request { session: SessionId, node: NodeId, request: ReplicaRequest },
    /// A node gave an entry to its journal.
    Wrote { node: NodeId, head: EntryHead, body: Bytes },
    /// A node told its operator something.
    Reported { node: NodeId, report: Report },
    /// An answer reached its session.
    Answer { session: SessionId, node: NodeId, answer: ReplicaAnswer },
    /// A session said something to its server.
    Said { session: SessionId, output: SequencerOutput },
}

impl Event {
    /// Counts it if it is something that runs are for: those that never get there prove nothing.
    pub(super) fn count(&self, tally: &mut BTreeMap<&'static str, u64>) {
        let kind = match self {
            Self::Said { output: SequencerOutput::Opened { .. }, .. } => "opened",
            Self::Said { output: SequencerOutput::Committed(_), .. } => "committed",
            Self::Said { output: SequencerOutput::Over { promise: Some(_), .. }, .. } => "fenced",
            Self::Said { output: SequencerOutput::SetCommitted(_), .. } => "changed",
            Self::Wrote { head: EntryHead::Cut { .. }, .. } => "cut",
            Self::Answer { answer: ReplicaAnswer::Copied { .. }, .. } => "caught up",
            Self::Answer { answer: ReplicaAnswer::Records { .. }, .. } => "read",
            _ => return,
        };
        *tally.entry(kind).or_default() += 1;
    }

    /// It in a line.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Request { session, node, request } => {
                format!("{} -> {} {}", short(session), node.short(), request_text(request))
            }
            Self::Wrote { node, head, .. } => {
                format!("{} writes {}", node.short(), entry_text(head))
            }
            Self::Reported { node, report } => {
                format!("{} reports {:?}: {}", node.short(), report.level, report.text)
            }
            Self::Answer { session, node, answer } => {
                format!("{} -> {} {}", node.short(), short(session), answer_text(answer))
            }
            Self::Said { session, output } => format!("{} {}", short(session), output_text(output)),
        }
    }
}
