//! Handles a node's reply about the client's named log: its id, or that it is unknown, deleted or renamed.
//!
//! The first node that answers resolves the name, and the client keeps that id. A node that is cut off from the
//! coordinator may answer with a log that had the name earlier. A partition's server is replaced when it is cut off,
//! so the id is confirmed once a server has served the log. Until then the client asks every further node to resolve
//! the name too, and fails if a server names another log.

use std::time::Duration;

use waltz_protocol::cluster::LogRefusal;
use waltz_protocol::id::LogId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::ServerReply;

use super::{ClientMachine, Describe, Early};
use crate::call::{Failure, Unanswered};
use crate::partition::Violation;

/// The time that is allowed for every node to learn of a newly created log.
const NEW_LOG: Duration = Duration::from_secs(1);

impl ClientMachine {
    /// The id of the client's named log, once a node has reported it.
    pub fn log_number(&self) -> Option<LogId> {
        self.base.log
    }

    /// The id of the log that this client keeps using whatever its name becomes, once a server has confirmed it.
    pub fn confirmed_log(&self) -> Option<LogId> {
        self.base.log.filter(|_| self.base.is_log_confirmed && !self.base.config.log_while_named)
    }

    /// Makes a new client use the [`Self::confirmed_log`] of another client, instead of resolving the name again.
    #[must_use]
    pub fn with_confirmed_log(mut self, log: Option<LogId>) -> Self {
        (self.base.log, self.base.is_log_confirmed) = (log, log.is_some());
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
                return;
            }
            Err(LogRefusal::Deleted) => self.lose_log(&Failure::LogDeleted { log: name.clone() }),
            Err(LogRefusal::Renamed) => self.lose_log(&Failure::LogRenamed { log: name.clone() }),
            Err(LogRefusal::Unknown) => {
                // A lagging node may not know of a new log yet, so the client tries another node.
                let why = Unanswered::NoLog(name.clone()).to_string();
                self.links.fail(&mut self.base, conn, why);
                self.lost(conn);
                let since = *self.missed_since.get_or_insert(self.base.now);
                if self.base.now.since(since) < NEW_LOG {
                    return;
                }
                if self.base.config.log_while_named && self.base.log.is_some() {
                    self.lose_log(&Failure::LogRenamed { log: name.clone() });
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

    /// Confirms the id of the log if this reply serves it. Fails if the reply's server knows another log by the name.
    pub(super) fn confirm_log(
        &mut self,
        conn: ConnectionId,
        reply: &ServerReply,
    ) -> Result<(), Violation> {
        let confirms = match reply {
            _ if self.base.is_log_confirmed => return Ok(()),
            // A replaced server accepts mounts too, but they never become ready.
            ServerReply::Mounted { .. } | ServerReply::MountedLog { .. } => false,
            ServerReply::Ready { .. } | ServerReply::Fetched { .. } | ServerReply::Found { .. } => {
                true
            }
            _ => return Ok(()),
        };
        if self.links.disputes_name(conn) {
            let failure =
                Failure::LogRenamed { log: self.base.config.log.clone().unwrap_or_default() };
            self.lose_log(&failure);
            return Err(Violation(failure.to_string()));
        }
        self.base.is_log_confirmed = confirms;
        Ok(())
    }

    /// Fails all partitions permanently, because their log is gone.
    fn lose_log(&mut self, failure: &Failure) {
        self.spent = true;
        for partition in self.partitions.values_mut() {
            partition.end_for_good(&mut self.base, failure);
        }
    }
}
