//! Holds back the appends that an incomplete lock table can't check yet, and the later appends of the same clients.
//!
//! A held request is treated as if it were still in the network: nothing about it is decided until it is released. If
//! its mount ends first, it is refused as stale. If the session ends first, its client's next mount finds it lost.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{ClientId, Mark, SessionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::parse;
use waltz_protocol::time::Time;
use waltz_protocol::wire::AppendRefusal;

use super::admission::Append;
use super::mounts::MountName;
use super::refuse::refuse_appends;
use super::server::PartitionOutputs;
use super::serving::Serving;
use crate::locks::LockTable;
use crate::planted::LeaderBug;

/// One append request that waits for the lock table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HeldAppend {
    pub(super) name: MountName,
    pub(super) session: SessionId,
    pub(super) count: u32,
    /// When it arrived.
    pub(super) at: Time,
    pub(super) payload: Bytes,
    /// The oldest mark against which one of its records is checked.
    oldest_mark: Option<Mark>,
}

impl HeldAppend {
    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.payload.len()
    }
}

/// The held requests, in their order of arrival.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct HeldAppends {
    requests: Vec<HeldAppend>,
    clients: BTreeSet<ClientId>,
    bytes: usize,
}

impl HeldAppends {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Removes and returns the requests that no longer have to wait, in their order of arrival.
    pub(super) fn release(&mut self, locks: &LockTable) -> Vec<HeldAppend> {
        let mut released = Vec::new();
        for request in std::mem::take(self).requests {
            match self.must_wait(request.name.client, request.oldest_mark, locks) {
                true => self.push(request),
                false => released.push(request),
            }
        }
        released
    }

    /// Drops the requests of a closed connection.
    pub(super) fn closed(&mut self, conn: ConnectionId) {
        let requests = std::mem::take(self).requests.into_iter();
        requests.filter(|request| request.name.conn != conn).for_each(|request| self.push(request));
    }

    #[cfg(any(test, feature = "planted-bugs"))]
    pub(super) fn req_ids(&self) -> impl Iterator<Item = waltz_protocol::id::ReqId> {
        let records = self.requests.iter().flat_map(|request| parse(&request.payload));
        records.flatten().map(|record| record.req_id())
    }

    fn must_wait(&self, client: ClientId, oldest_mark: Option<Mark>, locks: &LockTable) -> bool {
        self.clients.contains(&client) || oldest_mark.is_some_and(|mark| !locks.can_check(mark))
    }

    fn push(&mut self, request: HeldAppend) {
        self.clients.insert(request.name.client);
        self.bytes += request.memory_bytes();
        self.requests.push(request);
    }
}

impl Serving {
    /// Holds a request that has to wait for the lock table, or refuses it as busy if the held requests take `max_bytes`
    /// already. Returns false if the request can be decided now.
    pub(super) fn hold(
        &mut self,
        append: &Append,
        payload: &[u8],
        max_bytes: usize,
        outputs: &mut PartitionOutputs,
    ) -> bool {
        let Some(backfill) = &mut self.backfill else { return false };
        let held = &mut backfill.held;
        let &Append { name, session, count, at, .. } = append;
        // A request of a mount that is not ready must be refused now, because the mount may be ready later.
        if !self.mounts.admits(name, session) || self.planted.has(LeaderBug::CheckBeforeBackfill) {
            return false;
        }
        if self.planted.has(LeaderBug::OvertakeHeldAppend) {
            held.clients.clear();
        }
        let checked = parse(payload).flatten().filter(LockTable::is_checked);
        let oldest_mark = checked.map(|record| record.computed_at()).min();
        if !held.must_wait(name.client, oldest_mark, &self.locks) {
            return false;
        }
        if held.bytes < max_bytes {
            // The copy frees the connection's receive buffer, which may be much larger.
            let payload = Bytes::copy_from_slice(payload);
            held.push(HeldAppend { name, session, count, at, payload, oldest_mark });
            backfill.expedite(at);
        } else {
            let mount = (self.partition, name.mount);
            refuse_appends(name.client, mount, payload, &AppendRefusal::Busy, |reply| {
                self.counts.refused.busy += 1;
                outputs.send(OutboundMessage::reply(name.conn, reply));
            });
        }
        true
    }
}
