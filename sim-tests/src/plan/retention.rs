//! Draws a run's retention settings from its seed.

use std::time::Duration;

use waltz_core::partition::retention::RetentionConfig;
use waltz_core::time::Random;

use super::below;

/// Sets what is drawn for it apart from all else.
const RETENTION: u64 = 0x7265_7461_696e_0000;

/// In so many of a hundred seeds whose logs no operator trims servers do.
const PERCENT: u64 = 40;

/// Little enough for something to go in the seconds of a run.
pub(super) fn draw(seed: u64, is_trimmed: bool) -> RetentionConfig {
    let random = &mut Random::new(seed ^ RETENTION);
    let bytes = below(random, 6 << 10);
    let age_ms = 50 + below(random, 2_000);
    let kinds = 1 + below(random, 7);
    if below(random, 100) >= PERCENT || is_trimmed {
        return RetentionConfig::default();
    }
    RetentionConfig {
        bytes: (kinds & 1 != 0).then_some(bytes),
        age: (kinds & 2 != 0).then_some(Duration::from_millis(age_ms)),
        consumed: kinds & 4 != 0,
    }
}
