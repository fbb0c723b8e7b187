//! Stores the cluster metadata in ZooKeeper.
//!
//! A key is a persistent znode with its value in an envelope. Its revision is the znode's `mzxid`. A compare-and-set is
//! a write conditional on the version that was read. A lease is independent of the node's connection: it has its own
//! ZooKeeper session with an ephemeral znode. A key attached to a lease exists as long as the lease's znode does, and
//! every change of the key checks that in the same transaction. Keys are not ephemeral themselves, because a recreated
//! znode restarts at version 0, so a delayed write could hit the wrong one.
//!
//! One recursive watch reports which znodes changed, and each of them is then read. Changes in quick succession may
//! therefore be coalesced, but the last change is always reported.

mod calls;
mod engine;
mod envelope;
mod keeper;
mod lease_session;
mod leases;
mod peer;
mod place;
mod remains;
mod route;
mod sets;
mod tunnel;
mod view;

use calls::Calls;
use engine::{Opened, ZooKeeperSession};
use leases::Leases;
use place::Place;
use route::Route;

use crate::node_end::{Backend, Ended, NodeEnd};
use crate::security::Security;
use crate::session::serve;

/// One cluster's keys in ZooKeeper.
#[derive(Debug)]
pub(crate) struct ZooKeeper {
    route: Route,
    /// Which member to try next.
    next: usize,
    place: Place,
    /// They outlive sessions: a lost connection ends no lease.
    leases: Leases,
}

impl ZooKeeper {
    pub(crate) fn new(members: &[String], cluster: &str, security: Security) -> Self {
        let place = Place::new(cluster);
        let route = Route::new(members, security);
        let leases = Leases::new(route.clone(), place.clone());
        Self { route, next: 0, place, leases }
    }
}

impl Backend for ZooKeeper {
    type Session = Opened;

    async fn connect(&mut self) -> Result<Opened, String> {
        let number = self.next;
        // Whatever ends the session, another member may do better.
        self.next += 1;
        Opened::open(Calls::connect(&self.route, number, self.place.clone()).await?).await
    }

    async fn serve(&mut self, opened: Opened, node: &mut NodeEnd) -> Ended {
        self.leases.resume();
        let ended = serve(ZooKeeperSession::new(opened, &mut self.leases), node).await;
        self.leases.pause();
        ended
    }
}
