//! Decides whose after-commit hooks may run, so that none runs twice.
//!
//! A database can't show whether it has lost a transaction whose hooks have run. So hooks run only for a transaction that
//! was committed after the feed had started, and after the database's current server was first seen.

use std::collections::BTreeMap;

use waltz_core_client::Backlog;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};

/// What an instance knows about the hooks of all partitions.
#[derive(Debug, Default)]
pub(crate) struct Hooks {
    partitions: BTreeMap<PartitionId, Doubt>,
    /// The server that the latest check of the database's identity has found.
    server: Option<u64>,
    /// The transactions whose hooks were skipped, until the client has counted them.
    pub(crate) skipped: u64,
}

#[derive(Debug)]
struct Doubt {
    backlog: Backlog,
    server: Option<u64>,
    /// Another instance may have applied the transactions up to here on an earlier server.
    before_server: Mark,
}

impl Doubt {
    fn note_server(&mut self, server: u64) {
        if self.server.replace(server).is_some_and(|earlier| earlier != server) {
            self.before_server = self.backlog.received;
        }
    }
}

impl Hooks {
    pub(crate) fn set_backlog(&mut self, partition: PartitionId, backlog: Backlog) {
        let new = Doubt { backlog, server: self.server, before_server: Mark::NONE };
        let doubt = self.partitions.entry(partition).or_insert(new);
        doubt.backlog = backlog;
        // A feed that has restarted may follow a fork, which uses the same ids again.
        doubt.before_server = doubt.before_server.min(backlog.received);
    }

    /// Notes the server on which a partition is being applied.
    pub(crate) fn note_server(&mut self, partition: PartitionId, server: u64) {
        self.partitions.get_mut(&partition).into_iter().for_each(|doubt| doubt.note_server(server));
    }

    pub(crate) fn note_server_of_all(&mut self, server: u64) {
        self.server = Some(server);
        self.partitions.values_mut().for_each(|doubt| doubt.note_server(server));
    }

    /// Whether the transaction was committed before the partition's feed started.
    pub(crate) fn is_backlog(&self, partition: PartitionId, id: TransactionId) -> bool {
        let is_included = |doubt: &Doubt| doubt.backlog.end.is_none_or(|end| end.includes(id));
        self.partitions.get(&partition).is_some_and(is_included)
    }

    /// Whether the transaction was committed before the database's server changed.
    pub(crate) fn precedes_server(&self, partition: PartitionId, id: TransactionId) -> bool {
        self.partitions.get(&partition).is_some_and(|doubt| doubt.before_server.includes(id))
    }
}
