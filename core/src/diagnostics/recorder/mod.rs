//! The flight recorder: the last inputs of a node, kept in memory, from which a pure machine can be
//! taken through the same steps again.
//!
//! It keeps two generations. Each begins with the node's whole state, its *base*, and goes on with
//! inputs, each with the time it was taken at and a fingerprint of its effects. When the newer
//! generation is full, the older one is forgotten; so at least one generation's worth of inputs is
//! at hand after the first.
//!
//! Everything in a node's state is encoded for that. Where a field is left out, the effects of a
//! replay differ from the recorded ones.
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

use crate::io::{Effect, Input};
use crate::node::Node;
use crate::time::Time;

/// How many bytes of inputs a generation takes unless told otherwise.
pub const DEFAULT_GENERATION_BYTES: usize = 8 << 20;

/// One input as it was taken.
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
        let input = without_token(input);
        self.newer.push(now, &input);
        let before = effects.len();
        node.step(now, input, effects);
        self.newer.finish(Fingerprint::of(&effects[before..]));
    }

    fn generations(&self) -> impl Iterator<Item = &Generation> {
        self.older.iter().chain([&self.newer])
    }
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
