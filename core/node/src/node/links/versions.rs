//! The protocol versions that a node accepts, and the peers that speak an older one.

use waltz_io::Context;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::report::Level;
use waltz_protocol::wire::{Message, Refusal, Version};

use super::{LinkEvent, Links, State};
use crate::planted::NodeBug;

impl Links {
    /// The version to which this node knows the cluster's upgrade to be finished.
    pub(in crate::node) fn finished(&self) -> Version {
        self.finished
    }

    /// The oldest version that this node accepts.
    pub(super) fn oldest(&self) -> Version {
        self.finished.max(Version::PREVIOUS)
    }

    /// Accepts no version before this one from now on, and closes the connections that use one.
    pub(in crate::node) fn require(
        &mut self,
        cx: &mut Context<'_>,
        oldest: Version,
        events: &mut Vec<LinkEvent>,
    ) {
        assert!((self.oldest()..=self.newest).contains(&oldest), "the version never decreases");
        self.finished = oldest;
        if self.planted.has(NodeBug::KeepOlderPeers) {
            return;
        }
        let refusal = Refusal::Version { oldest, newest: self.newest };
        for (conn, peer) in self.peers_before(oldest).collect::<Vec<_>>() {
            self.complain(cx, Level::Warning, format!("disconnected {peer}: {refusal}"));
            self.send(cx, conn, &Message::Refused(refusal));
            self.close(cx, conn, &refusal.to_string(), events);
        }
    }

    /// Describes a connected peer that does not speak this version, if there is one.
    pub(in crate::node) fn describe_peer_before(&self, version: Version) -> Option<String> {
        self.peers_before(version).next().map(|(_, peer)| peer)
    }

    fn peers_before(&self, version: Version) -> impl Iterator<Item = (ConnectionId, String)> {
        let older = self.links.iter().filter(move |(_, link)| link.version < version);
        older.filter_map(|(&conn, link)| {
            let peer = match link.state {
                State::Ours(peer) => peer.to_string(),
                State::Node(node) => node.to_string(),
                State::Client(_) => format!("a client ({})", self.shown(conn)),
                State::Dialing(_) | State::Greeting(_) | State::Strange => return None,
            };
            Some((conn, peer))
        })
    }
}
