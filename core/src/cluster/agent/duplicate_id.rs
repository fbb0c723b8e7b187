//! The defence against another process with this node's number. Two processes that take turns would
//! end each other's work for ever, so the later one is refused.
//!
//! A registration proves little: the one of a node's former life outlives it by some seconds. So
//! the process that has registered is asked whether it is there, and until that is known this one
//! neither registers nor serves.

use super::Agent;
use crate::io::address::Address;

impl Agent {
    /// Where a process has registered with this node's number that may still run.
    pub fn namesake(&self) -> Option<&Address> {
        let node = self.config.node;
        let holder = self.mirror.holder(node)?;
        if holder == self.lease || self.gone == Some(holder) {
            return None;
        }
        let address = self.mirror.directory.facts.nodes.get(&node)?.address.as_ref();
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
