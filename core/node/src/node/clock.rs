//! Estimates wall-clock time from this node's clock and the clocks of connected nodes.
//!
//! To tolerate a wrong clock, the estimate is the median, or the earlier of two clocks. A clock that shows a year
//! before 2025 was never set and is ignored.
//!
//! Network delay makes a remote clock appear late, so its time is known only within a range. The point of that range
//! nearest to the local clock is used. The handshake's round trip bounds the range at first, and later the fastest of
//! the last few messages does. So the estimates of nodes with synchronized clocks differ by at most that message's
//! delay. Point-in-time restores rely on this.
//!
//! The estimate is used for the timestamps and ages of records. The log's guarantees do not depend on it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::NodeId;
use waltz_protocol::time::{Time, WallTime};

/// The first moment of 2025: no clock that was set shows an earlier one.
const EARLIEST: WallTime = WallTime(1_735_689_600_000_000);

/// No message takes longer, in microseconds. A clock that seems to go back by more was set.
const LONGEST_DELAY_US: i64 = 3_000_000;
/// Of so many messages the fastest one counts.
const MESSAGES: usize = 4;

/// What the clocks at hand show.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Clocks {
    /// This node's own clock, as far as it was told.
    own: Option<Origin>,
    others: BTreeMap<NodeId, Heard>,
    /// When nodes were greeted that have not answered with their time yet.
    greeted: BTreeMap<NodeId, Time>,
    /// The one that is believed.
    believed: Option<Origin>,
}

/// What a clock showed when this node's [`Time`] was zero: so clocks are compared that were looked at
/// at different moments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Origin(i64);

impl Origin {
    fn of(now: Time, shown: WallTime) -> Option<Self> {
        let shown_us = i64::try_from(shown.0).ok()?;
        let now_us = micros(now);
        (shown >= EARLIEST).then_some(Self(shown_us - now_us))
    }

    fn at(self, now: Time) -> WallTime {
        WallTime(u64::try_from(self.0.saturating_add(micros(now))).unwrap_or(0))
    }
}

/// What another node's last messages say of its clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Heard {
    /// It shows this at least.
    least: Origin,
    /// The most that each message allows, the oldest one first.
    most: [Origin; MESSAGES],
}

impl Heard {
    fn nearest_to(self, own: Option<Origin>) -> Origin {
        let is_unchanged = |most: &Origin| most.0.saturating_sub(self.least.0) <= LONGEST_DELAY_US;
        let most = self.most.into_iter().filter(is_unchanged).fold(self.least, Origin::max);
        own.map_or(self.least, |own| own.clamp(self.least, most))
    }
}

fn micros(time: Time) -> i64 {
    (time.0 / 1000) as i64
}

impl Clocks {
    /// This node's own clock was looked at.
    pub(super) fn set(&mut self, now: Time, shown: WallTime) {
        self.own = Origin::of(now, shown);
        self.choose();
    }

    /// Another node is sent a hello. It looks at its clock after that, and tells.
    pub(super) fn greeted(&mut self, now: Time, node: NodeId) {
        self.greeted.insert(node, now);
    }

    /// Another node has told what its clock shows.
    pub(super) fn heard(&mut self, now: Time, node: NodeId, shown: WallTime) {
        let looked_at = self.greeted.remove(&node).unwrap_or(now);
        let former = self.others.remove(&node);
        if let Some((least, newest)) = Origin::of(now, shown).zip(Origin::of(looked_at, shown)) {
            let mut most = former.map_or([least; MESSAGES], |former| former.most);
            most.rotate_left(1);
            most[MESSAGES - 1] = newest;
            self.others.insert(node, Heard { least, most });
        }
        self.choose();
    }

    /// Another node can't be asked any more.
    pub(super) fn lost(&mut self, node: NodeId) {
        self.others.remove(&node);
        self.greeted.remove(&node);
        self.choose();
    }

    /// What this node's own clock shows, if it was set.
    pub(super) fn own(&self, now: Time) -> Option<WallTime> {
        self.own.map(|own| own.at(now))
    }

