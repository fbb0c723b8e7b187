//! Tracks which log each client connection uses, and whether the client requires that log to keep its name.

use waltz_protocol::cluster::Scope;
use waltz_protocol::net::ConnectionId;

use super::Links;

impl Links {
    /// The partitions that a client sees.
    pub(in crate::node) fn scope(&self, conn: ConnectionId) -> Scope {
        self.links.get(&conn).map_or(Scope::Nothing, |link| link.scope)
    }

    /// A client sees these partitions from now on.
    pub(in crate::node) fn set_scope(&mut self, conn: ConnectionId, scope: Scope) {
        if let Some(link) = self.links.get_mut(&conn) {
            link.scope = scope;
        }
    }

    /// A client wants its log only while it has this name, or whatever it is called.
    pub(in crate::node) fn insist(&mut self, conn: ConnectionId, name: Option<&str>) {
        match name.filter(|_| self.links.contains_key(&conn)) {
            Some(name) => self.insisted.insert(conn, name.to_owned()),
            None => self.insisted.remove(&conn),
        };
    }

    /// The name that a client requires its log to keep.
    pub(in crate::node) fn insisted(&self, conn: ConnectionId) -> Option<&String> {
        self.insisted.get(&conn)
    }
}
