//! Tells the application's events from the records that Waltz itself appends to the same log.

/// Whose record a transaction is, by its event name.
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
