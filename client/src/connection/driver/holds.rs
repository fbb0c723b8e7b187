//! Registers a worker's retention hold when a client appends a timer or message for it. Otherwise a worker that has
//! never started would not be listed, and retention would drop its timers.

use std::collections::BTreeSet;
use std::time::Duration;

use waltz_core_client::Draft;
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::time::Time;
use waltz_runtime::{Runtime, Timer};

use crate::connection::client::Client;
use crate::connection::driver::Driver;
use crate::values::envelope::{MESSAGE, STATE_CONSUMER, TIMER, is_valid_name};
use crate::values::error::OperateError;

/// A hold is registered again after this time, because an operator may have removed it.
const REMEMBERED: Duration = Duration::from_secs(60);
const ATTEMPTS: u32 = 8;

/// The holds that this client has registered recently.
#[derive(Debug, Default)]
pub(super) struct Holds {
    known: BTreeSet<(PartitionId, String)>,
    since: Time,
}

impl Holds {
    /// Returns the workers for which the caller has to [`register`] a hold.
    #[inline]
    fn needed(
        &mut self,
        partition: PartitionId,
        draft: &Draft,
        now: impl Fn() -> Time,
    ) -> Vec<String> {
        let mut needed = Vec::new();
        for Draft { labels, .. } in draft.members() {
            if matches!(labels.event(), Some(TIMER | MESSAGE))
                && let Some(worker) = labels.get("worker").filter(|name| is_valid_name(name))
            {
                let now = now();
                if now.since(self.since) >= REMEMBERED {
                    *self = Self { known: BTreeSet::new(), since: now };
                }
                if self.known.insert((partition, worker.to_owned())) {
                    needed.push(worker.to_owned());
                }
            }
        }
        needed
    }
}

/// Registers a worker's retention hold. An existing hold is not moved.
async fn register(client: Client, partition: PartitionId, worker: String) {
    let consumer = format!("{STATE_CONSUMER}{worker}");
    for attempt in 1..=ATTEMPTS {
        match client.advance(partition, consumer.clone(), Mark::NONE, None).await {
            // The request was sent with the append, and the node carries it out after the client has closed.
            Ok(()) | Err(OperateError::Closed) => return,
            Err(_)
                if attempt < ATTEMPTS
                    && client.pause(Duration::from_millis(10 << attempt)).await.is_ok() => {}
            Err(error) => {
                let text =
                    "retention may drop timers and messages if their worker has never started";
                return tracing::warn!(worker, %partition, %error, "{text}");
            }
        }
    }
}

impl<R: Runtime> Driver<R> {
    #[inline]
    pub(super) fn register_holds(&mut self, partition: PartitionId, draft: &Draft) {
        if draft.labels.is_empty() && draft.labels.preceding.is_empty() {
            return;
        }
        for worker in self.holds.needed(partition, draft, || self.timer.now()) {
            if let Some(client) = self.handle() {
                self.runtime.spawn(register(client, partition, worker));
            }
        }
    }
}
