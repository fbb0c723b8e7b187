//! The interval between disasters: seconds or hours.

use std::time::Duration;

use waltz_core::cluster::LEASE_TTL;
use waltz_core::node::NodeConfig;
use waltz_core::time::{Random, Time};

/// How soon disasters follow each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    /// A few of them, with seconds between.
    Seconds,
    /// As many as there are in so many hours, with seconds to hours between.
    Hours(u32),
}

/// In hours, a pause between two disasters takes up to one of these, in seconds.
const RESTS: [u64; 4] = [5, 300, 3600, 7200];

impl Pace {
    /// When the last one begins at the latest.
    pub(crate) fn end(self) -> Time {
        match self {
            Self::Seconds => Time::ZERO,
            Self::Hours(hours) => Time::ZERO + Duration::from_secs(3600) * hours,
        }
    }

    /// How long it is quiet before the next one. Short pauses are as frequent as long ones, and none
    /// goes beyond the last hour.
    pub(super) fn rest(self, now: Time, random: &mut Random) -> Duration {
        let longest = match self {
            Self::Seconds => Duration::from_secs(3),
            Self::Hours(_) => Duration::from_secs(RESTS[random.bits() as usize % RESTS.len()])
                .min(self.end().since(now)),
        };
        random.between(Duration::ZERO, longest)
    }

    /// Nodes ping each other so many times less often than usual, and miss each other as much later.
    pub(crate) fn slowness(self) -> u32 {
        match self {
            Self::Seconds => 1,
            Self::Hours(_) => 16,
        }
    }

    /// Has a node do less while nothing happens: pings and scrubs would be nearly all that hours cost.
    pub(crate) fn quieten(self, config: &mut NodeConfig) {
        // No corruption is injected.
        config.storage.scrub.interval = Duration::from_secs(10);
        if self != Self::Seconds {
            config.links.ping_after *= self.slowness();
            config.links.give_up_after *= self.slowness() / 2;
            config.lease = LEASE_TTL * 2;
            config.storage.scrub.interval = Duration::from_secs(3600);
        }
    }

    /// The drift of services' clocks, in parts per million. In hours they run at a quarter, for fewer pings.
    pub(super) fn drift(self) -> i32 {
        if self == Self::Seconds { 0 } else { -750_000 }
    }

    /// The longest pause between two decisions of a service.
    pub(super) fn decisions(self) -> Duration {
        match self {
            Self::Seconds => Duration::from_millis(400),
            Self::Hours(_) => Duration::from_secs(600),
        }
    }
}
