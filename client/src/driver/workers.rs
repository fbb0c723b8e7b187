//! What the driver does for workers: it starts their companion client, and registers the holds that timers need.

use std::sync::Arc;

use waltz_core_client::{ClientMachine, Draft, Partitions};
use waltz_protocol::id::{ClientId, PartitionId};
use waltz_runtime::{Runtime, Timer};

use super::{Driver, Handles, start};
use crate::callbacks::NoDatabase;
use crate::channel::call::Call;
use crate::channel::queue::call_queue;
use crate::client::Client;
use crate::shared::Shared;
use crate::telemetry::Telemetry;
use crate::workers::holds;

/// The limits of a companion's pending calls and their bytes. Workers bound their own appends far below these.
const COMPANION_PENDING: (usize, usize) = (1 << 20, 1 << 30);

impl Client {
    /// Starts another client of the same log, which mounts nothing yet.
    pub(crate) fn without_callbacks(&self, id: ClientId) -> Self {
        let (calls, receiver) = call_queue();
        let shared = Shared::new(COMPANION_PENDING.0, COMPANION_PENDING.1, Telemetry::silent());
        let handles = Handles {
            calls: receiver,
            weak: calls.downgrade(),
            shared: shared.clone(),
            hand_on_errors: true,
        };
        // If this client is closed, so is the new one.
        let _ = self.calls.send(Call::Companion(id, Box::new(handles)));
        Self { id, calls, shared, has_callbacks: false, ..self.clone() }
    }
}

impl<R: Runtime> Driver<R> {
    pub(super) fn start_companion(&self, id: ClientId, handles: Handles) {
        let config = self.config.clone().partitions(Partitions::none());
        let machine = ClientMachine::new(id, config.clone(), self.runtime.random())
            .append_only(true)
            .with_resolved_log(self.resolved_log);
        start(self.runtime.clone(), machine, config, Arc::new(NoDatabase::newest()), handles);
    }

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
