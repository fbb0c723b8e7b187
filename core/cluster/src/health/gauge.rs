//! Measures the share of the last seconds that a node has lost to one kind of fault.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The least length of a period. A pause is never split between two periods.
const PERIOD: Duration = Duration::from_millis(500);
/// The window has at least this length, and at least this many periods.
const WINDOW: Duration = Duration::from_secs(6);
const PERIODS: usize = 6;
/// Smaller percentages, and smaller changes, are not worth a write to the metadata.
const RESOLUTION: u8 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Period {
    length: Duration,
    lost: Duration,
}

/// A sliding window of lost time.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Gauge {
    completed: VecDeque<Period>,
    current: Period,
}

impl Gauge {
    pub(super) fn add(&mut self, elapsed: Duration, lost: Duration) {
        self.current.length += elapsed;
        self.current.lost += lost.min(elapsed);
        if self.current.length >= PERIOD {
            self.completed.push_back(std::mem::take(&mut self.current));
            while self.completed.len() > PERIODS
                && self.length() - self.completed[0].length >= WINDOW
            {
                self.completed.pop_front();
            }
        }
    }

    /// The lost percentage without the worst period, so that one pause or clock jump counts for nothing.
    pub(super) fn percent(&self) -> u8 {
        let periods = || self.completed.iter();
        let Some(worst) = periods().max_by_key(|period| period.lost) else { return 0 };
        let lost = periods().map(|period| period.lost).sum::<Duration>() - worst.lost;
        let length = self.length() - worst.length;
        (100 * lost.as_millis() / length.max(WINDOW - PERIOD).as_millis()) as u8
    }

    /// Whether time was lost in the last two completed periods.
    pub(super) fn is_losing(&self) -> bool {
        self.completed.iter().rev().take(2).any(|period| !period.lost.is_zero())
    }

    /// The percentage to publish, which stays at `published` while that is close enough.
    pub(super) fn rounded(&self, published: u8) -> u8 {
        match self.percent() {
            ..RESOLUTION => 0,
            percent if percent.abs_diff(published) < RESOLUTION.max(published / 4) => published,
            percent => percent,
        }
    }

    fn length(&self) -> Duration {
        self.completed.iter().map(|period| period.length).sum()
    }
}
