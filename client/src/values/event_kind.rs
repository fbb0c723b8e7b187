//! Tells the application's events from the records that Waltz itself appends to the same log, and decides which
//! transactions a database skips.

use std::collections::BTreeSet;
use std::str::FromStr;

/// Whose record a transaction is, by its event name.
///
/// ```
/// use waltz_client::EventKind;
///
/// assert_eq!(EventKind::of(Some("ordered")), EventKind::Application);
/// assert_eq!(EventKind::of(Some("waltz-checkpoint")), EventKind::Bookkeeping);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EventKind {
    /// Any name that is not listed below, or no name.
    Application,
    /// A worker's progress and checkpoints: `waltz-jobs` and `waltz-checkpoint`. Their data is binary, and only workers
    /// read it.
    Bookkeeping,
    /// Timers and messages: `waltz-timer`, `waltz-timer-cancelled`, `waltz-message` and `waltz-delivery`. They carry
    /// the application's data to a worker.
    Envelope,
    /// Erasures, and the records that maintain entities: `waltz-erased`, `waltz-repair`, `waltz-layout`, `waltz-claim`
    /// and `waltz-snapshot`. A database has to act on erasures and repairs.
    Maintenance,
}

impl EventKind {
    /// Classifies an event name. Only the names that Waltz writes are special, not every name with their prefix.
    pub fn of(event: Option<&str>) -> Self {
        match event.and_then(|event| event.strip_prefix("waltz-")) {
            Some("jobs" | "checkpoint") => Self::Bookkeeping,
            Some("timer" | "timer-cancelled" | "message" | "delivery") => Self::Envelope,
            Some("erased" | "repair" | "layout" | "claim" | "snapshot") => Self::Maintenance,
            _ => Self::Application,
        }
    }

    /// The kind's name in lower case, such as `bookkeeping`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Application => "application",
            Self::Bookkeeping => "bookkeeping",
            Self::Envelope => "envelope",
            Self::Maintenance => "maintenance",
        }
    }
}

/// The records that a database integration does not pass to the application's `apply`. The mark advances over them.
/// No choice skips [erasures or repairs](EventKind::Maintenance).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SkipRecords {
    /// `apply` gets every transaction, so ids have no gaps.
    Nothing,
    /// Skips [`EventKind::Bookkeeping`].
    #[default]
    Bookkeeping,
    /// Skips all records of workers: [`EventKind::Bookkeeping`] and [`EventKind::Envelope`]. The results that handlers
    /// append are the application's events.
    Workers,
}

impl SkipRecords {
    /// Whether records of this kind are skipped.
    pub fn includes(self, kind: EventKind) -> bool {
        match kind {
            EventKind::Bookkeeping => self != Self::Nothing,
            EventKind::Envelope => self == Self::Workers,
            EventKind::Application | EventKind::Maintenance => false,
        }
    }
}

/// All that a database integration does not pass to the application's `apply`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SkipRule {
    /// Which of Waltz's own records are skipped.
    pub records: SkipRecords,
    /// The ids of the imports whose rows the database already has.
    pub imports: BTreeSet<String>,
}

impl SkipRule {
    /// Whether a transaction with this event name and [import id](crate::Transaction::import_id) is skipped.
    pub fn includes(&self, event: Option<&str>, import: Option<&str>) -> bool {
        match EventKind::of(event) {
            EventKind::Application => import.is_some_and(|id| self.imports.contains(id)),
            kind => self.records.includes(kind),
        }
    }
}

impl FromStr for SkipRecords {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "nothing" => Ok(Self::Nothing),
            "bookkeeping" => Ok(Self::Bookkeeping),
            "workers" => Ok(Self::Workers),
            _ => Err(format!(
                "`skip` has to be \"nothing\", \"bookkeeping\" or \"workers\", not {text:?}"
            )),
        }
    }
}
