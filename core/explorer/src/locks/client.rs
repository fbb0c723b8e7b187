//! A mock client for the lock simulation. It tracks the feed that it has received and the appends that it requests.

use bytes::Bytes;
use waltz_leader::locks::testing::Locks;
use waltz_protocol::id::{ClientId, Mark, MountId, ReqId, SessionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::{ClientRequest, FeedMode};
use waltz_replica::storage::testing::PARTITION;

use super::world::World;
use crate::explore::Broken;

/// What is known of one.
#[derive(Debug, Default)]
pub(super) struct Client {
    /// Its newest mount; each has a connection of its own.
    mount: u64,
    pub(super) session: Option<SessionId>,
    pub(super) is_ready: bool,
    pub(super) fed: Mark,
    /// The sequence of its last record.
    sequence: u64,
}

impl Client {
    pub(super) fn conn(&self, client: ClientId) -> ConnectionId {
        ConnectionId::accepted(client.0 << 32 | self.mount)
    }

    pub(super) fn is_mounted(&self) -> bool {
        self.session.is_some()
    }

    /// Its mount is over.
    pub(super) fn unmount(&mut self) {
        self.session = None;
        self.is_ready = false;
    }
}

impl World {
    fn client(&mut self, client: ClientId) -> &mut Client {
        self.clients.get_mut(&client).expect("a client of the world")
    }

    /// A client mounts once more, after what it was fed.
    pub(super) fn mount(&mut self, client: ClientId, credit: u32) -> Result<(), Broken> {
        let generation = self.generation;
        self.oracle.mounts(client);
        let it = self.client(client);
        it.unmount();
        it.mount += 1;
        let request = ClientRequest::Mount {
            log: None,
            partition: PARTITION,
            generation,
            mount: MountId(it.mount),
            after: it.fed,
            mode: FeedMode::Records,
            credit,
        };
        self.ask(client, request, &Bytes::new())
    }

    /// More feed is welcome.
    pub(super) fn credit(&mut self, client: ClientId, bytes: u32) -> Result<(), Broken> {
        let mount = MountId(self.client(client).mount);
        let request = ClientRequest::Credit { partition: PARTITION, mount, bytes };
        self.ask(client, request, &Bytes::new())
    }

    /// A client that may appends a record with these locks.
    pub(super) fn append(&mut self, client: ClientId, locks: Locks) -> Result<(), Broken> {
        let generation = self.generation;
        let it = self.client(client);
        let Some(session) = it.session.filter(|_| it.is_ready) else { return Ok(()) };
        it.sequence += 1;
        let mount = MountId(it.mount);
        let sequence = it.sequence;
        let record = locks.encode(ReqId { client, generation, partition: PARTITION, sequence });
        self.oracle.appended((client, sequence), locks);
        let request = ClientRequest::Append { partition: PARTITION, mount, session, count: 1 };
        self.ask(client, request, &record)
    }
}
