//! The timeouts after which a request to an object store counts as stalled and is sent again. No I/O.
//!
//! A client can't see how far an upload has got, so a slow link looks like a stalled request. The first attempt
//! assumes a fast link, and each retry a slower one. The speed that a large upload had is remembered for the next.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::format::object::PIECE_BYTES;

/// The link speeds that successive attempts assume, in bytes per second.
const RATES: [u64; 4] = [1 << 20, 128 << 10, 16 << 10, 2 << 10];
/// How often a request is sent before it fails.
pub(crate) const ATTEMPTS: u32 = RATES.len() as u32;
/// The time that the first attempt has in addition to its transfer. It doubles with each retry.
const LATENCY: Duration = Duration::from_secs(5);
/// No attempt has longer. That is enough for the largest objects at 64 KiB a second.
const LONGEST: Duration = Duration::from_secs(600);
const _: () = assert!(LONGEST.as_secs() * (64 << 10) > PIECE_BYTES as u64);
/// The duration of a smaller upload says more about latency than about the link's speed.
const MEASURED_BYTES: u64 = 256 << 10;

/// The timeouts of the requests to one store.
#[derive(Debug)]
pub(crate) struct Deadlines {
    latency: Duration,
    /// The index in [`RATES`] of the speed that a first attempt assumes.
    rate: AtomicUsize,
}

impl Default for Deadlines {
    fn default() -> Self {
        Self::new(LATENCY)
    }
}

impl Deadlines {
    pub(crate) fn new(latency: Duration) -> Self {
        Self { latency, rate: AtomicUsize::new(0) }
    }

    /// The timeout of an attempt, counted from 0, that transfers this many bytes.
    pub(crate) fn timeout(&self, attempt: u32, bytes: u64) -> Duration {
        self.timeout_at(self.rate.load(Relaxed) + attempt as usize, attempt, bytes).min(LONGEST)
    }

    /// The timeout of a download that keeps making progress.
    pub(crate) fn download_timeout(&self, bytes: u64) -> Duration {
        self.timeout_at(RATES.len(), ATTEMPTS, bytes)
    }

    /// Learns from a finished upload: the next one of its size gets at least twice the time that it took.
    pub(crate) fn uploaded(&self, bytes: u64, took: Duration) {
        if bytes >= MEASURED_BYTES {
            let fits = |rate: &usize| self.timeout_at(*rate, 0, bytes) >= 2 * took;
            self.rate.store((0..RATES.len()).find(fits).unwrap_or(RATES.len()), Relaxed);
        }
    }

    fn timeout_at(&self, rate: usize, attempt: u32, bytes: u64) -> Duration {
        let transfer = Duration::from_secs(bytes / RATES[rate.min(RATES.len() - 1)]);
        self.latency * (1 << attempt) + transfer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGEST: u64 = PIECE_BYTES as u64;

    fn seconds(deadlines: &Deadlines, bytes: u64) -> Vec<u64> {
        (0..ATTEMPTS).map(|attempt| deadlines.timeout(attempt, bytes).as_secs()).collect()
    }

    #[test]
    fn timeouts_grow_with_the_size_and_with_each_attempt() {
        let deadlines = Deadlines::default();
        assert_eq!(seconds(&deadlines, 100), [5, 10, 20, 40]);
        assert_eq!(seconds(&deadlines, 1 << 20), [6, 18, 84, 552]);
        assert_eq!(seconds(&deadlines, LARGEST), [37, 266, 600, 600]);
        assert!(deadlines.download_timeout(LARGEST) > LONGEST);
    }

    #[test]
    fn a_slow_link_is_remembered_until_it_is_fast_again() {
        let deadlines = Deadlines::default();
        deadlines.uploaded(LARGEST, Duration::from_secs(100));
        assert_eq!(seconds(&deadlines, LARGEST)[0], 261);
        assert_eq!(seconds(&deadlines, 100)[0], 5);
        deadlines.uploaded(100, Duration::from_millis(1));
        assert_eq!(seconds(&deadlines, LARGEST)[0], 261, "a small object says nothing about speed");
        deadlines.uploaded(LARGEST, Duration::from_secs(1));
        assert_eq!(seconds(&deadlines, LARGEST)[0], 37);
    }
}
