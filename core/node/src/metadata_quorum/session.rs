//! How a voter becomes the coordinator: it opens a session (like winning a Raft term) on the metadata log, replays
//! the log, and then handles the session's replication events.

use std::sync::Arc;

use waltz_io::Context;
use waltz_leader::sequencer::{Driver, Sequencer, SequencerOutput, SequencerOutputs};
use waltz_protocol::id::{CreationId, Epoch, Mark, PartitionId};
use waltz_protocol::log::SetChange;
use waltz_protocol::record::Run;
use waltz_protocol::report::Level;

use super::entries::Fold;
use super::{MetadataQuorum, MetadataQuorumOutput, MetadataQuorumOutputs, Role, TURN};

/// How many bytes of the log are read at once.
const READ_BYTES: u32 = 1 << 20;

impl MetadataQuorum {
    /// Opens a session over the voters, or by force over those that an operator has left.
    pub(super) fn stand(&mut self, cx: &mut Context<'_>, out: &mut MetadataQuorumOutputs) {
        let Some(voters) = &self.voters else { return };
        let log = voters.log;
        let hint = SetChange::initial(voters.version, voters.replicas());
        let mut sequencer = self.sequence(cx, log, hint);
        if let Some(survivors) = &self.survivors {
            sequencer.force(survivors.clone());
        }
        self.role = Role::Opening(Box::new(sequencer));
        self.reach_members(cx, out);
    }

    /// A session of its own, higher than all that are known.
    pub(super) fn sequence(
        &mut self,
        cx: &mut Context<'_>,
        log: CreationId,
        hint: SetChange,
    ) -> Sequencer {
        let epoch = Epoch(self.highest.map_or(1, |highest| highest.0.saturating_add(1)));
        self.highest = Some(epoch);
        let session = self.config.sequencer.session(epoch, cx.random.bits());
        let config = Arc::clone(&self.config.sequencer);
        Sequencer::new(config, PartitionId::RECORD, log, session, hint)
    }

    pub(super) fn reach_members(&mut self, cx: &mut Context<'_>, out: &mut MetadataQuorumOutputs) {
        let reachable = self.reachable.clone();
        let members = self.sequencer().into_iter().flat_map(Sequencer::nodes);
        let others = members.filter(|node| !reachable.contains(node));
        out.extend(others.map(|node| MetadataQuorumOutput::Reach { node }));
        self.with_sequencer(cx, out, |sequencer, said| {
            for node in reachable {
                sequencer.on_reachable(node, said);
            }
        });
    }

    pub(super) fn sequencer(&self) -> Option<&Sequencer> {
        match &self.role {
            Role::Follower => None,
            Role::Opening(sequencer) | Role::Loading { sequencer, .. } => Some(sequencer),
            Role::Hosting(hosting) => hosting.sequencer(),
        }
    }

    /// The session is open: the log is read, unless this node has just begun it.
    fn on_opened(
        &mut self,
        cx: &mut Context<'_>,
        next: &mut SequencerOutputs,
        out: &mut MetadataQuorumOutputs,
    ) {
        match std::mem::replace(&mut self.role, Role::Follower) {
            Role::Opening(sequencer) => {
                self.role = Role::Loading { sequencer, fold: Fold::default() };
                self.read_on(cx, None, next, out);
            }
            role => {
                self.role = role;
                let set = self.sequencer().map(|sequencer| sequencer.set().clone());
                if let Some(set) = set {
                    self.on_set_committed(cx, &set, out);
                }
                self.keep(next, out);
            }
        }
    }

    fn on_records(
        &mut self,
        cx: &mut Context<'_>,
        run: &Run,
        done: bool,
        next: &mut SequencerOutputs,
        out: &mut MetadataQuorumOutputs,
    ) {
        let Role::Loading { fold, .. } = &mut self.role else { return };
        let taken = run.records().try_for_each(|record| fold.take(record.data()));
        match taken {
            Err(error) => self.give_up(cx, &format!("the metadata log contains {error}"), out),
            Ok(()) if done => self.read_on(cx, Some(run.last()), next, out),
            Ok(()) => {}
        }
    }

    /// Reads what comes after a mark, or from the log's start on; at its end this node coordinates.
    fn read_on(
        &mut self,
        cx: &mut Context<'_>,
        after: Option<Mark>,
        next: &mut SequencerOutputs,
        out: &mut MetadataQuorumOutputs,
    ) {
        let Role::Loading { sequencer, .. } = &mut self.role else { return };
        let first = after.unwrap_or(sequencer.start()).next();
        let committed = sequencer.committed();
        if committed.includes(first) {
            sequencer.read(0, first, committed, READ_BYTES, next);
            return;
        }
        let Role::Loading { sequencer, fold } = std::mem::replace(&mut self.role, Role::Follower)
        else {
            unreachable!("checked above");
        };
        self.host(cx, *sequencer, fold.finish(), next, out);
    }
}

impl Driver for MetadataQuorum {
    type Event = MetadataQuorumOutput;

    fn sequencer_mut(&mut self) -> Option<&mut Sequencer> {
        match &mut self.role {
            Role::Follower => None,
            Role::Opening(sequencer) | Role::Loading { sequencer, .. } => Some(sequencer),
            Role::Hosting(hosting) => hosting.sequencer_mut(),
        }
    }

    fn on_said(
        &mut self,
        cx: &mut Context<'_>,
        output: SequencerOutput,
        next: &mut SequencerOutputs,
        out: &mut MetadataQuorumOutputs,
    ) {
        match output {
            SequencerOutput::Reach { node } => out.push(MetadataQuorumOutput::Reach { node }),
            SequencerOutput::Notice(text) => {
                cx.report(Level::Warning, None, format!("cluster metadata: {text}"));
            }
            SequencerOutput::Opened { .. } => self.on_opened(cx, next, out),
            SequencerOutput::Records { run, done, .. } => {
                self.on_records(cx, &run, done, next, out)
            }
            SequencerOutput::ReadFailed { reason, .. } => {
                self.give_up(cx, &format!("the metadata log can't be read: {reason}"), out);
            }
            SequencerOutput::Committed(run) => self.on_committed(cx, &run, next, out),
            SequencerOutput::SetCommitted(change) => {
                self.on_set_committed(cx, &change, out);
                self.ask_voters(next);
            }
            SequencerOutput::Over { promise, reason } => {
                self.highest = self.highest.max(promise.map(|promise| promise.epoch));
                self.give_up(cx, &reason, out);
                if self.survivors.is_some() {
                    // The operator was told that it is done. Survivors had only promised more to somebody else.
                    self.stands_at = Some(cx.now + cx.random.between(TURN / 4, TURN));
                }
            }
            SequencerOutput::Confirmed { .. } => self.on_confirmed(cx, next, out),
            // Nobody outside follows the metadata log.
            SequencerOutput::Forked(_)
            | SequencerOutput::Searched { .. }
            | SequencerOutput::Weighed { .. } => {}
        }
    }
}
