//! Holds each verdict until the session is confirmed, like a read with Raft's ReadIndex. A verdict is a reply that a
//! client takes as final, and that depends on where the log ends or starts, or on which log it is. A deposed server
//! would get these wrong.
//!
//! A verdict is decided when its request arrives. It is sent once a quorum has answered a message that was sent later,
//! which proves that no other session had committed anything by then.

use serde::{Deserialize, Serialize};
use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::{
    AppendRefusal, FetchRefusal, MountRefusal, OperatorRefusal, ServerReply,
};

use super::{Mounts, MountsOutputs};
use crate::planted::LeaderBug;

/// The verdicts that wait for a quorum, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Verdicts(Vec<Verdict>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Verdict {
    conn: ConnectionId,
    reply: ServerReply,
    /// The quorum round that confirms the verdict.
    round: u64,
    /// For a refused append, the next id that the session would assign. Its commit also confirms the verdict, which
    /// then has to precede the feed: a client considers an append lost once the feed has passed it.
    next: Option<TransactionId>,
}

impl Verdicts {
    /// Sends the verdicts that a quorum round has confirmed.
    pub(super) fn confirmed(&mut self, round: u64, out: &mut MountsOutputs) {
        self.send(|verdict| verdict.round <= round, out);
    }

    /// Sends the verdicts that a commit has confirmed.
    pub(super) fn committed(&mut self, committed: Mark, out: &mut MountsOutputs) {
        self.send(|verdict| verdict.next.is_some_and(|next| committed.includes(next)), out);
    }

    fn send(&mut self, is_confirmed: impl Fn(&Verdict) -> bool, out: &mut MountsOutputs) {
        for Verdict { conn, reply, .. } in self.0.extract_if(.., |verdict| is_confirmed(verdict)) {
            out.send(OutboundMessage::reply(conn, reply));
        }
    }

    /// Forgets the verdicts of a closed connection.
    pub(super) fn closed(&mut self, conn: ConnectionId) {
        self.0.retain(|verdict| verdict.conn != conn);
    }

    /// Tells the clients to ask again, because the session has ended. The outcome of an append is left to the client's
    /// next mount.
    pub(super) fn end(&mut self, out: &mut MountsOutputs) {
        for Verdict { conn, reply, .. } in self.0.drain(..).filter(|one| one.next.is_none()) {
            out.send(OutboundMessage::reply(conn, retryable(reply)));
        }
    }
}

impl Mounts {
    /// Sends a verdict once the session is confirmed. `next` is the next id to be assigned if the verdict refuses an
    /// append, and `None` otherwise.
    pub fn send_verdict(
        &mut self,
        conn: ConnectionId,
        reply: ServerReply,
        next: Option<TransactionId>,
        out: &mut MountsOutputs,
    ) {
        if self.planted.has(LeaderBug::RefuseUnconfirmed) {
            out.send(OutboundMessage::reply(conn, reply));
        } else if self.verdicts.0.len() >= self.config.calls {
            out.send(OutboundMessage::reply(conn, retryable(reply)));
        } else {
            let round = self.want_round(out);
            self.verdicts.0.push(Verdict { conn, reply, round, next });
        }
    }
}

/// Replaces a verdict with a reply that states nothing about the log, and after which the client may try again.
fn retryable(mut verdict: ServerReply) -> ServerReply {
    match &mut verdict {
        ServerReply::Unmounted { reason, .. } => *reason = MountRefusal::SessionEnded,
        ServerReply::AppendRefused { reason, .. } => *reason = AppendRefusal::Busy,
        ServerReply::FetchRefused { reason, .. } => *reason = FetchRefusal::NotOwner,
        ServerReply::Operated { result, .. } => *result = Err(OperatorRefusal::NotOwner),
        other => unreachable!("{other:?} is not a verdict"),
    }
    verdict
}
