//! A final scenario of a random run: the same record is corrupted on all replicas but one, they report it, and the
//! removal of the intact replica is requested. That replica must stay in the set until the others are repaired.

use waltz_protocol::id::{Member, NodeId, ReplicaSet, TransactionId};

use super::actions::Action;
use super::cluster::Connection;
use super::run::Run;
use crate::explore::Broken;

/// In how many looks a disk is read from its beginning to its end.
const LOOKS: usize = 20;

impl Run {
    /// Wears out all disks but one, and takes that one away.
    pub(super) fn wear(&mut self) -> Result<(), Broken> {
        let Some(donor) = self.donor() else { return Ok(()) };
        let sequencer = &self.cluster.sessions[&self.epoch];
        let others = sequencer.set().replicas.without(donor);
        let summary = self.cluster.nodes[&donor.node].replica().map(|replica| replica.summary());
        let Some((start, last)) = summary.map(|log| (log.start, log.last)) else { return Ok(()) };
        let kept = last.count() - start.count();
        if kept == 0 {
            return Ok(());
        }
        let lost = TransactionId(start.count() + self.below(kept as usize) as u64);
        for node in others.nodes() {
            self.cluster.corrupt(node, lost);
            self.find_corruption(node);
        }
        self.cluster.aim(self.epoch, Some(others.clone()));
        // The change and the repair go on side by side.
        for _ in 0..self.below(60) {
            let actions = [Action::Request, Action::Answer, Action::Sync, Action::Read];
            let action = actions[self.below(actions.len())];
            // What has nothing to go on with is left out.
            let _ = self.go_on(action);
        }
        self.recover()?;
        self.check_whole(&others)
    }

    /// Picks the replica to remove, from a healthy set of three or more that can spare one.
    fn donor(&mut self) -> Option<Member> {
        let set = self.cluster.sessions.get(&self.epoch)?.set().replicas.clone();
        let is_intact = !set.0.iter().any(|member| self.oracle.is_lost(*member));
        self.one_of(&set.0).filter(|_| is_intact && set.0.len() > 2)
    }

    /// A node reads all it has, and the session hears what it can't read.
    fn find_corruption(&mut self, node: NodeId) {
        for _ in 0..LOOKS {
            self.cluster.wake(node);
            while !self.cluster.nodes[&node].reads.is_empty() {
                self.cluster.finish_read(node);
            }
        }
        let says = |connection: &Connection| connection.node == node;
        for number in self.cluster.connections_of(says) {
            self.cluster.deliver_answers(number, usize::MAX);
        }
    }

    /// Whoever is left can read all it has.
    fn check_whole(&self, set: &ReplicaSet) -> Result<(), Broken> {
        let replica = |node: &NodeId| self.cluster.nodes[node].replica();
        let damaged = |node: &NodeId| replica(node).is_none_or(|replica| !replica.is_whole());
        match set.nodes().find(damaged) {
            None => Ok(()),
            Some(node) => Err(format!("{node} lost a record for good: who had it left the set")),
        }
    }
}
