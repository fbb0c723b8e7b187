//! Shared code for driving a replication session, used by both partition servers and the metadata quorum.

use bytes::Bytes;
use waltz_io::Context;
use waltz_io::outputs::Outputs;
use waltz_protocol::id::NodeId;
use waltz_protocol::time::Time;
use waltz_protocol::wire::FromReplica;

use super::{Sequencer, SequencerOutput, SequencerOutputs};

/// A state machine that runs sessions over a log, one at a time, and handles their outputs.
pub trait Driver {
    /// The events that the driver reports to its node.
    type Event;

    /// The current session, if there is one.
    fn sequencer_mut(&mut self) -> Option<&mut Sequencer>;

    /// Handles one event of the session. Any further outputs of the session go into `next`.
    fn on_said(
        &mut self,
        cx: &mut Context<'_>,
        output: SequencerOutput,
        next: &mut SequencerOutputs,
        out: &mut Outputs<Self::Event>,
    );

    /// Forwards the session's outbound messages, and returns its events.
    fn pass_on(
        &mut self,
        said: SequencerOutputs,
        out: &mut Outputs<Self::Event>,
    ) -> Vec<SequencerOutput> {
        out.pass_on(said)
    }

    /// Handles the session's outputs, and the outputs that this causes, until none are left.
    fn settle(
        &mut self,
        cx: &mut Context<'_>,
        said: SequencerOutputs,
        out: &mut Outputs<Self::Event>,
    ) {
        let mut said = self.pass_on(said, out);
        while !said.is_empty() {
            let mut next = SequencerOutputs::new();
            for output in said {
                self.on_said(cx, output, &mut next, out);
            }
            said = self.pass_on(next, out);
        }
    }

    /// Calls `act` on the session, if there is one, and handles the outputs.
    fn with_sequencer(
        &mut self,
        cx: &mut Context<'_>,
        out: &mut Outputs<Self::Event>,
        act: impl FnOnce(&mut Sequencer, &mut SequencerOutputs),
    ) {
        if let Some(sequencer) = self.sequencer_mut() {
            let mut said = SequencerOutputs::new();
            act(sequencer, &mut said);
            self.settle(cx, said, out);
        }
    }

    /// Calls [`Sequencer::on_end_of_turn`] on the session, if there is one.
    fn on_end_of_turn(&mut self, now: Time) {
        if let Some(sequencer) = self.sequencer_mut() {
            sequencer.on_end_of_turn(now);
        }
    }

    /// Handles a new connection to a replica's node, or its loss.
    fn on_link(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        is_up: bool,
        out: &mut Outputs<Self::Event>,
    ) {
        let now = cx.now;
        self.with_sequencer(cx, out, |sequencer, said| match is_up {
            true => sequencer.on_reachable(node, said),
            false => sequencer.on_unreachable(now, node, said),
        });
    }

    /// A replica answered. Answers to earlier sessions are dropped.
    fn on_answer(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        message: FromReplica,
        payload: Bytes,
        out: &mut Outputs<Self::Event>,
    ) {
        let now = cx.now;
        self.with_sequencer(cx, out, |sequencer, said| {
            if sequencer.session() == message.session {
                sequencer.on_answer(now, node, message.answer, payload, said);
            }
        });
    }
}
