//! Exchanges wall-clock readings with connected nodes, for the time estimate in `node/clock.rs`.

use std::time::Duration;

use waltz_io::Context;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::time::{Time, WallTime};
use waltz_protocol::wire::Message;

use super::{Links, State};

/// How often other nodes are told what this one's clock shows.
const EVERY: Duration = Duration::from_secs(60);

impl Links {
    /// What time it is in the world, as far as this node can know.
    pub(in crate::node) fn time(&self, now: Time) -> Option<WallTime> {
        self.clocks.now(now)
    }

    /// This node's own clock was looked at.
    pub(in crate::node) fn on_clock(&mut self, cx: &mut Context<'_>, shown: WallTime) {
        self.clocks.set(cx.now, shown);
        self.tell_clocks(cx);
    }

    /// Tells the nodes that ask this one what its clock shows, if that is due.
    pub(super) fn tell_clocks(&mut self, cx: &mut Context<'_>) {
        let is_due = |told| cx.now.since(told) >= EVERY;
        if self.clocks.own(cx.now).is_some() && self.told_clock_at.is_none_or(is_due) {
            self.told_clock_at = Some(cx.now);
            let nodes = self.links.iter().filter(|(_, link)| matches!(link.state, State::Node(_)));
            for conn in nodes.map(|(conn, _)| *conn).collect::<Vec<_>>() {
                self.tell_clock(cx, conn);
            }
        }
    }

    /// Tells a node what this one's clock shows.
    pub(super) fn tell_clock(&mut self, cx: &mut Context<'_>, conn: ConnectionId) {
        if let Some(time) = self.clocks.own(cx.now) {
            self.send(cx, conn, &Message::Clock { time });
        }
    }
}
