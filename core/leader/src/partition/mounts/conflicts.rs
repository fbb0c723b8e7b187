//! Delays each conflict response until the conflicting record is committed. Otherwise a client could wait for a record
//! that a failover truncates.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{ClientId, Mark, MountId, PartitionId, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::{AppendRefusal, ServerReply};

use super::{MountName, Mounts, MountsOutputs};
use crate::locks::LockConflict;

/// The delayed conflict responses, by the id of the conflicting record.
///
/// The conflicts of an ended mount stay until their record commits, and are then dropped. The client's next mount adds
/// none before it is ready, which requires a quorum round and the commit of the client's own earlier appends.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Conflicts {
    held: BTreeMap<TransactionId, Vec<Held>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Held {
    name: MountName,
    sequence: u64,
    lock: LockId,
    exact: bool,
}

impl Conflicts {
    /// How many conflicts of a mount are held.
    pub(super) fn held_for(&self, conn: ConnectionId, mount: MountId) -> usize {
        let held = self.held.values().flatten();
        held.filter(|held| (held.name.conn, held.name.mount) == (conn, mount)).count()
    }

    fn pop_committed(&mut self, committed: Mark) -> Option<(TransactionId, Vec<Held>)> {
        let first = self.held.first_entry().filter(|entry| committed.includes(*entry.key()))?;
        Some(first.remove_entry())
    }
}

impl Mounts {
    /// Handles a conflicting append. The client is notified once the conflicting record is committed.
    pub fn conflict(
        &mut self,
        name: MountName,
        sequence: u64,
        conflict: LockConflict,
        out: &mut MountsOutputs,
    ) {
        let LockConflict { id, lock, exact } = conflict;
        let partition = self.partition;
        let most = self.config.held_conflicts;
        let held = Held { name, sequence, lock, exact };
        let is_committed = self.committed.includes(id);
        match self.mount_named(name) {
            None => out.send(refused(partition, name, sequence, AppendRefusal::Stale)),
            Some(_) if is_committed => {
                out.send(held.told(partition, id));
                self.expedite(name.client);
            }
            Some(mount) if mount.held >= most => {
                out.send(refused(partition, name, sequence, AppendRefusal::Busy));
            }
            Some(mount) => {
                mount.held += 1;
                self.conflicts.held.entry(id).or_default().push(held);
            }
        }
    }

    /// Sends the delayed conflicts whose conflicting records are now committed. Returns the notified clients.
    pub(super) fn tell_conflicts(&mut self, out: &mut MountsOutputs) -> Vec<ClientId> {
        let mut told = Vec::new();
        while let Some((id, conflicts)) = self.conflicts.pop_committed(self.committed) {
            for held in conflicts {
                if let Some(mount) = self.mount_named(held.name) {
                    mount.held -= 1;
                    out.send(held.told(self.partition, id));
                    told.push(held.name.client);
                }
            }
        }
        told
    }
}

impl Held {
    fn told(self, partition: PartitionId, id: TransactionId) -> OutboundMessage {
        let Self { name, sequence, lock, exact } = self;
        let conflict =
            ServerReply::Conflict { partition, mount: name.mount, sequence, id, lock, exact };
        OutboundMessage::reply(name.conn, conflict)
    }
}

fn refused(
    partition: PartitionId,
    name: MountName,
    sequence: u64,
    reason: AppendRefusal,
) -> OutboundMessage {
    let refused = ServerReply::AppendRefused {
        partition,
        mount: name.mount,
        first: sequence,
        last: sequence,
        reason,
    };
    OutboundMessage::reply(name.conn, refused)
}
