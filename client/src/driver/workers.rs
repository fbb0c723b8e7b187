//! Registers the retention holds that the timers of workers need.

use waltz_core_client::Draft;
use waltz_protocol::id::PartitionId;
use waltz_runtime::{Runtime, Timer};

use super::Driver;
use crate::workers::holds;

impl<R: Runtime> Driver<R> {
    #[inline]
    pub(super) fn register_holds(&mut self, partition: PartitionId, draft: &Draft) {
        if draft.labels.is_empty() && draft.labels.preceding.is_empty() {
            return;
        }
        for worker in self.holds.needed(partition, draft, || self.timer.now()) {
            if let Some(client) = self.handle() {
                self.runtime.spawn(holds::register(client, partition, worker));
            }
        }
    }
}
