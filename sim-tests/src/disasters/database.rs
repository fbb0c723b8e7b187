//! A service's database in the disaster scenario: the applied state, and the identity of the log that it came from.
//!
//! Each record carries a digest of the log prefix that it was computed from. All records write the same lock, so a
//! record may commit only directly after that prefix, and every reader must have the same digest. A mismatch means that
//! a server accepted a mark from another fork of the log, or that a reader mixed two forks.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::str::FromStr;

use waltz_client::{CreationId, Mark};

/// What a record says: who decided it, and on what.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Decision {
    /// The service, and how many decisions it had made before.
    pub(super) author: String,
    /// The log that its database was of.
    pub(super) log: CreationId,
    /// The digest of all that it had applied.
    pub(super) past: u64,
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { author, log, past } = self;
        write!(f, "{author} {:016x} {past:016x}", log.0)
    }
}

impl FromStr for Decision {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is no decision");
        let mut parts = text.split(' ');
        let mut part = || parts.next().ok_or_else(wrong);
        let number = |text: &str| u64::from_str_radix(text, 16).map_err(|_| wrong());
        let author = part()?.to_owned();
        Ok(Self { author, log: CreationId(number(part()?)?), past: number(part()?)? })
    }
}

/// What is stored in one transaction.
#[derive(Debug, Clone, Default)]
pub(super) struct Database {
    /// The log that it follows, once one has answered.
    pub(super) log: Option<CreationId>,
    /// How far it has applied that.
    pub(super) mark: Mark,
    /// Of all that it has applied.
    digest: u64,
}

impl Database {
    /// An empty one that begins after a mark, for this log if its name is known.
    pub(super) fn empty(log: Option<CreationId>, mark: Mark) -> Self {
        Self { log, mark, ..Self::default() }
    }

    /// A decision that rests on everything here.
    ///
    /// # Panics
    /// When it follows no log yet: nothing may be decided then.
    pub(super) fn decide(&self, author: String) -> Decision {
        let log = self.log.expect("a log is followed before anything is decided");
        Decision { author, log, past: self.digest }
    }

    /// Applies the next record.
    ///
    /// # Errors
    /// When it was decided on another past.
    pub(super) fn apply(&mut self, data: &str) -> Result<Decision, String> {
        let decision: Decision = data.parse()?;
        if decision.past != self.digest {
            return Err(format!(
                "after {} of log {:?} comes {decision}, and the past is {:016x}",
                self.mark, self.log, self.digest
            ));
        }
        let mut hasher = DefaultHasher::new();
        (self.digest, data).hash(&mut hasher);
        self.mark = Mark::at(self.mark.next());
        self.digest = hasher.finish();
        Ok(decision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decision_on_another_past_is_noticed() {
        let mut one = Database { log: Some(CreationId(7)), ..Database::default() };
        let mut other = one.clone();
        let [first, second] = ["a", "b"].map(|author| one.decide(author.to_owned()).to_string());
        assert_eq!(one.apply(&first).map(|decision| decision.to_string()), Ok(first));
        assert!(other.apply(&second).is_ok() && one.mark == other.mark);
        let third = one.decide("a".to_owned()).to_string();
        assert!(other.apply(&third).is_err() && one.apply(&third).is_ok());
        assert!(other.apply("rubbish").is_err());
    }
}
