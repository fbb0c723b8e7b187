//! Injects faults into the test cluster: lost connections, power cuts, and corrupt, failing or full disks.

use std::time::Duration;

use waltz_io::Caller;
use waltz_protocol::id::{Member, NodeId, StorageId, TransactionId};
use waltz_protocol::log::SetChange;
use waltz_protocol::net::ConnectionId;
use waltz_replica::storage::testing::{CREATION, Rig};

use super::cluster::{Cluster, Connection};

/// What happens to the requests on a connection that is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// They are lost too.
    Everything,
    /// They may still arrive.
    AnswersOnly,
}

impl Cluster {
    /// A session's server dies.
    pub(crate) fn stop(&mut self, epoch: u64, loss: Loss) {
        self.sessions.remove(&epoch);
        for number in self.connections_of(|connection| connection.epoch == epoch) {
            self.lose(number, loss);
        }
    }

    /// A session's connection to a node is lost.
    pub(crate) fn cut(&mut self, epoch: u64, node: NodeId, loss: Loss) {
        if let Some(number) = self.up(epoch, node) {
            self.lose(number, loss);
            let now = self.now;
            self.with(epoch, |sequencer, outputs| sequencer.on_unreachable(now, node, outputs));
        }
    }

    /// A node loses power and starts again: what is not durable is gone.
    pub(crate) fn crash(&mut self, node: NodeId) {
        self.kill(node, 0);
        self.disconnect(node);
    }

    /// The same, but so many more entries turn out to be durable, and sessions have yet to notice:
    /// what the node sent may still arrive.
    pub(crate) fn kill(&mut self, node: NodeId, kept: usize) {
        let rig = self.rig(node);
        rig.durable += kept;
        rig.restart();
        self.connections.retain(|_, connection| connection.is_up || connection.node != node);
        for connection in self.connections.values_mut().filter(|c| c.node == node) {
            connection.requests.clear();
            connection.is_dead = true;
        }
    }

    /// A node is killed and comes back. The sessions of its server are over.
    pub(crate) fn kill_with_server(&mut self, node: NodeId) {
        let served = self.sessions.iter().filter(|(_, s)| s.session().server == node);
        let served: Vec<_> = served.map(|(epoch, _)| *epoch).collect();
        for epoch in served {
            self.stop(epoch, Loss::AnswersOnly);
        }
        self.crash(node);
    }

    /// A node starts again with its other disk: one that was never here, or the one from before.
    pub(crate) fn swap_disk(&mut self, node: NodeId) {
        let member = Member { node, storage: StorageId(900) };
        let other = self.shelf.remove(&node);
        let other = other.unwrap_or_else(|| Rig::of(member, self.config.planted).into());
        self.disconnect(node);
        let mut taken = self.nodes.insert(node, other).expect("a node of the cluster");
        taken.restart();
        self.shelf.insert(node, taken);
    }

    /// A node crashes, and finds no more than so many of its entries.
    pub(crate) fn suspect(&mut self, node: NodeId, count: usize) {
        self.rig(node).restart_suspect(count);
        self.disconnect(node);
    }

    /// A node finds this set in the cluster metadata, and hears from no session until it has emptied its replica.
    pub(crate) fn empty(&mut self, node: NodeId, set: &SetChange) {
        let recorded = SetChange::initial(set.version, set.replicas.clone());
        self.at(node, |rig| {
            rig.compare_sets(|_| Some((CREATION, recorded.clone())));
            rig.now = rig.now + Duration::from_secs(10);
            rig.empty_departed(true)
        });
    }

    /// A bit of a stored record flips.
    pub(crate) fn corrupt(&mut self, node: NodeId, id: TransactionId) {
        self.rig(node).corrupt(id.0);
    }

    pub(crate) fn fail_read(&mut self, node: NodeId) {
        self.at(node, |rig| rig.fail_read("input/output error"));
    }

    /// A node's disk has no space for records, or has again.
    pub(crate) fn fill(&mut self, node: NodeId, is_full: bool) {
        self.at(node, |rig| rig.fill(is_full));
    }

    fn disconnect(&mut self, node: NodeId) {
        for number in self.connections_of(|connection| connection.node == node) {
            let Connection { epoch, is_up, .. } = *self.connections[&number];
            if is_up {
                self.cut(epoch, node, Loss::Everything);
            } else {
                self.close(number);
            }
        }
    }

    fn lose(&mut self, number: u64, loss: Loss) {
        let connection = self.connections.get_mut(&number).expect("a connection");
        connection.is_up = false;
        connection.answers.clear();
        if loss == Loss::Everything {
            self.close(number);
        }
    }

    pub(super) fn close(&mut self, number: u64) {
        let connection = self.connections.remove(&number).expect("a connection");
        self.rig(connection.node).close(Caller::Peer(ConnectionId::accepted(number)));
    }
}
