//! Records the longest operation after each kill.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The longest operation after each of several moments: one that was in flight then, or that began before
/// the next moment. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Pauses(Arc<Mutex<Vec<(Instant, Duration)>>>);

impl Pauses {
    /// The next moment.
    pub fn begin(&self) {
        self.lock().push((Instant::now(), Duration::ZERO));
    }

    /// An operation has ended.
    pub fn record(&self, latency: Duration) {
        self.record_until(Instant::now(), latency);
    }

    fn record_until(&self, end: Instant, latency: Duration) {
        for (moment, longest) in self.lock().iter_mut().rev() {
            *longest = latency.max(*longest);
            if *moment + latency <= end {
                break;
            }
        }
    }

    /// The longest after each moment, in order.
    pub fn longest(&self) -> Vec<Duration> {
        self.lock().iter().map(|(_, longest)| *longest).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Instant, Duration)>> {
        // Nothing panics while it holds the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_counts_for_all_moments_that_it_has_seen() {
        let pauses = Pauses::default();
        let ms = Duration::from_millis;
        pauses.record(ms(9));
        (0..3).for_each(|_| pauses.begin());
        let last = pauses.lock()[2].0 + ms(10);
        pauses.record_until(last, ms(3));
        assert_eq!(pauses.longest(), [ms(0), ms(0), ms(3)]);
        pauses.record_until(last, ms(5_000));
        assert_eq!(pauses.longest(), [ms(5_000); 3], "it was under way all the time");
    }
}
