//! Helpers that commands, nodes and the archive share. They take their time from the client's runtime, so they also
//! run in the simulator.

#[cfg(all(feature = "erasure", feature = "workers"))]
pub mod holds;
pub mod silence;
pub mod survey;

use std::time::{Duration, UNIX_EPOCH};

use waltz_protocol::time::WallTime;

/// Formats an error and its causes as one line. It omits causes that the text already includes.
pub fn explain(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        if text.ends_with(&cause) {
            continue;
        }
        if !text.is_empty() {
            text += ": ";
        }
        text += &cause;
    }
    text
}

/// Formats a time as RFC 3339 in UTC, which commands also accept as input.
pub fn shown_moment(WallTime(micros): WallTime) -> String {
    /// The last second that has a date of four digits.
    const LAST: Duration = Duration::from_secs(253_402_300_799);
    let time = UNIX_EPOCH + Duration::from_micros(micros).min(LAST);
    humantime::format_rfc3339_micros(time).to_string()
}
