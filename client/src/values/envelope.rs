//! The names in timers and messages that a client needs without running their worker. `queue/format.rs` in
//! `waltz-workers` has the whole format.

pub(crate) const TIMER: &str = "waltz-timer";

pub(crate) const CANCELLATION: &str = "waltz-timer-cancelled";

pub(crate) const MESSAGE: &str = "waltz-message";

/// The prefix of the consumer that retains a worker's checkpoint, and all that it refers to.
pub(crate) const STATE_CONSUMER: &str = "worker-state.";

/// The longest name that fits into the names of a worker's consumers.
pub(crate) const LONGEST_NAME: usize = 48;

/// Whether this can be the name of a worker or the id of an import.
pub(crate) fn is_valid_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=LONGEST_NAME).contains(&name.len()) && name.bytes().all(is_plain)
}
