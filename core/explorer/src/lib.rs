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
use waltz_core_client::planted::ClientMachineBug;
use waltz_leader::planted::LeaderBug;
use waltz_protocol::planted::{Planted, PlantedBug};
use waltz_replica::planted::ReplicaBug;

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
        Self::ALL.into_iter().find(|simulation| simulation.bugs().contains(&bug))
    }

    fn bugs(self) -> Vec<PlantedBug> {
        match self {
            Self::Sessions => vec![
                ReplicaBug::AcknowledgeBeforeSync.into(),
                ReplicaBug::PromiseBeforeSync.into(),
                ReplicaBug::JoinBeforeSync.into(),
                ReplicaBug::SkipPromiseCheck.into(),
                ReplicaBug::OpenBeforeInFlight.into(),
                ReplicaBug::StaleCompletion.into(),
                LeaderBug::QuorumMinusOne.into(),
                LeaderBug::CountBeforeJoin.into(),
                LeaderBug::ChooseByLength.into(),
                LeaderBug::TrustStaleSet.into(),
                ReplicaBug::KeepLongerTail.into(),
                ReplicaBug::CutToLowWater.into(),
                ReplicaBug::JoinAnywhere.into(),
                LeaderBug::ReuseSession.into(),
                LeaderBug::ResumeBlindly.into(),
                ReplicaBug::CopyAsOwn.into(),
                ReplicaBug::SuspectVotes.into(),
                ReplicaBug::RepairUnchecked.into(),
                LeaderBug::ReplaceInOneStep.into(),
                LeaderBug::ChangeBeforeCommitted.into(),
                LeaderBug::CountLearner.into(),
                LeaderBug::CountEmptied.into(),
                LeaderBug::DropDonor.into(),
                ReplicaBug::TrimUncommitted.into(),
            ],
            Self::Mounts => vec![
                LeaderBug::FeedGap.into(),
                LeaderBug::SkipUnarchived.into(),
                LeaderBug::ForgetUnarchived.into(),
                LeaderBug::ReadyWithoutDrain.into(),
                LeaderBug::ReadyWithoutRound.into(),
                LeaderBug::AcceptStaleMount.into(),
            ],
            Self::Clients => vec![
                ClientMachineBug::DuplicateRequest.into(),
                ClientMachineBug::ResolveUndecided.into(),
                ClientMachineBug::WithdrawSent.into(),
                ClientMachineBug::ResendInReverse.into(),
                ClientMachineBug::ResendOvertaken.into(),
                ClientMachineBug::RefuseOnOldState.into(),
            ],
            Self::Locks => vec![
                LeaderBug::ForgetLocks.into(),
                LeaderBug::IgnoreInFlightLocks.into(),
                LeaderBug::IgnoreLockFloor.into(),
                LeaderBug::CheckBeforeBackfill.into(),
                LeaderBug::OvertakeHeldAppend.into(),
                LeaderBug::FeedUncommitted.into(),
            ],
            Self::Journal => vec![ReplicaBug::OldBytesRevive.into()],
            Self::Searches => vec![
                ReplicaBug::IndexSurvivesCut.into(),
                ReplicaBug::IndexSurvivesReset.into(),
                ReplicaBug::TrustShedIndex.into(),
                ReplicaBug::TableOutlivesLog.into(),
                ReplicaBug::KeepIndexGap.into(),
                ReplicaBug::HistoryOutlivesSession.into(),
                ReplicaBug::SearchSkipsDamage.into(),
            ],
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
