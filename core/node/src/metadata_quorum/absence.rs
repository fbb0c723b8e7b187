//! Logs when this node can't find a coordinator, for example because most voters are down, and when it finds one again.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::report::Level;
use waltz_protocol::text::lists::listed;
use waltz_protocol::time::Time;

use super::MetadataQuorum;

/// An election takes less, unless too few members are there.
const LONG: Duration = Duration::from_secs(3);

/// Since when nobody was found, and whether that was told.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Absence {
    since: Option<Time>,
    is_told: bool,
}

impl MetadataQuorum {
    /// Everybody was asked for the coordinator in vain.
    pub(super) fn miss_coordinator(&mut self, cx: &mut Context<'_>) {
        let since = *self.absence.since.get_or_insert(cx.now);
        if cx.now.since(since) < LONG || std::mem::replace(&mut self.absence.is_told, true) {
            return;
        }
        let text = match &self.voters {
            Some(_) if self.awaits_seed() => format!(
                "this node's data directory has a cluster of its own, and no node answers at {}, which may \
                 belong to another cluster. It serves nothing until one answers; to run it alone, start \
                 it without --coordinator",
                listed(self.search.known())
            ),
            Some(voters) => format!(
                "the cluster has no coordinator: a majority of the metadata voters ({}) must \
                 be running; until then partitions are served as before, but the cluster \
                 metadata can't change",
                listed(voters.replicas().nodes())
            ),
            None => format!(
                "found no node that knows the cluster at {}: start one there, or pass other \
                 addresses with --coordinator; until then this node serves nothing",
                listed(self.search.known())
            ),
        };
        cx.report(Level::Error, None, text);
    }

    /// Somebody coordinates.
    pub(super) fn end_absence(&mut self, cx: &mut Context<'_>) {
        if std::mem::take(&mut self.absence).is_told {
            cx.report(Level::Info, None, "the cluster has a coordinator again".to_owned());
        }
    }
}
