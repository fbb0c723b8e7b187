//! The calls of a driver whose application has a shared database: for trials, and for feeds that rest.

use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;

use super::{ClientMachine, attached};
use crate::call::CallId;
use crate::io::{Attachment, ClientEffect};
use crate::partition::Partition;
use crate::trial::{TrialAppend, TrialVerdict};

impl ClientMachine {
    /// Declares that the driver executes all contexts in trials, whose records write this lock.
    #[must_use]
    pub fn with_trial_lock(mut self, lock: Option<LockId>) -> Self {
        self.base.trial_lock = lock;
        self
    }

    /// Makes each feed collect transactions until `interval` after the start of its last batch, unless something waits
    /// for them. All instances that share a database should have the same interval.
    #[must_use]
    pub fn with_batch_interval(mut self, interval: Duration) -> Self {
        self.base.batch_interval = interval;
        self
    }

    /// Whether the machine still waits for the result of a context's execution.
    pub fn is_executing(&self, partition: PartitionId, call: CallId) -> bool {
        self.partitions.get(&partition).is_some_and(|it| it.is_executing(call))
    }

    /// Answers [`ClientEffect::Execute`] for all contexts of a trial that have records.
    pub fn append_trial(
        &mut self,
        now: Time,
        id: PartitionId,
        append: TrialAppend,
        effects: &mut Vec<ClientEffect>,
    ) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        self.base.now = now;
        partition.append_trial(&mut self.base, append);
        effects.append(&mut self.base.effects);
        self.touched.insert(id);
    }

    /// The outcome of the partition's latest [`Self::append_trial`], once it has one.
    pub fn trial_verdict(&self, partition: PartitionId) -> Option<TrialVerdict> {
        let partition = self.partitions.get(&partition);
        partition.map_or(Some(TrialVerdict::Unconfirmed), Partition::trial_verdict)
    }

    /// The transactions after `mark` that were received and are not applied yet.
    pub fn buffered_after(&self, partition: PartitionId, mark: Mark) -> Vec<Run> {
        self.partitions.get(&partition).map(|it| it.buffered_after(mark)).unwrap_or_default()
    }

    /// Says after each batch whether another instance applies the partition. The feed then rests between batches.
    pub fn set_observing(&mut self, attachment: Attachment, is_observing: bool) {
        if let Some(partition) = attached(&mut self.partitions, attachment) {
            partition.set_observing(self.base.now, is_observing);
        }
    }

    /// Keeps a partition's feed from resting until `mark` is applied.
    pub fn hurry(&mut self, id: PartitionId, mark: Mark) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.hurry(mark);
            self.touched.insert(id);
        }
    }
}
