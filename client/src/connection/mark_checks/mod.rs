//! Mark checks compare the mark that the application's database has stored with what the client has applied. A database
//! can lose transactions, as when an asynchronous standby is promoted, and a quiet partition has no apply to notice that.
//!
//! A partition's applier runs the checks between batches, and restarts the feed if the database is behind. Checks are
//! requested by `background`, by the `calls` that wait until something is applied, and by jobs. This module has the state
//! that they share.

pub(crate) mod background;
mod calls;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use waltz_protocol::id::PartitionId;
use waltz_protocol::time::Time;
use waltz_runtime::Clock;

use crate::connection::channel::call::Call;
use crate::connection::channel::queue::CallSender;

/// A logical time, which orders requests and the starts of database accesses.
pub(crate) type Stamp = u64;

/// The outcome of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checked {
    /// If the database has gone back, the partition's [`FeedPlace`](crate::connection::watches::FeedPlace) says so.
    Done,
    Unsupported,
    Failed,
}

/// A request for a mark check. Any check that begins after `since` answers it.
pub(crate) struct CheckRequest {
    pub(crate) since: Stamp,
    pub(crate) done: oneshot::Sender<Checked>,
}

/// Sends a request at once, and returns the future of its outcome.
fn request(
    calls: &CallSender,
    partition: PartitionId,
    since: Stamp,
) -> impl Future<Output = Checked> + use<> {
    let (done, checked) = oneshot::channel();
    // If the queue is closed, the call is dropped, which closes its reply channel.
    drop(calls.send(Call::CheckDatabase(partition, CheckRequest { since, done })));
    async { checked.await.unwrap_or(Checked::Failed) }
}

/// How a partition's applier uses the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Start,
    Apply,
    Check { began: Time },
}

#[derive(Debug, Default)]
struct Entry {
    access: Option<Access>,
    /// When the last access began that has found the database current.
    confirmed: Stamp,
    /// Why the last check has failed, unless a later access has succeeded.
    failure: Option<String>,
    is_unsupported: bool,
}

#[derive(Debug, Default)]
struct State {
    last_stamp: Stamp,
    /// When a partition last found that the database went back.
    went_back: Stamp,
    partitions: BTreeMap<PartitionId, Entry>,
}

impl State {
    fn stamp(&mut self) -> Stamp {
        self.last_stamp += 1;
        self.last_stamp
    }
}

#[derive(Debug)]
struct Settings {
    clock: Clock,
    /// How long a check may take.
    timeout: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct MarkChecks {
    /// Missing if the client has no application whose marks are checked.
    settings: OnceLock<Settings>,
    state: Mutex<State>,
    urgent: Notify,
}

impl MarkChecks {
    pub(crate) fn enable(&self, clock: Clock, timeout: Duration) {
        self.settings.get_or_init(|| Settings { clock, timeout });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stamp(&self) -> Stamp {
        self.state().stamp()
    }

    fn update(&self, partition: PartitionId, change: impl FnOnce(&mut Entry)) {
        change(self.state().partitions.entry(partition).or_default());
    }

    /// Tests a partition's entry. It is `false` if the callbacks don't report that partition's mark.
    fn is_checked_and(&self, partition: PartitionId, test: impl FnOnce(&Entry) -> bool) -> bool {
        self.state().partitions.get(&partition).is_some_and(|it| !it.is_unsupported && test(it))
    }

    fn is_applying(&self, partition: PartitionId) -> bool {
        self.is_checked_and(partition, |entry| entry.access == Some(Access::Apply))
    }

    pub(crate) fn begin(&self, partition: PartitionId, access: Access) -> Stamp {
        let mut state = self.state();
        state.partitions.entry(partition).or_default().access = Some(access);
        state.stamp()
    }

    /// Ends an access. `confirmed` is its stamp, if it has found the database current.
    pub(crate) fn end(&self, partition: PartitionId, confirmed: Option<Stamp>) {
        self.update(partition, |entry| match confirmed {
            Some(stamp) => (entry.access, entry.confirmed, entry.failure) = (None, stamp, None),
            None => entry.access = None,
        });
    }

    pub(crate) fn failed(&self, partition: PartitionId, reason: String) {
        self.update(partition, |entry| entry.failure = Some(reason));
    }

    pub(crate) fn unsupported(&self, partition: PartitionId) {
        self.update(partition, |entry| entry.is_unsupported = true);
    }

    /// Has all partitions checked now, because of an error that a failover may have caused.
    pub(crate) fn check_all(&self) {
        self.urgent.notify_one();
    }

    /// Distrusts every partition until it is checked, because one has found that the database went back.
    pub(crate) fn went_back(&self) {
        let mut state = self.state();
        state.went_back = state.stamp();
        self.check_all();
    }

    /// Returns why the database may lack transactions that were applied, if there is a reason to think so.
    pub(crate) fn doubt(&self, partition: PartitionId) -> Option<String> {
        let Settings { clock, timeout } = self.settings.get()?;
        let state = self.state();
        match state.partitions.get(&partition).filter(|entry| !entry.is_unsupported)? {
            Entry { failure: Some(reason), .. } => {
                Some(format!("the database's mark can't be read: {reason}"))
            }
            Entry { access: Some(Access::Check { began }), .. }
                if clock.now().since(*began) >= *timeout =>
            {
                Some(format!("reading the database's mark takes over {timeout:?}"))
            }
            entry => (entry.confirmed < state.went_back)
                .then(|| "the database went back, and its mark has to be read again".to_owned()),
        }
    }
}
