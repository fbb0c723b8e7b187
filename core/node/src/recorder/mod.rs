//! The flight recorder: buffers a node's most recent inputs in memory, so that its deterministic state machine can be
//! replayed for debugging.
//!
//! The recorder stores two generations. Each has a snapshot of the node's state, its *base*, followed by inputs with
//! their times and a fingerprint of their effects. When the newer generation is full, the older one is dropped. So once
//! the first has filled up, at least one full generation is available.
//!
//! The snapshot must serialize every field of the node's state. Otherwise a replay diverges from the recording.
//!
//! A recording has no tokens. The recorder replaces each one with its hash before the node sees it, so the
//! node and a later replay get the same input. Inputs are whole frames, however the bytes arrived.

mod display;
mod error;
mod file;
mod fingerprint;
mod generation;
mod replay;
#[cfg(test)]
mod tests;

pub use display::{effect_text, input_text};
pub use error::RecordingError;
pub use file::Recording;
pub use fingerprint::Fingerprint;
use generation::Generation;
pub use replay::{Played, Replay, Step, Verdict};
use serde::{Deserialize, Serialize};
use waltz_io::{Effect, Input};
use waltz_protocol::time::Time;
use waltz_protocol::wire::Message;

use crate::node::Node;

/// How many bytes of inputs a generation takes unless told otherwise.
pub const DEFAULT_GENERATION_BYTES: usize = 8 << 20;

/// One recorded input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recorded {
    /// When.
    pub now: Time,
    /// What.
    pub input: Input,
    /// Of the effects it had; `None` if the machine did not come to the end of this step.
    pub effects: Option<Fingerprint>,
}

/// Keeps the last inputs of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recorder {
    generation_bytes: usize,
    older: Option<Generation>,
    newer: Generation,
}

impl Recorder {
    /// A recorder of this node from here on, whose generations take about so many bytes of inputs
    /// each. A generation takes as much as its base if that is more: what bases cost stays in
    /// proportion to what comes in.
    pub fn new(node: &Node, generation_bytes: usize) -> Self {
        Self { generation_bytes, older: None, newer: Generation::default().restart(0, node) }
    }

    /// Takes a node through one step and keeps what it was given. The input is kept before the
    /// machine sees it: if the step panics, it is the recording's last one.
    pub fn step(&mut self, node: &mut Node, now: Time, input: Input, effects: &mut Vec<Effect>) {
        if self.newer.bytes() >= self.generation_bytes.max(self.newer.base.len()) {
            let next = self.older.take().unwrap_or_default().restart(self.newer.end(), node);
            self.older = Some(std::mem::replace(&mut self.newer, next));
        }
        let input = without_token(without_padding(input));
        self.newer.push(now, &input);
        let before = effects.len();
        node.step(now, input, effects);
        self.newer.finish(Fingerprint::of(&effects[before..]));
    }

    fn generations(&self) -> impl Iterator<Item = &Generation> {
        self.older.iter().chain([&self.newer])
    }
}

/// Removes the padding of a probe for large packets. Nodes ignore it, and on an idle node it would fill the recording.
fn without_padding(mut input: Input) -> Input {
    if let Input::Received { frame, .. } = &mut input
        && !frame.payload.is_empty()
        && matches!(Message::decode(&frame.head), Ok(Message::Hello(_) | Message::Ping))
    {
        frame.payload.clear();
    }
    input
}

/// Replaces a client's token with its hash.
fn without_token(input: Input) -> Input {
    if let Input::Received { conn, frame } = &input
        && let Some((frame, hash)) = frame.without_token()
    {
        return Input::ReceivedToken { conn: *conn, frame, hash };
    }
    input
}
