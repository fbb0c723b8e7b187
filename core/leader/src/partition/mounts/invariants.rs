//! Checks the invariants of all mounts, which hold after every step.

use std::collections::BTreeSet;

use waltz_protocol::id::ClientId;
use waltz_protocol::wire::FeedMode;

use super::Mounts;
use super::mount::{Mount, MountStatus, Source};

impl Mounts {
    /// Asserts that the auxiliary indexes agree with the mounts, and that no feed is stalled: a lagging mount must be
    /// waiting for credit, a read or a retry. Scans all mounts.
    ///
    /// # Panics
    /// When an invariant is violated.
    pub fn assert_sound(&self) {
        let all = || self.mounts.iter().map(|(client, mount)| (*client, mount));
        let those = |wanted: &dyn Fn(&Mount) -> bool| -> BTreeSet<ClientId> {
            all().filter(|(_, mount)| wanted(mount)).map(|(client, _)| client).collect()
        };
        let connections = all().map(|(client, mount)| (mount.conn, client));
        assert_eq!(self.connections, connections.collect(), "connections of mounts");
        let headers = those(&|mount| mount.mode == FeedMode::Headers);
        self.recent.assert_sound(headers.len());
        self.reads.assert_sound();
        self.unsettled.assert_sound(self.committed, |client| self.mounts.contains_key(&client));
        let waiting: Vec<_> = self.reads.waiting_feeds().collect();
        let turns: BTreeSet<_> = waiting.iter().copied().collect();
        assert_eq!(waiting.len(), turns.len(), "a feed waits once");
        assert_eq!(turns, those(&|mount| mount.source == Source::Waiting), "feeds that wait");
        let failed = self.stuck.union(&self.unarchived).copied();
        assert_eq!(failed.collect::<BTreeSet<_>>(), those(&|mount| mount.source == Source::Stuck));
        assert!(self.mounts.len() <= self.config.mounts, "mounts are bounded");
        for (client, mount) in all() {
            assert!(mount.held <= self.config.held_conflicts, "held conflicts are bounded");
            let held = self.conflicts.held_for(mount.conn, mount.id);
            assert_eq!(mount.held, held, "conflicts held for {client:?}");
            let is_at_head = self.at_head.contains(&client);
            assert!(!is_at_head || mount.fed() == self.committed, "{client:?} is not at the head");
            // A mount that was ahead of the log continues, or ends, only when its quorum round completes.
            let is_behind = mount.fed() < self.committed
                && !matches!(mount.status, MountStatus::Unconfirmed { .. });
            let will_be_fed = match mount.is_deferred {
                true => mount.is_queued || mount.awaits_receipt(self.committed),
                false => mount.room().is_none() && !mount.gets_receipts,
            };
            assert!(!is_behind || will_be_fed, "the feed of {client:?} is forgotten");
        }
    }
}
