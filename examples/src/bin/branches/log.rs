//! The transactions of the branches, and the partitions that they are written to.

use serde::{Deserialize, Serialize};
use waltz_client::legacy::Origin;
use waltz_client::{PartitionId, PartitionLocalLock};

/// The header of these transactions.
pub(crate) const BRANCHES: u32 = u32::from_be_bytes(*b"brch");

/// An account's number; the hundreds are its branch.
pub(crate) type Account = i64;

/// Money on its way from an account of one branch to an account of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Transfer {
    /// Chosen by who orders it.
    pub(crate) number: i64,
    pub(crate) from: Account,
    pub(crate) to: Account,
    pub(crate) cents: i64,
}

/// One thing that happened in a branch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Entry {
    /// An account was opened.
    Opened { account: Account, cents: i64 },
    /// The payer's branch took the money, which is to be given in the other one.
    Sent(Transfer),
    /// The other branch gave it to the receiver.
    Received { transfer: Transfer, origin: Origin },
    /// The other branch has no such account. The money is to go back.
    Refused { transfer: Transfer, origin: Origin },
    /// The payer has it back.
    Refunded { transfer: Transfer, origin: Origin },
}

impl Entry {
    /// Where it comes from, if it was carried.
    pub(crate) fn origin(&self) -> Option<Origin> {
        match *self {
            Self::Opened { .. } | Self::Sent(_) => None,
            Self::Received { origin, .. }
            | Self::Refused { origin, .. }
            | Self::Refunded { origin, .. } => Some(origin),
        }
    }
}

/// Each branch has a partition of its own.
pub(crate) fn partition(account: Account) -> PartitionId {
    PartitionId(u32::try_from(account / 100).expect("the branches have numbers from 0 on"))
}

pub(crate) fn lock(account: Account) -> PartitionLocalLock {
    PartitionLocalLock::new("account", account.unsigned_abs())
}
