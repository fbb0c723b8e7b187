//! Authenticates connections: stores the certificate and token that each peer has presented, and derives its rights.

use core::net::IpAddr;
use std::fmt;

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::access::{AccessConfig, AccessRefusal, Identity, Rights, Role, TokenHash};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::report::Level;
use waltz_protocol::wire::{Message, Refusal, Who};

use super::{LinkEvent, Links, State};

/// What the other end of a connection has shown of itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(in crate::node) struct Shown {
    pub(super) identity: Option<Identity>,
    token: Option<TokenHash>,
    from: Option<IpAddr>,
}

impl Shown {
    pub(in crate::node) fn of(identity: Option<Identity>, from: Option<IpAddr>) -> Self {
        Self { identity, token: None, from }
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.identity, &self.token) {
            (Some(identity), _) => write!(f, "{identity}")?,
            // Its beginning tells tokens apart, as the file of tokens has their hashes.
            (None, Some(token)) => write!(f, "the bearer of token {:.8}", token.to_string())?,
            (None, None) => f.write_str("an anonymous peer")?,
        }
        self.from.map_or(Ok(()), |address| write!(f, " at {address}"))
    }
}

impl Links {
    /// Goes by other rules from now on, also with those who are connected. No connection ends by this.
    pub(in crate::node) fn set_access(&mut self, access: AccessConfig) {
        let nothing = Shown::default();
        for (conn, link) in &mut self.links {
            let Shown { identity, token, .. } = self.shown.get(conn).unwrap_or(&nothing);
            let of_token = token.as_ref().map(|token| access.of_token_hash(token));
            link.rights = access.of_peer(identity.as_ref()).and(of_token.unwrap_or_default());
        }
        self.access = access;
    }

    /// What the other end may ask.
    pub(in crate::node) fn rights(&self, conn: ConnectionId) -> Rights {
        self.links.get(&conn).map_or_else(Rights::default, |link| link.rights)
    }

    /// The connections of clients.
    pub(in crate::node) fn clients(&self) -> impl Iterator<Item = ConnectionId> {
        let links = self.links.iter();
        links.filter_map(|(conn, link)| matches!(link.state, State::Client(_)).then_some(*conn))
    }

    /// Whether the other end has presented a token.
    pub(in crate::node) fn has_token(&self, conn: ConnectionId) -> bool {
        self.shown.get(&conn).is_some_and(|shown| shown.token.is_some())
    }

    /// What the other end has shown of itself, for people.
    pub(in crate::node) fn shown(&self, conn: ConnectionId) -> Shown {
        self.shown.get(&conn).cloned().unwrap_or_default()
    }

    /// Whether a client has a role in one log, perhaps in no other.
    pub(in crate::node) fn may_in(&self, conn: ConnectionId, log: &str, role: Role) -> bool {
        let nothing = Shown::default();
        let Shown { identity, token, .. } = self.shown.get(&conn).unwrap_or(&nothing);
        self.access.may_in(log, role, identity.as_ref(), token.as_ref())
    }

    /// Whether whoever says this hello may, as far as can be told yet: a token may follow.
    pub(super) fn may_greet(&self, conn: ConnectionId, who: Who) -> Result<(), AccessRefusal> {
        let rights = self.rights(conn);
        let token_may_follow = self.access.has_tokens();
        match who {
            Who::Node(_) if rights.may(Role::Node) => Ok(()),
            Who::Node(_) => Err(AccessRefusal::NotANode),
            Who::Client(_) if rights.is_client() || token_may_follow => Ok(()),
            Who::Client(_) => Err(AccessRefusal::Unknown),
        }
    }

    /// A client presents a token: what that may do, it may do, too.
    pub(super) fn authenticate(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        token: TokenHash,
        events: &mut Vec<LinkEvent>,
    ) {
        let rights = self.access.of_token_hash(&token);
        if !rights.is_client() {
            return self.turn_away(cx, conn, AccessRefusal::Token, events);
        }
        if let Some(link) = self.links.get_mut(&conn) {
            link.rights = link.rights.and(rights);
            self.shown.entry(conn).or_default().token = Some(token);
        }
    }

    /// Tells whoever is at the other end that it has no business here, and closes.
    pub(in crate::node) fn turn_away(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        refusal: AccessRefusal,
        events: &mut Vec<LinkEvent>,
    ) {
        let text = format!("audit: turned {} away: {refusal}", self.shown(conn));
        cx.report(Level::Warning, None, text);
        self.send(cx, conn, &Message::Refused(Refusal::Access(refusal)));
        self.close(cx, conn, &refusal.to_string(), events);
    }
}
