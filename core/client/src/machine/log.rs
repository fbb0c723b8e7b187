//! Handles a node's reply about the client's named log: its id, or that it is unknown, deleted or renamed.

use std::time::Duration;

use waltz_protocol::cluster::LogRefusal;
use waltz_protocol::id::LogId;
use waltz_protocol::net::ConnectionId;

use super::{ClientMachine, Describe, Early};
use crate::call::{Failure, Unanswered};

/// The time that is allowed for every node to learn of a newly created log.
const NEW_LOG: Duration = Duration::from_secs(1);

impl ClientMachine {
    /// The id of the client's named log, once a node has reported it.
    pub fn log_number(&self) -> Option<LogId> {
        self.base.log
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

    /// Fails all partitions permanently, because their log is gone.
    fn lose_log(&mut self, failure: &Failure) {
        self.spent = true;
        for partition in self.partitions.values_mut() {
            partition.end_for_good(&mut self.base, failure);
        }
    }
}
