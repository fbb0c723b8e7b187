//! Records the errors of an instance's calls, with what was true of the log meanwhile, for `checks/refusals.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use waltz_client::classify::Classify;
use waltz_client::{Mark, PartitionId};

use crate::operations::{Needs, Operations, Refused};
use crate::witness::Witness;

/// How often an instance has left some partitions unmounted.
#[derive(Debug, Default)]
pub(super) struct Narrowed {
    /// How many such periods have begun.
    pub(super) times: AtomicU64,
    /// How many have not ended.
    pub(super) now: AtomicU64,
}

/// Begins the calls of one instance; clones share it.
#[derive(Clone)]
pub(super) struct Calls {
    pub(super) operations: Operations,
    pub(super) witness: Witness,
    pub(super) narrowed: Arc<Narrowed>,
}

/// A call in progress.
pub(super) struct Call<'a> {
    calls: &'a Calls,
    partition: PartitionId,
    needs: Needs,
    committed: Mark,
    /// How many periods with unmounted partitions had ended when the call began.
    widened: u64,
}

impl Calls {
    /// The newest transaction that any client knows to be committed. An application may learn that from another one.
    pub(super) fn committed(&self, partition: PartitionId) -> Mark {
        self.witness.newest(partition).max(self.operations.acknowledged(partition))
    }

    pub(super) fn begin(&self, partition: PartitionId, needs: Needs) -> Call<'_> {
        let Narrowed { times, now } = &*self.narrowed;
        let widened = times.load(Ordering::Relaxed) - now.load(Ordering::Relaxed);
        Call { calls: self, partition, needs, committed: self.committed(partition), widened }
    }
}

impl Call<'_> {
    /// Whether the instance has left some partitions unmounted since the call began.
    pub(super) fn was_narrowed(&self) -> bool {
        self.calls.narrowed.times.load(Ordering::Relaxed) > self.widened
    }

    /// Records the error that the call has returned.
    pub(super) fn fails(&self, error: &impl Classify) {
        let Self { calls, partition, needs, committed, .. } = *self;
        calls.operations.refused(Refused {
            partition,
            needs,
            kind: error.kind(),
            text: error.to_string(),
            committed,
            trimmed: calls.witness.start(partition),
            was_narrowed: self.was_narrowed(),
        });
    }
}
