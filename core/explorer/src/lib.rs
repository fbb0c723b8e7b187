//! Component simulations: each steps a few state machines directly, driven by a seed, at thousands of runs per second.
//! They reach narrow race windows that whole-cluster simulations rarely hit. The replication protocol is also
//! model-checked, by trying every order of events from an [initial state](Start) up to a bound.
//!
//! The `planted-bugs` feature includes this module, so that a tool can count how many runs detect each planted bug.
//! `core/tests/simulations.rs` runs the simulations without planted bugs.

#![allow(missing_docs, reason = "only this workspace reads it")]

mod clients;
mod draw;
mod explore;
mod journal;
mod locks;
mod mounts;
mod searches;
pub(crate) mod sessions;

use std::fmt;

pub use explore::Violation;
pub use sessions::{Counterexample, Exploration, Start, play_sessions, sessions_story};
use waltz_protocol::planted::{Planted, PlantedBug};

/// Which machines run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Simulation {
    /// Sessions over real replicas, whose every step is checked against what was ever promised.
    Sessions,
    /// The mounts of one session, whose every reply is checked against what may be told by then.
    Mounts,
    /// A client and a small cluster that fails it: every call ends once, and as the log says.
    Clients,
    /// A served partition over one disk: its answers are those of a scan of the log, whoever serves.
    Locks,
    /// A journal that is lost and recovered, again and again.
    Journal,
    /// Searches in one replica: their pages are those of a scan of the log, whatever happens to it.
    Searches,
}

impl fmt::Display for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sessions => "sessions",
            Self::Mounts => "mounts",
            Self::Clients => "clients",
            Self::Locks => "locks",
            Self::Journal => "journal",
            Self::Searches => "searches",
        })
    }
}

impl Simulation {
    /// All of them.
    pub const ALL: [Self; 6] =
        [Self::Sessions, Self::Mounts, Self::Clients, Self::Locks, Self::Journal, Self::Searches];

    /// The one that is to notice when this rule is broken. Rules without one show in whole clusters.
    pub fn of(bug: PlantedBug) -> Option<Self> {
        use PlantedBug::*;
        match bug {
            AcknowledgeBeforeSync
            | PromiseBeforeSync
            | JoinBeforeSync
            | SkipPromiseCheck
            | OpenBeforeInFlight
            | StaleCompletion
            | QuorumMinusOne
            | CountBeforeJoin
            | ChooseByLength
            | TrustStaleSet
            | KeepLongerTail
            | CutToLowWater
            | JoinAnywhere
            | ReuseSession
            | ResumeBlindly
            | CopyAsOwn
            | SuspectVotes
            | RepairUnchecked
            | ReplaceInOneStep
            | ChangeBeforeCommitted
            | CountLearner
            | CountEmptied
            | DropDonor
            | TrimUncommitted => Some(Self::Sessions),
            FeedGap | SkipUnarchived | ForgetUnarchived | ReadyWithoutDrain | ReadyWithoutRound
            | AcceptStaleMount => Some(Self::Mounts),
            DuplicateRequest | ResolveUndecided | WithdrawSent | ResendInReverse
            | ResendOvertaken => Some(Self::Clients),
            ForgetLocks | IgnoreInFlightLocks | IgnoreLockFloor | CheckBeforeBackfill
            | OvertakeHeldAppend | FeedUncommitted => Some(Self::Locks),
            OldBytesRevive => Some(Self::Journal),
            IndexSurvivesCut
            | IndexSurvivesReset
            | TrustShedIndex
            | TableOutlivesLog
            | KeepIndexGap
            | HistoryOutlivesSession
            | SearchSkipsDamage => Some(Self::Searches),
            _ => None,
        }
    }

    /// One run; everything in it follows from the seed.
    ///
    /// # Errors
    /// The first promise that was broken. A panic of the machines is one, too.
    pub fn run(self, seed: u64, planted: Planted) -> Result<(), Violation> {
        match self {
            Self::Sessions => sessions::run(seed, planted),
            Self::Mounts => mounts::run(seed, planted),
            Self::Clients => clients::run(seed, planted),
            Self::Locks => locks::run(seed, planted),
            Self::Journal => journal::run(seed, planted),
            Self::Searches => searches::run(seed, planted),
        }
    }
}
