//! A second client, without callbacks, for the workers of a client that has callbacks.
//!
//! A client sees a transaction, and completes its own appends, only once its callbacks have applied them. A worker must
//! answer roll calls and notice evictions while the application is slow or blocked, so it reads and appends through
//! the companion. The companion mounts the same partitions of the same logs.

use std::sync::Arc;
use std::time::Duration;

use waltz_core_client::{Obstacle, Partitions};
use waltz_protocol::id::{ClientId, PartitionId};
use waltz_workers::queue::roster::mix;

use super::registry::Registry;
use crate::connection::channel::call::Call;
use crate::connection::client::Client;
use crate::connection::driver::CompanionScope;
use crate::connection::shared::Shared;
use crate::connection::taps::locked;

/// The time between two comparisons of the companion's partitions with its owner's.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);

/// Closes the companion when the last worker has dropped it.
#[derive(Debug)]
pub(crate) struct Companion(pub(super) Client);

impl Companion {
    /// Starts a client of the owner's log that mounts nothing.
    pub(super) fn unmounted(owner: &Client) -> Self {
        let id = ClientId(mix(owner.id().0 ^ mix(owner.shared.taps.next_number())));
        Self(owner.companion(id, CompanionScope::SameLog))
    }

    /// Returns the client's companion, and starts it if necessary. A client without callbacks needs none.
    pub(super) fn of(owner: &Client) -> Option<Arc<Self>> {
        if !owner.has_callbacks {
            return None;
        }
        let registry = owner.shared.extensions.get::<Registry>();
        let mut known = locked(&registry.companion);
        known.upgrade().or_else(|| {
            let companion = Arc::new(Self::unmounted(owner));
            // A closed client drops the task.
            let _ = owner
                .calls
                .send(Call::Spawn(Box::pin(follow(companion.0.clone(), owner.shared.clone()))));
            *known = Arc::downgrade(&companion);
            Some(companion)
        })
    }
}

impl Drop for Companion {
    fn drop(&mut self) {
        drop(self.0.clone().close());
    }
}

/// The partitions that a client mounts and whose feed has not ended.
fn usable_partitions(shared: &Shared) -> Vec<PartitionId> {
    let usable = shared.inspect(|machine| {
        let has_ended = |partition| {
            let progress = machine.progress(partition);
            progress.is_none_or(|it| matches!(it.obstacle, Some(Obstacle::Ended(_))))
        };
        machine.attached_partitions().filter(|one| !has_ended(*one)).collect()
    });
    usable.unwrap_or_default()
}

/// Keeps the companion's partitions equal to its owner's, until it is closed. A feed that has ended, as after a recovery
/// by force, is left out for one round, and so begins anew.
async fn follow(companion: Client, owner: Arc<Shared>) {
    let mut chosen = Vec::new();
    loop {
        let usable = usable_partitions(&companion.shared);
        let mut wanted = usable_partitions(&owner);
        wanted
            .retain(|one| usable.binary_search(one).is_ok() || chosen.binary_search(one).is_err());
        if wanted != chosen {
            let partitions: Partitions = wanted.iter().copied().collect();
            if companion.set_partitions(partitions).await.is_ok() {
                chosen = wanted;
            }
        }
        if companion.pause(FOLLOW_INTERVAL).await.is_err() {
            return;
        }
    }
}
