//! Watches, which collect the changes of individual locks from the client's feed to keep cached entities current.
//!
//! A watch buffers the transactions that changed its lock until its owner takes them. It does not buffer this client's
//! own transactions, those without data, or those beyond the memory limit. It records them in `missed`, and an owner
//! that lacks them reads the history.
#![cfg_attr(not(feature = "json"), expect(dead_code, reason = "only entities watch"))]

use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use waltz_protocol::id::{ClientId, CreationId, Mark, PartitionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::record::Run;

use crate::connection::channel::call::Call;
use crate::connection::client::Client;
use crate::values::transaction::Transaction;

/// How many bytes of transactions all watches of a client keep.
const KEPT_BYTES: usize = 16 << 20;

/// Where the feed of a partition is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct FeedPlace {
    /// Which log it follows, once that is known.
    pub(crate) log: Option<CreationId>,
    /// How often the feed has started. Each start may skip transactions.
    pub(crate) beginnings: u64,
    /// What was applied, while the partition is mounted.
    pub(crate) applied: Option<Mark>,
    /// How often the application's database was found to have gone back.
    pub(crate) rewinds: u64,
    /// Whether the database lacks some of what was applied.
    pub(crate) is_behind: bool,
}

/// The changes of a lock since they were last taken.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    /// The mark of the newest change that was not buffered.
    pub(crate) missed: Mark,
    /// The buffered changes, in order.
    pub(crate) kept: Vec<Transaction>,
}

impl Changed {
    fn bytes(&self) -> usize {
        self.kept.iter().map(Transaction::fed_bytes).sum()
    }
}

#[derive(Debug)]
struct Inbox {
    watch: u64,
    /// This client's transactions are not buffered, because the watch's owner already knows them.
    client: ClientId,
    changed: Changed,
    /// Waits in [`Watch::changed`].
    waker: Option<Waker>,
}

#[derive(Debug, Default)]
struct State {
    places: BTreeMap<PartitionId, FeedPlace>,
    inboxes: HashMap<(PartitionId, LockId), Vec<Inbox>>,
    numbered: u64,
    kept_bytes: usize,
}

/// All watches of a client.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    state: Mutex<State>,
    moved: Notify,
}

impl Watches {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn shift(&self, partition: PartitionId, shift: impl FnOnce(&mut FeedPlace)) {
        shift(self.state().places.entry(partition).or_default());
        self.moved.notify_waiters();
    }

    /// A partition's feed begins after a mark.
    pub(crate) fn attached(&self, partition: PartitionId, mark: Mark) {
        self.shift(partition, |place| {
            let was_behind = std::mem::take(&mut place.is_behind);
            place.rewinds += u64::from(!was_behind && place.applied > Some(mark));
            place.beginnings += 1;
            place.applied = Some(mark);
        });
        self.wake_all();
    }

    fn wake_all(&self) {
        // The order of the map must not decide the order of the wake-ups.
        let waiting = |inbox: &mut Inbox| Some((inbox.watch, inbox.waker.take()?));
        let wakers =
            BTreeMap::from_iter(self.state().inboxes.values_mut().flatten().filter_map(waiting));
        wakers.into_values().for_each(Waker::wake);
    }

    /// The database lacks transactions that were applied. That lasts until the feed begins again or an apply succeeds.
    pub(crate) fn went_back(&self, partition: PartitionId) {
        self.shift(partition, |place| {
            place.rewinds += u64::from(!std::mem::replace(&mut place.is_behind, true))
        });
    }

    /// A context has found that the database went back. The feed may have begun again since that context was started.
    pub(crate) fn count_rewind(&self, partition: PartitionId) {
        self.shift(partition, |place| place.rewinds += 1);
    }

    /// Records that the feed has skipped to `mark`, which counts as a new start. Returns the previous mark.
    pub(crate) fn skipped(&self, partition: PartitionId, mark: Mark) -> Mark {
        let before = self.place(partition).applied;
        self.attached(partition, mark);
        before.unwrap_or(mark)
    }

    /// Records that the partition's feed has ended.
    pub(crate) fn detached(&self, partition: PartitionId) {
        self.shift(partition, |place| place.applied = None);
        self.wake_all();
    }

    /// Records the id of the log that the feed follows, if it is known.
    pub(crate) fn follow(&self, partition: PartitionId, log: Option<CreationId>) {
        self.shift(partition, |place| place.log = log.or(place.log));
    }

