//! Authorizes client requests and writes the audit log. Admin requests and denied requests produce a log line that
//! starts with `audit:` and contains the client's identity and address.

use bytes::Bytes;
use waltz_io::Context;
use waltz_leader::partition::refuse::refuse_appends;
use waltz_protocol::access::{AccessConfig, AccessRefusal, Role};
use waltz_protocol::cluster::{CopyStep, Scope};
use waltz_protocol::id::ClientId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::report::Level;
use waltz_protocol::wire::{AppendRefusal, ClientRequest, Message, OperatorRequest, ServerReply};

use super::Body;

impl Body {
    /// The request, if whoever asks may ask it. Otherwise it is answered here: what a client lacks
    /// one role for is refused alone, and one without any role is turned away.
    pub(super) fn admit(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        client: ClientId,
        mut request: ClientRequest,
        payload: &Bytes,
    ) -> Option<ClientRequest> {
        let rights = self.links.rights(conn);
        let mut needed = Role::needed_for(&request)?;
        if let ClientRequest::Operate { request, .. } = &mut request {
            self.resolve_hold_alias(request);
            if self.changes_shared_hold(request, rights) {
                needed = Role::Admin;
            }
            if let OperatorRequest::ChangeGroup { change } = request
                && self.agent.directory().moves_group_hold(change)
            {
                needed = Role::Writer;
            }
        }
        if rights.may(needed) || self.may_in_its_log(conn, needed, &request) {
            if let (Role::Admin, ClientRequest::Operate { request, .. }) = (needed, &request)
                && !self.is_routine(conn, request)
            {
                let who = self.links.shown(conn);
                let described = request.told(&self.names);
                let text = format!("audit: {who} asks to {described}");
                cx.report(Level::Info, request.partition(), text);
            }
            return Some(request);
        }
        let refusal = match rights.is_client() {
            true => AccessRefusal::Role { needed },
            false => AccessRefusal::Unknown,
        };
        let mut replies = Vec::new();
        let asked = match &request {
            ClientRequest::Append { partition, .. } => {
                format!("append to partition {}", self.names.partition(*partition))
            }
            ClientRequest::Operate { request, .. } => request.told(&self.names),
            _ => "make this request".to_owned(),
        };
        match request {
            ClientRequest::Append { partition, mount, .. } if rights.is_client() => {
                let to = (partition, mount);
                let reason = AppendRefusal::Access(refusal);
                refuse_appends(client, to, payload, &reason, |reply| replies.push(reply));
            }
            ClientRequest::Operate { call, .. } | ClientRequest::Inspect { call }
                if rights.is_client() =>
            {
                replies.push(ServerReply::Denied { call, refusal });
            }
            _ => {}
        }
        let replies: Vec<_> = replies.into_iter().map(Message::Server).collect();
        if replies.is_empty() {
            self.with_links(|links, events| links.turn_away(cx, conn, refusal, events));
            return None;
        }
        let text =
            format!("audit: refused {} permission to {asked}: {refusal}", self.links.shown(conn));
        cx.report(Level::Warning, None, text);
        for reply in replies {
            self.links.send(cx, conn, &reply);
        }
        None
    }

    /// Whether an admin's request is too frequent for the audit log: the records of a restore, or the progress
    /// that an archiver reports.
    fn is_routine(&self, conn: ConnectionId, request: &OperatorRequest) -> bool {
        match request {
            OperatorRequest::Copy { step: CopyStep::Records { .. } } => true,
            OperatorRequest::SetConsumer { log: Some(_), back_from: None, .. } => {
                self.links.rights(conn).may(Role::Node) && self.links.scope(conn) == Scope::All
            }
            _ => false,
        }
    }

    /// Goes by other rules from now on. Clients that may not read their log any more are turned away: what
    /// they were fed, nobody else would stop. All others keep their connections, and what each of them asks is
    /// judged by the new rules.
    pub(super) fn set_access(&mut self, cx: &mut Context<'_>, rules: AccessConfig) {
        let readers: Vec<_> = self.links.clients().filter(|conn| self.may_read(*conn)).collect();
        self.links.set_access(rules);
        for conn in readers {
            if self.may_read(conn) {
                continue;
            }
            let refusal = match (self.links.rights(conn).is_client(), self.links.has_token(conn)) {
                (true, _) => AccessRefusal::Role { needed: Role::Reader },
                (false, true) => AccessRefusal::Token,
                (false, false) => AccessRefusal::Unknown,
            };
            self.with_links(|links, events| links.turn_away(cx, conn, refusal, events));
        }
    }

    fn may_read(&self, conn: ConnectionId) -> bool {
        let role = Role::Reader;
        self.links.rights(conn).may(role) || self.has_role_in_its_log(conn, role)
    }

    /// Whether a client that has a role in some logs has it in the one that it uses. Where there is no log
    /// there is nothing that it could see.
    fn may_in_its_log(&self, conn: ConnectionId, role: Role, request: &ClientRequest) -> bool {
        if let ClientRequest::Operate { request: OperatorRequest::ChangeGroup { change }, .. } =
            request
        {
            return self.has_role_in(conn, &change.topic, role);
        }
        let is_about_logs = matches!(request, ClientRequest::UseLog { .. });
        // An inspection tells of all logs.
        !matches!(request, ClientRequest::Inspect { .. })
            && (is_about_logs && self.links.rights(conn).may_in_some_log(role)
                || self.has_role_in_its_log(conn, role))
    }

    /// Whether a client has a role in the log of this name, whichever log it uses.
    pub(super) fn has_role_in(&self, conn: ConnectionId, log: &str, role: Role) -> bool {
        self.links.rights(conn).may(role) || self.links.may_in(conn, log, role)
    }

    fn has_role_in_its_log(&self, conn: ConnectionId, role: Role) -> bool {
        let log = self.agent.directory().log_name(self.links.scope(conn));
        self.links.rights(conn).may_in_some_log(role)
            && log.is_none_or(|log| self.links.may_in(conn, log, role))
    }
}
