//! Counts the rare events that runs on entities have to reach, because their checks prove nothing about them otherwise.

use std::fmt;
use std::ops::AddAssign;

/// How often runs on entities have seen each rare event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EntityCoverage {
    /// Snapshots in the log.
    pub snapshots: u64,
    /// Bursts of calls on one entity that were all committed, although they were over the record limit together.
    pub splits: u64,
    /// Repairs in the log.
    pub repairs: u64,
}

impl EntityCoverage {
    /// Checks the sum over a set of runs.
    ///
    /// # Errors
    /// If one of the events has never happened.
    pub fn check(self) -> Result<(), String> {
        match [self.snapshots, self.splits, self.repairs].contains(&0) {
            true => Err(format!("the runs on entities have missed a rare event: {self}")),
            false => Ok(()),
        }
    }
}

impl AddAssign for EntityCoverage {
    fn add_assign(&mut self, other: Self) {
        self.snapshots += other.snapshots;
        self.splits += other.splits;
        self.repairs += other.repairs;
    }
}

impl fmt::Display for EntityCoverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { snapshots, splits, repairs } = self;
        write!(f, "snapshots {snapshots}, splits {splits}, repairs {repairs}")
    }
}