    /// Passes newly applied transactions to the watches of their locks.
    pub(crate) fn applied(&self, partition: PartitionId, runs: &[Run], has_data: bool) {
        let Some(last) = runs.last() else { return };
        let mut state = self.state();
        let State { places, inboxes, kept_bytes, .. } = &mut *state;
        let place = places.entry(partition).or_default();
        place.applied = Some(last.last());
        place.is_behind = false;
        let watched = if inboxes.is_empty() { &[] } else { runs };
        let mut wakers = Vec::new();
        for record in watched.iter().flat_map(Run::records) {
            for (_, lock) in record.locks().filter(|(kind, _)| kind.changes()) {
                for inbox in inboxes.get_mut(&(partition, lock)).into_iter().flatten() {
                    wakers.extend(inbox.waker.take());
                    let bytes = *kept_bytes + record.plain_bytes();
                    let is_foreign = record.req_id().client != inbox.client;
                    if is_foreign && has_data && bytes <= KEPT_BYTES {
                        *kept_bytes = bytes;
                        inbox.changed.kept.push(Transaction::copy_of(&record));
                    } else {
                        *kept_bytes -= inbox.changed.bytes();
                        inbox.changed = Changed { missed: record.id().mark(), kept: Vec::new() };
                    }
                }
            }
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        self.moved.notify_waiters();
    }

    /// Ready when a feed moves after this call.
    pub(crate) fn moved(&self) -> Notified<'_> {
        self.moved.notified()
    }

    pub(crate) fn place(&self, partition: PartitionId) -> FeedPlace {
        self.state().places.get(&partition).copied().unwrap_or_default()
    }

    /// Returns the feed's position, and takes the changes that the given watches have collected up to it.
    pub(crate) fn take<'a>(
        &self,
        partition: PartitionId,
        watches: impl Iterator<Item = &'a Watch>,
    ) -> (FeedPlace, Vec<Changed>) {
        let mut state = self.state();
        let State { places, inboxes, kept_bytes, .. } = &mut *state;
        let take = |watch: &Watch| {
            let mut of_lock = inboxes.get_mut(&watch.name).into_iter().flatten();
            let inbox = of_lock.find(|inbox| inbox.watch == watch.number);
            let changed = std::mem::take(&mut inbox.expect("a watch has an inbox").changed);
            *kept_bytes -= changed.bytes();
            changed
        };
        (places.get(&partition).copied().unwrap_or_default(), watches.map(take).collect())
    }
}

/// Watches a lock until it is dropped.
#[derive(Debug)]
pub(crate) struct Watch {
    watches: Arc<Watches>,
    name: (PartitionId, LockId),
    number: u64,
}

impl Client {
    /// Has servers send all records from now on, even if the client has no callbacks.
    pub(crate) fn need_records(&self) {
        // A closed client needs nothing.
        let _ = self.calls.send(Call::NeedRecords);
    }
}

impl Watch {
    pub(crate) fn new(client: &Client, name: (PartitionId, LockId)) -> Self {
        let watches = client.shared.watches.clone();
        let mut state = watches.state();
        state.numbered += 1;
        let number = state.numbered;
        let inboxes = state.inboxes.entry(name).or_insert_with(|| Vec::with_capacity(1));
        inboxes.push(Inbox {
            watch: number,
            client: client.id(),
            changed: Changed::default(),
            waker: None,
        });
        drop(state);
        if number == 1 {
            client.need_records();
        }
        Self { watches, name, number }
    }

    /// Waits until the watch has a change, or may miss one: the feed has ended, or begun more often than `beginnings`.
    pub(crate) async fn changed(&self, beginnings: u64) {
        poll_fn(|cx| {
            let State { places, inboxes, .. } = &mut *self.watches.state();
            let mut of_lock = inboxes.get_mut(&self.name).into_iter().flatten();
            let inbox =
                of_lock.find(|inbox| inbox.watch == self.number).expect("a watch has an inbox");
            let place = places.get(&self.name.0).copied().unwrap_or_default();
            let may_miss = place.applied.is_none() || place.beginnings != beginnings;
            if may_miss || inbox.changed.missed > Mark::NONE || !inbox.changed.kept.is_empty() {
                return Poll::Ready(());
            }
            inbox.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// The mark of the newest change that has not been taken.
    pub(crate) fn newest(&self) -> Mark {
        let state = self.watches.state();
        let inbox = state.inboxes[&self.name].iter().find(|inbox| inbox.watch == self.number);
        let Changed { missed, kept } = &inbox.expect("a watch has an inbox").changed;
        kept.last().map_or(*missed, |last| last.id().mark())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut state = self.watches.state();
        let State { inboxes, kept_bytes, .. } = &mut *state;
        let of_lock = inboxes.get_mut(&self.name).expect("a watch has an inbox");
        for inbox in of_lock.extract_if(.., |inbox| inbox.watch == self.number) {
            *kept_bytes -= inbox.changed.bytes();
        }
        if of_lock.is_empty() {
            inboxes.remove(&self.name);
        }
    }
}
