//! Chooses the epochs (like Raft terms) of this node's sessions. The node picks an epoch above all that it knows, and
//! writes it to the cluster metadata afterwards for the partition's next server.
//!
//! It does so only while no other node can have been assigned the partition: its lease is valid, or it has claimed the
//! partition in a failover. Otherwise an isolated server could return with a high epoch and fence its successor.
//!
//! An epoch that is not in the metadata probably comes from a failover. A server that encounters one backs off until
//! the metadata names the partition's server or contains that epoch.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Epoch, PartitionId, SessionId};
use waltz_protocol::time::Time;

use super::{AT_ONCE, Agent, AgentEvent};

/// How far above all that it knows a node numbers a session that takes over: who has not heard of the takeover
/// takes a lower epoch, and finds out.
const BUMP: u64 = 1 << 10;

/// How long a server that was overtaken waits for the metadata to name another one.
const GIVE_WAY: Duration = Duration::from_millis(1500);

/// How a server that was overtaken gives way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GivingWay {
    /// The epoch of the session that it gives way to.
    pub(super) to: Epoch,
    /// Until when it waits for the metadata; after that it assigns itself anew.
    pub(super) until: Option<Time>,
}

impl Agent {
    /// A server of this node needs an epoch above `above`, and above what the node's own replica has promised last.
    /// [`AgentEvent::Epoch`] follows, unless another server comes first.
    pub fn need_epoch(
        &mut self,
        now: Time,
        partition: PartitionId,
        above: Option<Epoch>,
        promise: Option<SessionId>,
    ) {
        self.meet(partition, above.max(promise.map(|promise| promise.epoch)));
        if !self.gives_way(now, partition, promise) {
            self.unnumbered.insert(partition);
            self.is_stirred = true;
        }
    }

    /// A session has this epoch.
    pub(super) fn meet(&mut self, partition: PartitionId, epoch: Option<Epoch>) {
        if let Some(epoch) = epoch {
            let highest = self.highest.entry(partition).or_insert(epoch);
            *highest = epoch.max(*highest);
        }
    }

    /// Numbers the sessions that nobody else can have a right to. Those that take over wait for nothing; of the others
    /// only so many begin before the metadata has heard of them.
    pub(super) fn number_sessions(&mut self, now: Time, events: &mut Vec<AgentEvent>) {
        let mirror = &self.mirror;
        self.untold.retain(|partition, epoch| Some(*epoch) > mirror.epoch(*partition));
        let mut room = match self.is_current(now) {
            true => AT_ONCE.saturating_sub(self.untold.len()),
            false => 0,
        };
        let claims = &self.mirror.directory.claims;
        let mut ready = |partition: &PartitionId| {
            let is_next = room > 0;
            room = room.saturating_sub(1);
            is_next || claims.contains_key(partition)
        };
        for partition in self.unnumbered.extract_if(.., &mut ready) {
            let step = if claims.contains_key(&partition) { BUMP } else { 1 };
            let known = self.highest.get(&partition).copied().max(self.mirror.epoch(partition));
            // After the last number there is no other: the partition can't be opened again.
            let next = known.map_or(0, |known| known.0).checked_add(step);
            if let Some(epoch) = next.map(Epoch) {
                self.highest.insert(partition, epoch);
                self.untold.insert(partition, epoch);
                events.push(AgentEvent::Epoch { partition, epoch });
            }
        }
    }

    /// Whether a server is to wait, given a session that it has met: that of a takeover, of which the metadata will
    /// hear.
    pub(super) fn gives_way(
        &mut self,
        now: Time,
        partition: PartitionId,
        met: Option<SessionId>,
    ) -> bool {
        if self.renewals.contains_key(&partition) {
            return true;
        }
        let directory = &self.mirror.directory;
        let known = self.mirror.epoch(partition).max(self.passed.get(&partition).copied());
        let overtaking = met.filter(|by| {
            by.server != self.config.node
                && !directory.claims.contains_key(&partition)
                && Some(by.epoch) > known
        });
        if let Some(by) = overtaking {
            // Who is gone records nothing, and clients may have been told of its takeover all the same.
            let is_lost = directory.lost.contains_key(&by.server);
            let until = (!is_lost).then_some(now + GIVE_WAY);
            self.renewals.insert(partition, GivingWay { to: by.epoch, until });
            self.is_stirred = true;
        }
        overtaking.is_some()
    }

    /// Handles a change of a partition's epoch in the metadata.
    pub(super) fn on_epoch_recorded(&mut self, partition: PartitionId) {
        let recorded = self.mirror.epoch(partition);
        let is_known = |giving_way: &GivingWay| recorded >= Some(giving_way.to);
        if self.renewals.get(&partition).is_some_and(is_known) {
            self.renewals.remove(&partition);
            // Nobody has taken over: the metadata was only behind.
            self.unnumbered.insert(partition);
        }
    }

    /// Those that were overtaken and have waited long enough wait no more.
    pub(super) fn end_waits(&mut self, now: Time) {
        for giving_way in self.renewals.values_mut() {
            giving_way.until.take_if(|until| *until <= now);
        }
    }

    /// When the next one has waited long enough.
    pub(super) fn renews_at(&self) -> Option<Time> {
        self.renewals.values().filter_map(|giving_way| giving_way.until).min()
    }
}
