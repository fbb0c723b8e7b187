//! Binds client connections to a log by its name, which another log may have had before.
//!
//! A name is reused only after every lease that predates its release has ended, so a node with a lease never resolves
//! it to the earlier log. A node without a lease may. It still serves clients, because the coordinator may be down, but
//! it delays the confirmation of the name and admin requests, and serves reads only after a quorum round. If it is the
//! node that is cut off, it has been deposed, and its clients move on to a node that knows of the change.

use waltz_io::Context;
use waltz_protocol::cluster::{ALL_LOGS_OF_COPY, LogRefusal, Scope};
use waltz_protocol::id::LogId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{Message, NameCheck, OperatorRefusal, OperatorRequest, ServerReply};

use super::Body;
use crate::planted::NodeBug;

impl Body {
    /// A client uses another log from now on.
    pub(super) fn use_log(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        name: &str,
        id: Option<LogId>,
        check: NameCheck,
    ) {
        let insisted = (check != NameCheck::Lookup).then_some(name);
        let directory = self.agent.directory();
        let scope = directory.scope(name, id).and_then(|scope| {
            // Either this node or another one has not heard of the new name yet.
            let is_it = insisted.is_none_or(|name| directory.log_name(scope) == Some(name));
            is_it.then_some(scope).ok_or(LogRefusal::Unknown)
        });
        if scope == Err(LogRefusal::Unknown) && !self.agent.is_current(cx.now) {
            let reason =
                "this node's list of logs may be out of date; another node may know the log";
            return self.with_links(|links, events| links.close(cx, conn, reason, events));
        }
        self.operators.set_restore(conn, name == ALL_LOGS_OF_COPY);
        self.links.insist(conn, insisted.filter(|_| scope.is_ok()));
        self.links.set_scope(conn, scope.unwrap_or(Scope::Nothing));
        self.unconfirmed_names.remove(&conn);
        if check == NameCheck::Confirm && scope.is_ok() {
            self.unconfirmed_names.insert(conn);
            return self.confirm_names(cx);
        }
        let result = scope.map(|scope| match scope {
            Scope::Log(log) => log,
            Scope::All | Scope::Nothing => LogId::DEFAULT,
        });
        self.links.send(cx, conn, &Message::Server(ServerReply::Log { result }));
    }

    /// Answers pending requests with [`NameCheck::Confirm`] if this node has a lease. A later rename does not unbind a connection
    /// whose name was confirmed.
    pub(super) fn confirm_names(&mut self, cx: &mut Context<'_>) {
        let may_confirm = self.agent.is_current(cx.now)
            || self.config.planted.has(NodeBug::ConfirmNameWithoutLease);
        while may_confirm && let Some(conn) = self.unconfirmed_names.pop_first() {
            let Scope::Log(log) = self.links.scope(conn) else { continue };
            let name = self.agent.directory().log_name(Scope::Log(log));
            // Otherwise `tell_clients` reports the rename or the deletion.
            if name == self.links.insisted(conn).map(String::as_str) {
                self.links.insist(conn, None);
                self.links.send(cx, conn, &Message::Server(ServerReply::Log { result: Ok(log) }));
            }
        }
    }

    /// Whether reads of a log wait for a quorum round, because another log may have its name by now.
    pub(super) fn confirms_reads(&self, now: Time, log: LogId) -> bool {
        log != LogId::DEFAULT
            && !self.agent.is_current(now)
            && !self.config.planted.has(NodeBug::ReadWithoutLease)
    }

    /// The name and log of a connection, if this admin request is about that log and another log may have the name.
    pub(super) fn name_in_doubt(
        &self,
        now: Time,
        conn: ConnectionId,
        request: &OperatorRequest,
    ) -> Option<(String, LogId)> {
        let is_about_log = request.partition().is_some()
            || matches!(
                request,
                OperatorRequest::Prefer { .. } | OperatorRequest::ChangeTerms { .. }
            );
        let is_trusted =
            self.agent.is_current(now) || self.config.planted.has(NodeBug::EditUnconfirmedLog);
        if is_trusted || !is_about_log {
            return None;
        }
        let name = self.links.insisted(conn)?;
        Some((name.clone(), self.links.scope(conn).log()?))
    }

    /// Refuses an admin request for `log` if it no longer has this name.
    pub(super) fn check_name(&self, name: &str, log: LogId) -> Result<(), OperatorRefusal> {
        if self.agent.directory().log_name(Scope::Log(log)) == Some(name) {
            return Ok(());
        }
        let reason =
            format!("log {name} was renamed or deleted; check with `waltz admin log list`");
        Err(OperatorRefusal::Refused { reason })
    }

    /// Unbinds the clients that want a log only under its former name, before another log can get that name.
    pub(super) fn leave_renamed(&mut self, cx: &mut Context<'_>) {
        let is_left = |conn: &ConnectionId| {
            let directory = self.agent.directory();
            let scope = self.links.scope(*conn);
            let is_there = matches!(scope, Scope::Log(log) if !directory.logs().is_deleted(log));
            let name = directory.log_name(scope);
            is_there
                && self.links.insisted(*conn).is_some_and(|wanted| Some(wanted.as_str()) != name)
        };
        let left: Vec<_> = self.links.clients().filter(is_left).collect();
        for conn in left {
            self.refuse_log(cx, conn, LogRefusal::Renamed);
        }
    }

    /// Unbinds a connection from its log, and tells the client why.
    pub(super) fn refuse_log(&mut self, cx: &mut Context<'_>, conn: ConnectionId, why: LogRefusal) {
        self.links.set_scope(conn, Scope::Nothing);
        self.links.send(cx, conn, &Message::Server(ServerReply::Log { result: Err(why) }));
    }
}
