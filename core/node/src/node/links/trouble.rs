//! Logs why a peer is unreachable, and suppresses repeats of the same message.

use std::fmt;
use std::time::Duration;

use waltz_io::Context;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::report::Level;
use waltz_protocol::text::repeats::Repeated;

use super::{Links, Peer, State};

/// A node that was there may only have been started again: for so long its absence is left to those who tell
/// of lost nodes.
const ABSENCE: Duration = Duration::from_secs(5);

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Coordinator => f.write_str("the coordinator"),
            Self::Node(node) => node.fmt(f),
            Self::Seed(_) => f.write_str("the configured seed node"),
            Self::DuplicateId => f.write_str("the process that has registered with this node's id"),
        }
    }
}

impl Links {
    /// A connection has ended. If it was to be this node's to a peer, and was never welcomed, that is why the
    /// peer is not reached.
    pub(super) fn tell_failure(&mut self, cx: &mut Context<'_>, conn: ConnectionId, reason: &str) {
        let (peer, has_opened) = match self.links.get(&conn).map(|link| link.state) {
            Some(State::Dialing(peer)) => (peer, false),
            Some(State::Greeting(peer)) => (peer, true),
            _ => return,
        };
        let Some(wanted) = self.wanted.get(&peer) else { return };
        let was_there = wanted.has_answered && cx.now.since(wanted.since) < ABSENCE;
        // That the other process is gone is what this one hopes for, and nobody waits for a seed.
        if was_there || matches!(peer, Peer::DuplicateId | Peer::Seed(_)) {
            return;
        }
        let address = &wanted.address;
        let text = match has_opened {
            true => format!("{peer} is unreachable: the handshake with {address} failed: {reason}"),
            false => format!("{peer} is unreachable: {reason}"),
        };
        self.complain(cx, Level::Warning, text);
    }

    /// Says something that may be so again with every dial.
    pub(in crate::node) fn complain(&mut self, cx: &mut Context<'_>, level: Level, text: String) {
        for Repeated { what, times, within } in self.troubles.due(cx.now) {
            let minutes = within.as_secs() / 60;
            let text = format!("{what} (repeated {times} times in {minutes} min)");
            cx.report(Level::Warning, None, text);
        }
        if self.troubles.happened(cx.now, text.clone()) {
            cx.report(level, None, text);
        }
    }
}
