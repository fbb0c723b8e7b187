//! A small bank for tests of carriers: each partition has a purse, which sends money to the others.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use waltz_client::legacy::{Delivery, Origin, Recipient};
use waltz_client::{
    CallbackError, Client, ClientCallbacks, Decided, Json, Mark, PartitionId, PartitionLocalLock,
    Transaction, TransactionBuilder,
};

pub(crate) const OPENING: i64 = 1000;

/// What happened in a purse's partition. Each partition has one purse.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Event {
    Sent { to: PartitionId, cents: i64 },
    Received { cents: i64, origin: Origin },
    Returned { to: PartitionId, cents: i64, origin: Origin },
}

/// What one instance has applied. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Purses(pub(crate) Arc<Inner>);

#[derive(Debug, Default)]
pub(crate) struct Inner {
    state: Mutex<State>,
    /// Refuses whatever comes.
    pub(crate) closed: AtomicBool,
    /// Can't decide.
    pub(crate) broken: AtomicBool,
    /// Does not store what it has received.
    pub(crate) forgets: AtomicBool,
    /// How many transactions were looked at.
    pub(crate) looked_at: AtomicU64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    cents: BTreeMap<PartitionId, i64>,
    pub(crate) received: BTreeMap<(PartitionId, PartitionId), Origin>,
    pub(crate) applied: BTreeMap<PartitionId, Mark>,
}

impl Purses {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn cents(&self, partition: PartitionId) -> i64 {
        OPENING + self.state().cents.get(&partition).copied().unwrap_or_default()
    }

    pub(crate) async fn send(
        &self,
        client: &Client,
        from: PartitionId,
        to: PartitionId,
        cents: i64,
    ) -> Mark {
        let purses = self.clone();
        let sent = client.submit_fn(from, move |mut builder| {
            let purses = purses.clone();
            async move {
                assert!(purses.cents(from) >= cents, "the tests send what there is");
                builder.write_lock(purse()).data(&Json, &Event::Sent { to, cents })?;
                Ok(builder.commit(()))
            }
        });
        let Decided { id, .. } = sent.await.expect("it is sent");
        Mark::at(id.expect("it is committed"))
    }
}

pub(crate) fn purse() -> PartitionLocalLock {
    PartitionLocalLock::new("purse", 0)
}

impl ClientCallbacks for Purses {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.state().applied.get(&partition).copied().unwrap_or_default())
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let event: Event = transaction.data(&Json).await?;
        let partition = transaction.partition();
        let (cents, origin) = match event {
            Event::Sent { cents, .. } => (-cents, None),
            Event::Received { cents, origin } => (cents, Some(origin)),
            Event::Returned { origin, .. } => (0, Some(origin)),
        };
        let mut state = self.state();
        *state.cents.entry(partition).or_default() += cents;
        if let Some(origin) = origin.filter(|_| !self.0.forgets.load(Ordering::Relaxed)) {
            state.received.insert((partition, origin.partition), origin);
        }
        state.applied.insert(partition, transaction.id().mark());
        Ok(())
    }
}

impl Recipient for Purses {
    async fn destinations(
        &self,
        sent: &Transaction,
        partitions: u32,
    ) -> Result<Vec<PartitionId>, CallbackError> {
        self.0.looked_at.fetch_add(1, Ordering::Relaxed);
        Ok(match sent.data(&Json).await? {
            Event::Sent { to, .. } | Event::Returned { to, .. } => {
                assert!(to.0 < partitions);
                vec![to]
            }
            Event::Received { .. } => Vec::new(),
        })
    }

    async fn last_received(
        &self,
        at: PartitionId,
        from: PartitionId,
    ) -> Result<Option<Origin>, CallbackError> {
        Ok(self.state().received.get(&(at, from)).copied())
    }

    async fn receive(
        &self,
        delivery: &Delivery,
        builder: &mut TransactionBuilder,
    ) -> Result<(), CallbackError> {
        if self.0.broken.load(Ordering::Relaxed) {
            return Err("nobody can tell".into());
        }
        let origin = delivery.origin;
        let event = match delivery.sent.data(&Json).await? {
            Event::Sent { cents, .. } if self.0.closed.load(Ordering::Relaxed) => {
                Event::Returned { to: origin.partition, cents, origin }
            }
            // What comes back is always taken.
            Event::Sent { cents, .. } | Event::Returned { cents, .. } => {
                Event::Received { cents, origin }
            }
            Event::Received { .. } => return Err("nothing was sent".into()),
        };
        builder.append_lock(purse()).data(&Json, &event)?;
        Ok(())
    }
}
