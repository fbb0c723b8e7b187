//! Probes another process that has registered with this node's id, and stops this process if it is the duplicate.

use bytes::Bytes;
use waltz_io::{Context, Effect};
use waltz_protocol::net::{Address, ConnectionId};
use waltz_protocol::report::Level;

use super::Body;
use super::links::Peer;

impl Body {
    /// Asks the process that has registered with this node's number whether it is there.
    pub(super) fn look_for_duplicate(&mut self, cx: &mut Context<'_>) {
        if let Some(address) = self.agent.namesake().cloned() {
            self.want(cx, Peer::DuplicateId, &address);
        }
    }

    /// Asks the process that answers with this node's id for its address.
    pub(super) fn on_duplicate_reached(&mut self, cx: &mut Context<'_>) {
        self.links.send_to(cx, Peer::DuplicateId, &self.introduction(), Bytes::new());
    }

    /// Somebody dials who goes by this node's number: it is told where this one listens.
    pub(super) fn answer_duplicate(&mut self, cx: &mut Context<'_>, conn: ConnectionId) {
        let introduction = self.introduction();
        self.links.send(cx, conn, &introduction);
    }

    /// Whoever answers with this node's number says where it listens.
    pub(super) fn on_duplicate(&mut self, cx: &mut Context<'_>, peer: Peer, address: &Address) {
        let node = self.config.node;
        let own = &self.config.address;
        if address == own {
            // This very process, by another address. It may have been known by that before.
            if peer == Peer::DuplicateId {
                self.on_duplicate_gone();
            }
            return;
        }
        let text = format!(
            "{node} is already running at {address}, and this process, at {own}, has the same \
             id: give each node its own id (--node)"
        );
        if self.agent.was_registered() {
            // It takes the number back when the other one is gone.
            return cx.report(Level::Error, None, text);
        }
        self.stopped = true;
        cx.effects.push(Effect::Stop { reason: text });
    }

    /// Nobody answers with this node's number where somebody did.
    pub(super) fn on_duplicate_gone(&mut self) {
        self.agent.on_namesake_gone();
        self.is_directory_stale = true;
    }
}
