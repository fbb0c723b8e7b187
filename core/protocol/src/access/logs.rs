//! Log name patterns, such as `payments.*`, which select the logs that an access rule or a rate limit applies to.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A log's name, or how the names of several begin: `orders`, `payments.*`, or `*` for all of them.
///
/// ```
/// use waltz_protocol::access::LogPattern;
///
/// let payments: LogPattern = "payments.*".parse().expect("a pattern");
/// assert!(payments.has("payments.cards"));
/// assert!(!payments.has("payments"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPattern(String);

/// The text is not a valid log pattern.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{0:?} is not a log pattern: use a log name, a prefix such as payments.*, or * for all logs"
)]
pub struct NotALogPattern(String);

impl LogPattern {
    /// All logs, those to come among them.
    pub fn all() -> Self {
        Self("*".to_owned())
    }

    /// Whether these are all logs.
    pub fn is_all(&self) -> bool {
        self.0 == "*"
    }

    /// Whether a log is one of these.
    pub fn has(&self, log: &str) -> bool {
        match self.0.strip_suffix('*') {
            Some(beginning) => log.starts_with(beginning),
            None => log == self.0,
        }
    }
}

impl fmt::Display for LogPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for LogPattern {
    type Err = NotALogPattern;

    fn from_str(text: &str) -> Result<Self, NotALogPattern> {
        let is_valid = |letter: char| letter.is_ascii_alphanumeric() || ".-_".contains(letter);
        let beginning = text.strip_suffix('*').unwrap_or(text);
        match !text.is_empty() && beginning.chars().all(is_valid) {
            true => Ok(Self(text.to_owned())),
            false => Err(NotALogPattern(text.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_a_name_or_how_names_begin() {
        let has = |pattern: &str, log| pattern.parse::<LogPattern>().expect("sound").has(log);
        assert!(has("orders", "orders") && !has("orders", "orders.old") && !has("orders", "*"));
        assert!(has("orders*", "orders") && has("orders*", "orders.old") && !has("orders*", "*"));
        assert!(has("*", "default") && has("*", "*"));
        for text in ["", "a b", "*.payments", "a*b", "a**", "é"] {
            assert!(text.parse::<LogPattern>().is_err(), "{text:?}");
        }
    }
}
