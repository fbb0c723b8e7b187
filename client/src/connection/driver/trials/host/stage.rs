//! The stages of a trial, as the client sees them.
//!
//! ```text
//!   Locking ─▶ Open ◀─▶ Deciding        Open ─▶ Appending ─▶ Logged ─▶ Open, once the rows are committed
//!      ▲        ▲          │                                   │
//!   restart     └─ Applying ◀──────────────────────────────────┘ if the tried rows are wrong
//! ```
//!
//! Any stage can become `Over`, which is final.

use tokio::sync::oneshot;
use waltz_core_client::TrialVerdict;
use waltz_protocol::time::Time;

use crate::connection::driver::trials::queue::Ticket;

#[derive(Default)]
pub(super) enum Stage {
    /// The integration waits for its turn, and for the lock on the mark.
    #[default]
    Locking,
    /// The mark is locked, and no code of the application runs.
    Open,
    Deciding(Deciding),
    /// The application applies records, and the database checks their constraints.
    Applying {
        since: Time,
        records: Records,
    },
    Appending(Appending),
    /// The log has committed the trial, and the database has not committed the tried rows.
    Logged,
    /// No decision may begin any more, not even after a restart. The integration may still be running `apply`.
    Over,
}

pub(super) struct Deciding {
    pub(super) ticket: Ticket,
    pub(super) began: Time,
    /// Whether the decision has read through the trial's connection.
    pub(super) has_read: bool,
}

/// What a trial applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Records {
    /// The committed records that the database lacks, before the first decision.
    Missing,
    /// The latest decision's.
    Tried,
    /// The log's, in place of the tried ones.
    Again,
}

/// A trial's wait for the verdict of the log.
pub(super) struct Appending {
    pub(super) began: Time,
    /// When the integration was last told that the append is slow.
    pub(super) reported: Time,
    /// `None` while a request of the integration waits on it.
    pub(super) verdict: Option<oneshot::Receiver<TrialVerdict>>,
}

impl Stage {
    /// Moves to the `next` stage unless the trial is over, and returns the stage that has ended.
    ///
    /// # Panics
    /// When `next` can't follow this stage.
    pub(super) fn advance(&mut self, next: Self) -> Self {
        use Stage::*;
        let is_valid = match (&*self, &next) {
            (Over, _) => return Over,
            (_, Over) => true,
            (Deciding(_), Open) => true,
            (Deciding(_), _) => false,
            (_, Locking | Open) => true,
            (Open, Deciding(_) | Appending(_)) | (Appending(_), Logged) => true,
            (Open, Applying { records, .. }) => *records != Records::Again,
            (Logged, Applying { records, .. }) => *records == Records::Again,
            _ => false,
        };
        assert!(is_valid, "a trial can't go from {} to {}", self.name(), next.name());
        std::mem::replace(self, next)
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Locking => "locking",
            Self::Open => "open",
            Self::Deciding(_) => "deciding",
            Self::Applying { .. } => "applying",
            Self::Appending(_) => "appending",
            Self::Logged => "logged",
            Self::Over => "over",
        }
    }
}
