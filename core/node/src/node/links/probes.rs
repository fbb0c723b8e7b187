//! Detects a path MTU black hole: a route that delivers small packets and silently drops large ones. Handshakes and
//! pings pass there, but records do not.
//!
//! A probe is a `Hello` or a `Ping` that is padded to more than one full-size packet. A node greets each other node with
//! a probe, so a connection comes up only if it can carry records. It probes again at intervals. TCP delivers nothing
//! behind a lost probe, so the connection falls silent and is closed. The peer then counts as unreachable until a
//! probe gets through, as behind a firewall.
//!
//! Each node tests the direction in which it sends. All versions ignore the payload of these messages.

use std::time::Duration;

use bytes::Bytes;
use waltz_io::{Context, Effect};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::Message;

use super::{Links, Peer};
use crate::planted::NodeBug;

/// As long as the largest jumbo frame.
static PADDING: [u8; 9216] = [0; 9216];

impl Links {
    /// Sends a `Hello` or a `Ping` as a probe.
    pub(super) fn send_probe(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        message: &Message,
    ) {
        if self.planted.has(NodeBug::ProbeWithSmallPackets) {
            return self.send(cx, conn, message);
        }
        let Some(link) = self.links.get_mut(&conn) else { return };
        link.sent = cx.now;
        cx.effects.push(Effect::Send { conn, frame: message.with(Bytes::from_static(&PADDING)) });
    }

    /// The time between two probes of one peer. It grows with the cluster, so that a node's probe traffic does not.
    pub(super) fn probe_interval(&self) -> Duration {
        let peers = self.wanted.keys().filter(|peer| matches!(peer, Peer::Node(_))).count();
        self.config.ping_after.saturating_mul(peers as u32)
    }
}
