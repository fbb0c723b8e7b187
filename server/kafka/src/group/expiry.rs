//! Deletes the offsets of groups that have had no member, commit or retention hold for a configured time.
//!
//! Only a group's coordinator knows its members, and it forgets them when it restarts. So it records the time of the
//! last use in the cluster metadata, as the sequence number of a write that changes no offset. A write of a new term
//! has a small sequence number, which stands for an unknown time and is replaced by the current time.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_client::ClientConfig;
use waltz_core::cluster::kafka::{GroupKey, GroupOffsets, Selection};
use waltz_core::time::{Time, WallTime};

use super::Groups;
use super::coordinator::{IDLE, Purpose};
use crate::Caller;
use crate::caller::{Connect, Topics};
use crate::tenant::Tenant;

/// Sequence numbers from here on are times. No term has this many writes.
const FIRST_TIME: u64 = 1 << 40;
/// The time of a group's last use is recorded to within this part of the retention.
const RESOLUTION: u32 = 8;

/// What is to be done with a group's offsets in one topic.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Keep,
    Renew,
    Expire,
}

fn judge(sequence: u64, is_in_use: bool, now: WallTime, retention: Duration) -> Verdict {
    let age = Duration::from_micros(now.0.saturating_sub(sequence));
    if sequence < FIRST_TIME || is_in_use && age >= retention / RESOLUTION {
        Verdict::Renew
    } else if age >= retention {
        Verdict::Expire
    } else {
        Verdict::Keep
    }
}

impl Groups {
    /// Looks for unused offsets periodically. It never returns.
    pub(crate) async fn expire_offsets(
        &self,
        connect: &Connect,
        client: ClientConfig,
        retention: Duration,
    ) {
        let mut caller = None::<Caller>;
        let mut overdue = BTreeMap::new();
        loop {
            self.clock.sleep((retention / RESOLUTION).min(IDLE / 2)).await;
            if caller.as_ref().is_none_or(|caller| caller.client.is_spent()) {
                let connected =
                    Caller::connect(client.clone(), connect.clone(), Tenant::LISTENER).await;
                caller = connected
                    .inspect_err(|error| tracing::warn!("can't expire Kafka offsets now: {error}"))
                    .ok();
            }
            if let Some(caller) = &caller {
                overdue = self.expire(caller, retention, &overdue).await;
            }
        }
    }

    /// Looks at all offsets once. `overdue` says since when entries have been found too old, and the next such map is
    /// returned. Entries stay for one more step of the resolution, in which members return after an outage.
    async fn expire(
        &self,
        caller: &Caller,
        retention: Duration,
        overdue: &BTreeMap<GroupKey, Time>,
    ) -> BTreeMap<GroupKey, Time> {
        let mut next = BTreeMap::new();
        let view = caller.view(Selection::All, Selection::All).await;
        let Some(mut view) = view.ok().filter(|view| view.is_current) else { return next };
        let topics = Topics::take_from(&mut view);
        let active = self.take_active();
        let own = view.groups.iter().filter(|entry| self.coordinates(&view, &entry.group));
        for GroupOffsets { group, topic, token, offsets, .. } in own {
            let partitions = topics.get(topic).into_iter().flat_map(|topic| &topic.partitions);
            let is_held = partitions.flat_map(|one| &one.holds).any(|(name, _)| name == group);
            let now = self.clock.wall_time();
            let handle = self.get(caller, group);
            let handle =
                handle.find(|group| group.has_written(*token)).unwrap_or(handle).reading(topic);
            // A write that fails is logged, and tried again at the next look.
            match judge(token.sequence, is_held || active.contains(group), now, retention) {
                _ if offsets.is_empty() => {}
                Verdict::Keep => {}
                Verdict::Renew => _ = handle.renew(topic, now).await,
                Verdict::Expire => {
                    let key = GroupKey::new(topic, group);
                    let since = overdue.get(&key).copied().unwrap_or(self.clock.now());
                    next.insert(key, since);
                    let partitions = Vec::from_iter(offsets.keys().copied());
                    if self.clock.now().since(since) >= retention / RESOLUTION
                        && handle.remove(topic, &partitions, Purpose::Expire(*token)).await.is_ok()
                    {
                        tracing::info!(
                            "deleted the offsets of Kafka group {group:?} in {topic}, because it was unused for \
                             kafka.offsets_retention"
                        );
                    }
                }
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unused_group_with_a_known_time_expires() {
        let retention = Duration::from_secs(80);
        let now = WallTime(1 << 50);
        let verdicts = |is_in_use| {
            let times = [9, 10, 80].map(|seconds| now.0 - seconds * 1_000_000);
            [7, times[0], times[1], times[2]].map(|time| judge(time, is_in_use, now, retention))
        };
        assert_eq!(
            verdicts(false),
            [Verdict::Renew, Verdict::Keep, Verdict::Keep, Verdict::Expire]
        );
        assert_eq!(verdicts(true), [Verdict::Renew, Verdict::Keep, Verdict::Renew, Verdict::Renew]);
    }
}
