//! Stores the cluster metadata in etcd.
//!
//! A key's revision is etcd's `mod_revision`, a lease is an etcd lease, and a compare-and-set is one transaction. A
//! watch reads a range at one revision and continues with the changes after that revision, so no change is missed. A
//! member that has lost its leader cancels the watch.

mod api;
mod calls;
mod channel;
mod engine;
mod keys;
mod requests;
mod token;

use calls::Calls;
use engine::EtcdSession;
use keys::Keys;

use crate::node_end::{Backend, Ended, NodeEnd};
use crate::security::Security;
use crate::session::serve;

/// One cluster's keys in etcd.
#[derive(Debug)]
pub(crate) struct Etcd {
    members: Vec<String>,
    /// Which member to try next.
    next: usize,
    keys: Keys,
    security: Security,
}

impl Etcd {
    pub(crate) fn new(members: &[String], cluster: &str, security: Security) -> Self {
        Self { members: members.to_vec(), next: 0, keys: Keys::new(cluster), security }
    }
}

impl Backend for Etcd {
    type Session = Calls;

    async fn connect(&mut self) -> Result<Calls, String> {
        let member = &self.members[self.next % self.members.len()];
        // Whatever ends the session, another member may do better.
        self.next += 1;
        Calls::connect(member, &self.security).await
    }

    async fn serve(&mut self, calls: Calls, node: &mut NodeEnd) -> Ended {
        serve(EtcdSession::new(calls, self.keys.clone()), node).await
    }
}
