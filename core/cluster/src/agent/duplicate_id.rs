//! Holds back a node's registration while another process may be running with the same node id. Two such processes
//! would displace each other forever, so the later one is refused.
//!
//! An existing registration proves little, because it outlives a crashed process by a few seconds. So the node probes
//! the registered address, and neither registers nor serves until it has the result.

use waltz_protocol::net::Address;

use super::Agent;

impl Agent {
    /// Where a process has registered with this node's number that may still run.
    pub fn namesake(&self) -> Option<&Address> {
        let node = self.config.node;
        let holder = self.mirror.holder(node)?;
        if holder == self.lease || self.gone == Some(holder) {
            return None;
        }
        let address = self.mirror.directory.entries.nodes.get(&node)?.address.as_ref();
        // Nobody else can listen where this process does.
        address.filter(|address| Some(*address) != self.config.address.as_ref())
    }

    /// Nobody answers there with this node's number.
    pub fn on_namesake_gone(&mut self) {
        self.gone = self.mirror.holder(self.config.node);
        self.is_stirred = true;
    }

    /// Whether this life's registration has ever stood.
    pub fn was_registered(&self) -> bool {
        self.was_registered
    }
}
