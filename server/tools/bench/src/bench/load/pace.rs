//! Schedules calls at a fixed rate, whether or not earlier calls have completed.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

/// When the next calls of one lane are due.
#[derive(Debug)]
pub(in crate::bench) struct Pace {
    every: Duration,
    due: Instant,
    /// Whether a call was due and had no room.
    is_held: bool,
}

impl Pace {
    /// That of one of so many lanes, which share a rate and take turns.
    pub(in crate::bench) fn of_one(rate: NonZeroU32, lanes: usize, index: usize) -> Self {
        let step = Duration::from_secs(1) / rate.get();
        let due = Instant::now() + step * index as u32;
        Self { every: step * lanes as u32, due, is_held: false }
    }

    /// From when on a call counts that begins now, if one is due. One that had to wait for room counts from
    /// when it was due.
    pub(in crate::bench) fn begin(&mut self, now: Instant) -> Option<Instant> {
        if now < self.due {
            self.is_held = false;
            return None;
        }
        let due = self.due;
        self.due += self.every;
        Some(if self.is_held { due } else { now })
    }

    /// When to look again whether a call is due; never, while there is no room for one.
    pub(in crate::bench) fn next(&mut self, has_room: bool) -> Option<Instant> {
        self.is_held |= !has_room;
        has_room.then_some(self.due)
    }
}

/// Waits until then, or for ever.
pub(in crate::bench) async fn until(then: Option<Instant>) {
    match then {
        Some(then) => tokio::time::sleep_until(then.into()).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_counts_for_all_that_was_due_meanwhile() {
        let mut pace = Pace::of_one(NonZeroU32::new(100).unwrap(), 2, 0);
        let start = pace.due;
        let step = Duration::from_millis(20);
        let late = start + Duration::from_millis(1);
        assert_eq!(pace.begin(late), Some(late), "a timer that is late is no stall");
        assert_eq!((pace.begin(late), pace.next(true)), (None, Some(start + step)));

        assert_eq!(pace.next(false), None, "there is no room");
        let after = start + 3 * step;
        let began: Vec<_> = std::iter::from_fn(|| pace.begin(after)).collect();
        assert_eq!(began, [start + step, start + 2 * step, after]);
        let next = start + 4 * step;
        assert_eq!(pace.begin(next), Some(next), "it has caught up");
    }
}
