//! The state of each partition's feed since it started. `session/feeds.rs` has the rules that use it.

use std::collections::BTreeMap;

use waltz_protocol::id::{Mark, PartitionId};

/// The feeds of one instance.
#[derive(Debug, Default)]
pub(crate) struct Feeds {
    pub(crate) started: BTreeMap<PartitionId, Started>,
    /// Where the log ended when each feed started, according to the client. `None` until the feed has reached that mark.
    pub(crate) backlog_ends: BTreeMap<PartitionId, Option<Mark>>,
    /// The transactions whose hooks were skipped, until the client has counted them.
    pub(crate) skipped_hooks: u64,
}

#[derive(Debug)]
pub(crate) struct Started {
    /// The server on which hooks may run.
    pub(crate) server: Option<u64>,
    /// Where the log ended after the feed had first seen that server, unless it has started there.
    pub(crate) before_server: Mark,
    /// Another server that the database was seen on.
    pub(crate) new_server: Option<u64>,
    pub(crate) must_restart: bool,
}

impl Started {
    pub(crate) fn on(server: Option<u64>) -> Self {
        Self { server, before_server: Mark::NONE, new_server: None, must_restart: false }
    }

    pub(crate) fn note_server(&mut self, server: Option<u64>) {
        self.new_server = server.filter(|_| server != self.server);
    }
}
