//! Describes what a caller asks for, and which failures that may cause.

use std::time::Duration;

use waltz_client::classify::{Classify, ErrorKind};
use waltz_client::errors::SubmitError;
use waltz_client::{PartitionId, PartitionLocalLock};
use waltz_core::time::Random;
use waltz_marks::Dialect;

use super::posting::Effect;
use crate::cluster::LIMITS;
use crate::databases::database::ACCOUNTS;

/// All writers lock the accounts below this one. Only tried decisions change the others, and they declare no lock.
/// They don't report their reads to the client, which would refuse them, so that only the trial protects them.
pub(super) const FIRST_UNLOCKED: usize = 3;
pub(super) const OWN_ERROR: &str = "the decision raises an error";

/// Where a decision reads its account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// Through the trial, or in a snapshot if the instance has no trials.
    Lent,
    OtherConnection,
    /// Through another connection, and without declaring a mark.
    Unmarked,
    /// The first execution uses a snapshot from before the call.
    Cache,
    /// The request is a plain append.
    Nowhere,
}

/// What a decision does after its query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Commit,
    Decline,
    /// It has read inside a savepoint, to which it rolls back.
    RollBackAndDecline,
    Raise,
    /// It tries to change a row, ignores the error, and commits.
    Write,
    /// It changes a setting, and commits.
    Set,
    /// It leaves the trial during its first execution.
    Leave,
}

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) partition: PartitionId,
    pub(super) account: usize,
    pub(super) source: Source,
    pub(super) action: Action,
    /// The effect of its last posting.
    pub(super) effect: Effect,
    pub(super) further_postings: u64,
    pub(super) padding: usize,
    /// Whether a condition protects the account, in place of a write lock.
    pub(super) has_condition: bool,
    pub(super) name: Option<String>,
    /// The job whose result this is.
    pub(super) job: Option<String>,
    pub(super) duration: Duration,
    pub(super) timeout: Option<Duration>,
    pub(super) retries: Option<u32>,
    /// Whether an operator will have it skipped.
    pub(super) is_mistake: bool,
}

impl Default for Request {
    fn default() -> Self {
        Self {
            partition: PartitionId(0),
            account: 0,
            source: Source::Lent,
            action: Action::Commit,
            effect: Effect::None,
            further_postings: 0,
            padding: 0,
            has_condition: false,
            name: None,
            job: None,
            duration: Duration::ZERO,
            timeout: None,
            retries: None,
            is_mistake: false,
        }
    }
}

impl Request {
    /// Draws a decision. Only an instance with trials can afford missing locks and invalid values.
    pub(super) fn draw(
        random: &mut Random,
        partition: PartitionId,
        is_tried: bool,
        dialect: Dialect,
    ) -> Self {
        let mut below = |bound: u64| random.bits() % bound;
        let account = below(if is_tried { ACCOUNTS } else { FIRST_UNLOCKED } as u64) as usize;
        let source = match below(6) {
            0 if account < FIRST_UNLOCKED => Source::Unmarked,
            1 if account < FIRST_UNLOCKED => Source::OtherConnection,
            2 if account < FIRST_UNLOCKED => Source::Cache,
            _ => Source::Lent,
        };
        let action = match below(40) {
            0..6 => Action::Decline,
            6 | 7 => Action::Raise,
            8 => Action::Write,
            9 => Action::Set,
            10 => Action::Leave,
            11 => Action::RollBackAndDecline,
            _ => Action::Commit,
        };
        let effect = match below(30) {
            0..3 => Effect::StoresId,
            3 => Effect::StoresTime,
            4 => Effect::RegistersHook,
            5 => Effect::ChangesSetting,
            6 | 7 if is_tried => Effect::InvalidValue,
            8 | 9 if is_tried && dialect == Dialect::Postgres => Effect::Orphan,
            10 => Effect::GeneratesKey,
            11 => Effect::UsesRandomDefault,
            12 => Effect::CreatesTemporaryTable,
            13..17 => Effect::CreatesDay,
            _ => Effect::None,
        };
        let padding = match below(50) {
            0 => LIMITS.record as usize,
            // Each of these fits, but two don't fit into one group.
            1..4 => LIMITS.record as usize / 2,
            _ => 0,
        };
        Self {
            partition,
            account,
            source,
            action,
            effect,
            padding,
            further_postings: below(8).saturating_sub(5),
            has_condition: below(12) == 0,
            duration: Duration::from_millis(if below(60) == 0 { below(600) } else { 0 }),
            timeout: (below(5) == 0).then(|| Duration::from_millis(5 << below(8))),
            retries: (below(4) == 0).then_some(0),
            ..Self::default()
        }
    }

    pub(super) fn lock(&self) -> Option<PartitionLocalLock> {
        (self.account < FIRST_UNLOCKED)
            .then(|| PartitionLocalLock::keyed("account", self.account.to_string()))
    }

    pub(super) fn is_invalid(&self) -> bool {
        matches!(self.effect, Effect::InvalidValue | Effect::Orphan)
    }

    /// Returns whether the request itself is the cause of an error, or `None` if an outage or a timeout is.
    pub(super) fn has_caused(&self, error: &SubmitError) -> Option<bool> {
        let text = error.to_string();
        let outages = [
            "lost connection",
            "deadlock",
            "migration",
            "the database has failed",
            "definition has changed",
        ];
        Some(match error.kind() {
            _ if matches!(error, SubmitError::MountTimeout { .. }) => return None,
            _ if error.repeated().is_some() => self.name.is_some(),
            _ if text.contains("violates") => self.is_invalid(),
            _ if text.contains(OWN_ERROR) => self.action == Action::Raise,
            ErrorKind::TooLarge => self.padding >= LIMITS.record as usize,
            ErrorKind::Conflict(_) => {
                self.retries.is_some() && (self.lock().is_some() || self.name.is_some())
            }
            ErrorKind::TimedOut | ErrorKind::Unavailable | ErrorKind::Busy => return None,
            _ if outages.iter().any(|outage| text.contains(outage)) => return None,
            _ => false,
        })
    }
}
