//! Assigns each record a timestamp when it gets its id. Timestamps never decrease within the retained log, even if the
//! servers' clocks do.

use serde::{Deserialize, Serialize};
use waltz_protocol::time::WallTime;

/// The newest timestamp in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Times(Option<WallTime>);

impl Times {
    /// Notes the timestamp of a record in the log, if it has one.
    pub(super) fn note(&mut self, time: Option<WallTime>) {
        self.0 = self.0.max(time);
    }

    /// Returns the next record's timestamp, given the wall-clock time `shown`.
    pub(super) fn next(&mut self, shown: Option<WallTime>) -> Option<WallTime> {
        self.note(shown);
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_never_decrease() {
        let mut times = Times::default();
        assert_eq!(times.next(None), None);
        let shown = [5, 7, 6, 7, 9].map(|time| times.next(Some(WallTime(time))));
        assert_eq!(shown, [5, 7, 7, 7, 9].map(|time| Some(WallTime(time))));
        assert_eq!(times.next(None), Some(WallTime(9)), "a log that has times goes on with them");
    }
}
