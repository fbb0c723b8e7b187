//! A schedule's definition, as the log stores it.

use std::fmt;

use jiff::SignedDuration;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use waltz_protocol::time::WallTime;

use super::calendar::{Calendar, Dialect};

/// How a schedule's deadlines are computed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rule {
    /// The log has no definition. Release 0.1.3 stored none.
    #[default]
    Unrecorded,
    /// A function of the application, which the log can't store.
    Function,
    /// The multiples of this many microseconds since 1970.
    Every(u64),
    Cron {
        expression: String,
        zone: String,
        dialect: Dialect,
    },
}

impl Rule {
    /// Whether any process can compute the deadlines.
    pub fn is_computable(&self) -> bool {
        matches!(self, Self::Every(_) | Self::Cron { .. })
    }

    /// Returns the first deadline after a time, or `None` if the rule is not computable.
    pub fn next(&self, after: WallTime) -> Result<Option<WallTime>, String> {
        match self {
            Self::Unrecorded | Self::Function => Ok(None),
            Self::Every(0) => Err("its interval has to be positive".to_owned()),
            Self::Every(micros) => {
                Ok(Some(WallTime((after.0 - after.0 % micros).saturating_add(*micros))))
            }
            Self::Cron { expression, zone, dialect } => {
                Calendar::new(expression, zone, *dialect)?.next(after).map(Some)
            }
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unrecorded => f.write_str("not recorded"),
            Self::Function => f.write_str("a function"),
            Self::Every(micros) => {
                write!(f, "every {:#}", SignedDuration::from_micros(micros.cast_signed()))
            }
            Self::Cron { expression, zone, .. } => write!(f, "{expression} in {zone}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Definition {
    pub rule: Rule,
    /// Whether all deadlines that an outage has missed get only one run.
    pub skips_missed: bool,
}

impl Definition {
    /// Identifies the definition among the earlier ones of its schedule.
    pub fn fingerprint(&self) -> u32 {
        let hash = Sha256::digest(serde_json::to_vec(self).expect("a definition can be encoded"));
        u32::from_le_bytes(std::array::from_fn(|index| hash[index]))
    }
}
