//! Append conditions: the form in which a record stores a query, with event names replaced by hashes.
//!
//! The condition is stored as a label, so it can be verified from the log alone. In the label's text, `|` starts an
//! alternative, `e` and 16 hexadecimal digits are an event, and `l` and 16 digits are a lock.

use std::fmt;

use super::{PARTS, Query};
use crate::locks::LockId;

/// How many digits a hash has.
const DIGITS: usize = 16;

/// An append condition: a query that must match no transaction after the mark that the record was computed at.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Condition(pub Vec<HashedAlternative>);

/// An [`Alternative`](super::Alternative) with hashes for names.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HashedAlternative {
    /// One of these, [hashed](LockId::of_event), if there are any.
    pub events: Vec<LockId>,
    /// All of these.
    pub locks: Vec<LockId>,
}

impl Condition {
    /// The condition in a label's text; none if that is no condition, or one over the limit.
    pub fn parse(mut text: &str) -> Option<Self> {
        let mut alternatives = Vec::new();
        for _ in 0..PARTS {
            let Some((kind, rest)) = text.split_at_checked(1) else { break };
            text = rest;
            if kind == "|" {
                alternatives.push(HashedAlternative::default());
                continue;
            }
            let (digits, rest) = text.split_at_checked(DIGITS)?;
            text = rest;
            let alternative = alternatives.last_mut()?;
            let hash = u64::from_str_radix(digits, 16);
            match kind {
                "e" => alternative.events.push(LockId(hash.ok()?)),
                "l" => alternative.locks.push(LockId(hash.ok()?)),
                _ => return None,
            }
        }
        text.is_empty().then_some(Self(alternatives))
    }
}

impl From<&Query> for Condition {
    fn from(query: &Query) -> Self {
        let hashed = query.alternatives().iter().map(|alternative| HashedAlternative {
            events: alternative.events.iter().map(|name| LockId::of_event(name)).collect(),
            locks: alternative.locks.clone(),
        });
        Self(hashed.collect())
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for HashedAlternative { events, locks } in &self.0 {
            f.write_str("|")?;
            events.iter().try_for_each(|event| write!(f, "e{event}"))?;
            locks.iter().try_for_each(|lock| write!(f, "l{lock}"))?;
        }
        Ok(())
    }
}
