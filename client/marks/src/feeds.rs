//! What an instance remembers about the start of each feed. `session/feeds.rs` has the rules.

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
    pub(crate) server: Option<u64>,
    pub(crate) must_restart: bool,
}

impl Feeds {
    /// Has the feeds restart that did not start on this server, or all if the database `has_lost_events`.
    pub(crate) fn restart_outdated(&mut self, server: Option<u64>, has_lost_events: bool) {
        for feed in self.started.values_mut() {
            feed.must_restart |= has_lost_events || feed.server != server;
        }
    }
}
