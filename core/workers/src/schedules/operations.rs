//! An operator's changes of a schedule. They need no running process of the schedule.

use waltz_protocol::planted::Planted;
use waltz_protocol::time::WallTime;

use super::format::{Conflicts, Name, Phase};
use super::stored::Snapshot;
use crate::record::Append;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Pause,
    Resume,
    /// Appends one extra run.
    Trigger,
    Remove,
}

impl Operation {
    /// The append that performs the operation, or `None` if there is nothing to do. After a conflict, read the schedule
    /// and ask again.
    ///
    /// # Errors
    /// When a resumed schedule has no further deadline.
    pub fn append(
        self,
        name: Name<'_>,
        Snapshot { view, stored, now }: &Snapshot,
        planted: Planted,
    ) -> Result<Option<Append>, String> {
        let Some(stored) = stored else { return Ok(None) };
        let (record, conflicts) = match (self, stored.phase()) {
            (_, Phase::Removed) => return Ok(None),
            (Self::Pause, _) if stored.state.phase == Phase::Paused => return Ok(None),
            // A pause must also get through while many runs are being made up.
            (Self::Pause, _) => {
                let plan = stored.plan().stopped(Phase::Paused);
                (name.record(&plan.state, Some(plan.deadline)), Conflicts::Changes)
            }
            (Self::Resume, Phase::Paused) => {
                let plan = stored.plan().resumed(*now, planted)?;
                (name.record(&plan.state, Some(plan.deadline)), Conflicts::ChangesAndRuns)
            }
            (Self::Resume, _) => return Ok(None),
            (Self::Trigger, _) => {
                // A handler may not expect the fraction of a second, which most schedules never have.
                let second = WallTime(now.0 - now.0 % 1_000_000);
                (name.extra_run(second, stored.state.time_format), Conflicts::Changes)
            }
            (Self::Remove, _) => {
                let plan = stored.plan().stopped(Phase::Removed);
                (name.record(&plan.state, None), Conflicts::ChangesAndRuns)
            }
        };
        Ok(Some(name.change(record, view.mark, conflicts)))
    }
}
