//! The requests of calls, and their possible answers. Instances and the oracle run the same function for a decision.

use std::time::Duration;

use waltz_client::errors::EntityError;
use waltz_client::{Mark, TransactionId};

use super::model::{EntityId, Ledger, Posting};

/// The message of a decision that panics.
pub(super) const SHORTAGE: &str = "the funds are short";

#[derive(Debug, Clone)]
pub(super) enum Request {
    Decide(Decision),
    /// Replaces the account's changes in a transaction by deposits of these amounts.
    Repair(EntityId, TransactionId, Vec<i64>),
}

impl Request {
    pub(super) fn entities(&self) -> Vec<EntityId> {
        match self {
            Self::Decide(decision) => decision.legs.iter().map(|(entity, _)| *entity).collect(),
            Self::Repair(entity, ..) => vec![*entity],
        }
    }

    pub(super) fn decision(&self) -> Option<&Decision> {
        match self {
            Self::Decide(decision) => Some(decision),
            Self::Repair(..) => None,
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Decision {
    /// Each entity with the amount to post, or `None` to only read it. Accounts come before stocks.
    pub(super) legs: Vec<(EntityId, Option<i64>)>,
    /// How many bytes the first change takes in addition.
    pub(super) padding: usize,
    pub(super) on_shortage: OnShortage,
    pub(super) name: Option<Name>,
    pub(super) attachment: Option<Attachment>,
    pub(super) timeout: Option<Duration>,
    /// The transaction of the job that the decision belongs to.
    pub(super) job: Option<TransactionId>,
    /// The versions that it was decided on, if its writer lacks the entities' code.
    pub(super) versions: Vec<Mark>,
}

/// What a decision does if a balance is too low for its amount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum OnShortage {
    /// It returns the change anyway, and `apply` refuses it.
    #[default]
    Overdraw,
    Decline,
    Panic,
}

/// A request name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) number: u64,
    pub(super) style: NameStyle,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameStyle {
    /// The decision's function calls `once`.
    Once,
    /// The call has the name.
    Call { fingerprint: Option<u8>, stores_answer: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attachment {
    /// A further transaction, which also mentions the first entity. It is appended even without changes.
    Receipt,
    /// A tag with the key of an account that the decision does not name.
    Tag(EntityId),
    /// A write lock, which all such decisions share.
    Lock,
}

impl Decision {
    pub(super) fn on(legs: impl IntoIterator<Item = (EntityId, Option<i64>)>) -> Self {
        Self { legs: legs.into_iter().collect(), ..Self::default() }
    }

    pub(super) fn may_append(&self) -> bool {
        self.attachment == Some(Attachment::Receipt)
            || self.legs.iter().any(|(_, amount)| amount.is_some())
    }

    /// Returns the change of each entity, or `None` if the function declines or panics.
    pub(super) fn run(&self, call: usize, states: &[Ledger]) -> Option<Vec<Option<Posting>>> {
        let amounts = || self.legs.iter().map(|(_, amount)| *amount);
        let is_short = |(amount, state): (Option<i64>, &Ledger)| {
            state.balance.checked_add_signed(amount.unwrap_or(0)).is_none()
        };
        if self.on_shortage != OnShortage::Overdraw && amounts().zip(states).any(is_short) {
            return None;
        }
        let seen = || states.iter().map(|state| state.digest).collect();
        let posting = |amount| Posting { call: Some(call), amount, seen: seen() };
        Some(amounts().map(|amount| amount.map(posting)).collect())
    }
}

/// The changes that a repair has in place of the unreadable one.
pub(super) fn replacements(call: usize, amounts: &[i64]) -> Vec<Posting> {
    amounts.iter().map(|&amount| Posting { call: Some(call), amount, seen: Vec::new() }).collect()
}

/// What a caller is told. A decision returns the states that it has seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    Decided(Vec<Ledger>),
    Declined(Vec<Ledger>),
    Panicked(String),
    /// `apply` has refused a change for this reason.
    Rejected(String),
    TooLarge,
    Unreadable(TransactionId),
    /// The name is in this transaction. The states are the stored answer.
    Repeated(TransactionId, Option<Vec<Ledger>>),
    /// The name is in this transaction, with another fingerprint.
    Reused(TransactionId),
    /// An entity no longer has the version that the writer has read.
    Stale,
    Repaired,
    NotBlocked,
    /// The layout in the log has another number of partitions.
    WrongLayout,
    /// A job's decision has returned. Its value counts only if the job completes.
    Staged,
    /// An error that does not depend on the log's contents.
    Failed(EntityError),
}