    /// What time it is, as far as this node can know.
    pub(super) fn now(&self, now: Time) -> Option<WallTime> {
        self.believed.map(|believed| believed.at(now))
    }

    fn choose(&mut self) {
        let others = self.others.values().map(|heard| heard.nearest_to(self.own));
        let mut all: Vec<_> = self.own.into_iter().chain(others).collect();
        all.sort_unstable();
        self.believed = all.len().checked_sub(1).map(|last| all[last / 2]);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const YEAR_US: u64 = 365 * 24 * 3600 * 1_000_000;
    const TODAY: WallTime = WallTime(EARLIEST.0 + 2 * YEAR_US);
    const AHEAD: WallTime = WallTime(TODAY.0 + YEAR_US);
    const BEHIND: WallTime = WallTime(TODAY.0 - YEAR_US);

    fn clocks(own: WallTime, others: &[WallTime]) -> Clocks {
        let mut clocks = Clocks::default();
        clocks.set(Time::ZERO, own);
        for (node, shown) in others.iter().enumerate() {
            clocks.heard(Time::ZERO, NodeId(node as u32 + 2), *shown);
        }
        clocks
    }

    #[test]
    fn a_clock_that_stands_alone_is_not_believed() {
        let cases: [(WallTime, &[WallTime], WallTime); 7] = [
            (TODAY, &[], TODAY),
            (AHEAD, &[], AHEAD),
            (AHEAD, &[TODAY], TODAY),
            (AHEAD, &[TODAY, TODAY], TODAY),
            (BEHIND, &[TODAY, TODAY], TODAY),
            (TODAY, &[AHEAD, BEHIND], TODAY),
            (WallTime(7), &[TODAY], TODAY),
        ];
        for (own, others, expected) in cases {
            assert_eq!(clocks(own, others).now(Time::ZERO), Some(expected), "{own:?} {others:?}");
        }
    }

    /// How far the believed time is behind the own clock after each message of one other node, in milliseconds.
    /// Each is so much late, from a clock that is so much behind.
    fn behind(messages: &[(u64, u64)]) -> Vec<u64> {
        let mut clocks = clocks(TODAY, &[]);
        clocks.greeted(Time::ZERO, NodeId(2));
        let hear = |(minute, (late, behind)): (u64, &(u64, u64))| {
            let now = Time::ZERO + Duration::from_millis(minute * 60_000 + late);
            clocks.heard(now, NodeId(2), WallTime(TODAY.0 + minute * 60_000_000 - behind * 1000));
            (clocks.own(now).unwrap().0 - clocks.now(now).unwrap().0) / 1000
        };
        (0..).zip(messages).map(hear).collect()
    }

    #[test]
    fn a_late_message_sets_no_clock_back() {
        let messages = [80, 900, 0, 40, 2000, 70].map(|late| (late, 0));
        assert_eq!(behind(&messages), [0; 6]);
    }

    #[test]
    fn a_clock_that_is_behind_is_found_out_in_spite_of_late_messages() {
        assert_eq!(behind(&[(80, 20), (900, 20)]), [20, 20]);
        assert_eq!(behind(&[(0, 0), (0, 60_000)]), [0, 60_000], "it was set");
        assert_eq!(behind(&[(0, 0), (0, 9), (0, 9), (0, 9), (0, 9)]), [0, 0, 0, 0, 9]);
    }

    #[test]
    fn who_is_lost_is_not_asked() {
        let mut clocks = clocks(AHEAD, &[TODAY]);
        clocks.lost(NodeId(2));
        assert_eq!(clocks.now(Time::ZERO), Some(AHEAD));
        clocks.set(Time::ZERO, WallTime(0));
        assert_eq!((clocks.now(Time::ZERO), clocks.own(Time::ZERO)), (None, None));
    }

    #[test]
    fn time_goes_on_between_looks() {
        let second = Time::ZERO + Duration::from_secs(1);
        assert_eq!(clocks(TODAY, &[]).now(second), Some(WallTime(TODAY.0 + 1_000_000)));
    }
}
