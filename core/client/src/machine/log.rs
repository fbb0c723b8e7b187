//! Handles a node's reply about the client's named log: its id, or that it is unknown, deleted or renamed.
//!
//! The first node that answers resolves the name, and the client keeps that id. A node that is cut off from the
//! coordinator may answer with a log that had the name earlier. So the client asks every node that it connects to for
//! a confirmation, until a node with a lease gives it. No node has one while the coordinator is down, so the client
//! uses the log meanwhile, but only while it has the name.

use std::time::Duration;

use waltz_protocol::cluster::LogRefusal;
use waltz_protocol::id::LogId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::{ClientRequest, NameCheck};

use super::{ClientMachine, Describe, Early};
use crate::call::{Failure, Unanswered};

/// The time that is allowed for every node to learn of a newly created log.
const NEW_LOG: Duration = Duration::from_secs(1);

/// The log that a client has resolved its name to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResolvedLog {
    id: LogId,
    is_confirmed: bool,
}

impl ClientMachine {
    /// The id of the client's named log, once a node has reported it.
    pub fn log_number(&self) -> Option<LogId> {
        self.base.log
    }

    /// The log that this client keeps using whatever its name becomes, once a node has reported it.
    pub fn resolved_log(&self) -> Option<ResolvedLog> {
        let id = self.base.log.filter(|_| !self.base.config.log_while_named)?;
        Some(ResolvedLog { id, is_confirmed: self.base.is_log_confirmed })
    }

    /// Makes a new client use the [`Self::resolved_log`] of another client, instead of resolving the name again.
    #[must_use]
    pub fn with_resolved_log(mut self, log: Option<ResolvedLog>) -> Self {
        self.base.log = log.map(|log| log.id);
        self.base.is_log_confirmed = log.is_some_and(|log| log.is_confirmed);
        self
    }

    /// Whether the client's log was deleted or renamed, or a node has denied access after the cluster was known. The
    /// flag is never cleared: create a new client to learn the current state.
    pub fn is_spent(&self) -> bool {
        self.spent
    }

    /// Handles a node's reply to `UseLog`: the id of the client's log, or why the log can't be used.
    pub(super) fn on_log(&mut self, conn: ConnectionId, result: Result<LogId, LogRefusal>) {
        let name = self.base.config.log.clone().unwrap_or_default();
        match result {
            // Two nodes were asked at the same time.
            Ok(log) if self.base.log.is_some_and(|known| known != log) => {
                let why = format!("this node knows another log as {name}");
                self.links.fail(&mut self.base, conn, why);
                return self.lost(conn);
            }
            Ok(log) => {
                self.base.log = Some(log);
                self.missed_since = None;
                let was_resolving = self.links.finish_resolving(conn);
                if !self.base.awaits_log_confirmation() {
                    return;
                }
                if was_resolving {
                    let check = NameCheck::Confirm;
                    return self
                        .base
                        .ask(conn, ClientRequest::UseLog { name, id: Some(log), check });
                }
                self.base.is_log_confirmed = true;
                return;
            }
            // Another node confirmed the id before the rename. A new connection asks for the log by its id alone.
            Err(LogRefusal::Renamed) if self.base.is_log_confirmed => {
                self.links.fail(&mut self.base, conn, format!("log {name} was renamed"));
                return self.lost(conn);
            }
            Err(LogRefusal::Deleted) => self.lose_log(&Failure::LogDeleted { log: name.clone() }),
            Err(LogRefusal::Renamed) => self.lose_log(&Failure::LogRenamed { log: name.clone() }),
            Err(LogRefusal::Unknown) => {
                let since = *self.missed_since.get_or_insert(self.base.now);
                let is_final = self.base.now.since(since) >= NEW_LOG;
                let needs_name = self.base.awaits_log_confirmation()
                    || self.base.config.log_while_named && self.base.log.is_some();
                if is_final && needs_name {
                    self.lose_log(&Failure::LogRenamed { log: name.clone() });
                } else {
                    // A lagging node may not know of a new log yet, so the client tries another node.
                    let why = Unanswered::NoLog(name.clone()).to_string();
                    self.links.fail(&mut self.base, conn, why);
                    self.lost(conn);
                }
                if !is_final {
                    return;
                }
            }
        }
        for Describe { call, .. } in std::mem::take(&mut self.describes) {
            self.base.answer(call, Err(Unanswered::NoLog(name.clone())));
        }
        for Early { call, .. } in std::mem::take(&mut self.early) {
            self.base.answer(call, Err(Unanswered::NoLog(name.clone())));
        }
    }

    /// Fails all partitions permanently, because their log is gone.
    fn lose_log(&mut self, failure: &Failure) {
        self.spent = true;
        self.links.set_problem(failure.to_string());
        for partition in self.partitions.values_mut() {
            partition.end_for_good(&mut self.base, failure);
        }
    }
}
