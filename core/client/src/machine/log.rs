//! Handles a node's reply about the client's named log: its id, or that it is unknown, deleted or renamed.

use std::time::Duration;

use waltz_protocol::cluster::LogRefusal;
use waltz_protocol::id::LogId;
use waltz_protocol::net::ConnectionId;

use super::{ClientMachine, Describe, Early};
use crate::call::{Failure, Unanswered};

/// A log that was made just now is known to every node after this long.
const NEW_LOG: Duration = Duration::from_secs(1);

impl ClientMachine {
    /// The number of the named log that it uses, once a node has told it.
    pub fn log_number(&self) -> Option<LogId> {
        self.base.log
    }

    /// Whether its log is gone, or a node has turned it away since it knew the cluster. It stays so: a new
    /// client is told how that is now.
    pub fn is_spent(&self) -> bool {
        self.spent
    }

    /// A node says which log this client uses, or why it uses none.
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
                // A node that lags behind may not have heard of a new one: another is asked.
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

    /// Nothing can be done with its partitions any more.
    fn lose_log(&mut self, failure: &Failure) {
        self.spent = true;
        for partition in self.partitions.values_mut() {
            partition.end_for_good(&mut self.base, failure);
        }
    }
}
