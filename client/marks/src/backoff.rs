//! Exponential backoff with jitter between the retries of an operation.
//!
//! Instances that share a database often fail together, for example in a deadlock. The jitter keeps them from retrying
//! at the same moment and colliding again.

use std::time::Duration;

use waltz_protocol::time::{Random, Time};

use crate::options::Options;

const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause where writers poll for their turn.
const LONGEST_POLL: Duration = Duration::from_millis(50);

/// A series of consecutive failures.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    failing_since: Option<Time>,
    /// The upper bound of the next pause. The first retry is immediate, because a lock that another
    /// instance held is usually free by then.
    pause: Duration,
}

impl Backoff {
    /// The time since the first failure of the series.
    pub(crate) fn failing_for(&self, now: Time) -> Duration {
        self.failing_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Records a failure. Returns the pause before the next try, or `None` after the timeout.
    pub(crate) fn failed(
        &mut self,
        now: Time,
        options: &Options,
        random: &mut Random,
    ) -> Option<Duration> {
        if now.since(*self.failing_since.get_or_insert(now)) >= options.timeout {
            return None;
        }
        let longest = if options.dialect.has_one_writer() { LONGEST_POLL } else { LONGEST_PAUSE };
        let pause = self.pause;
        self.pause = (2 * pause).clamp(FIRST_PAUSE, longest);
        Some(if pause.is_zero() { pause } else { random.between(pause / 2, pause) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Dialect;

    #[test]
    fn pauses_double_up_to_a_limit_and_end_at_the_timeout() {
        for (dialect, longest) in [(Dialect::MySql, LONGEST_PAUSE), (Dialect::Sqlite, LONGEST_POLL)]
        {
            let options = Options::new(dialect);
            let mut random = Random::new(1);
            let mut backoff = Backoff::default();
            let mut now = Time::ZERO;
            let mut pauses = Vec::new();
            while let Some(pause) = backoff.failed(now, &options, &mut random) {
                pauses.push(pause);
                now = now + pause;
            }
            assert_eq!(pauses[0], Duration::ZERO);
            assert!((2 * FIRST_PAUSE..=4 * FIRST_PAUSE).contains(&pauses[3]), "{pauses:?}");
            assert!(pauses[12..].iter().all(|pause| (longest / 2..=longest).contains(pause)));
            assert!((options.timeout..options.timeout + longest).contains(&now.since(Time::ZERO)));
        }
    }
}
