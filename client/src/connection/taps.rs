//! Taps pass the transactions that a client has applied on to its workers, which therefore need no feed of their own.
//!
//! A tap never slows the client down. If its buffer is full or the feed has no data, it leaves transactions out, and
//! its reader fetches them with a history query.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::Notify;
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::record::Run;

const BUFFER_BYTES: usize = 8 << 20;

#[derive(Debug, Default)]
pub(crate) struct Taps {
    open: Mutex<BTreeMap<PartitionId, Vec<Weak<Tap>>>>,
    /// Taps of another client, which are only woken.
    woken: Mutex<BTreeMap<PartitionId, Vec<Weak<Tap>>>>,
    count: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct Tap {
    /// Unique among the client's taps.
    pub(crate) number: u64,
    /// Wakes the reader.
    pub(crate) wake: Notify,
    buffer: Mutex<Tapped>,
}

#[derive(Debug, Default)]
pub(crate) struct Tapped {
    /// Ascending, possibly with gaps.
    pub(crate) runs: Vec<Run>,
    /// The end of what was applied, including what was left out.
    pub(crate) applied: Mark,
    bytes: usize,
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn add(taps: &mut Vec<Weak<Tap>>, tap: &Arc<Tap>) {
    taps.retain(|tap| tap.strong_count() > 0);
    taps.push(Arc::downgrade(tap));
}

impl Taps {
    /// Returns a number that is unique within the client.
    pub(crate) fn next_number(&self) -> u64 {
        self.count.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn open(&self, partition: PartitionId) -> Arc<Tap> {
        let number = self.next_number();
        let tap = Arc::new(Tap { number, wake: Notify::new(), buffer: Mutex::default() });
        add(locked(&self.open).entry(partition).or_default(), &tap);
        tap
    }

    /// Returns how many taps a partition had when its newest tap was opened.
    pub(crate) fn count_in(&self, partition: PartitionId) -> usize {
        locked(&self.open).get(&partition).map_or(0, Vec::len)
    }

    /// Wakes the reader of another client's tap whenever this client has applied transactions.
    pub(crate) fn wake_also(&self, partition: PartitionId, tap: &Arc<Tap>) {
        add(locked(&self.woken).entry(partition).or_default(), tap);
    }

    /// The client has applied a partition up to a mark. `runs` has the records that came with their data.
    pub(crate) fn applied(&self, partition: PartitionId, upto: Mark, runs: &[Run]) {
        for tap in
            locked(&self.open).get(&partition).into_iter().flatten().filter_map(Weak::upgrade)
        {
            let mut buffer = locked(&tap.buffer);
            buffer.applied = upto;
            if buffer.bytes < BUFFER_BYTES {
                buffer.bytes += runs.iter().map(|run| run.bytes.len()).sum::<usize>();
                buffer.runs.extend_from_slice(runs);
            }
            drop(buffer);
            tap.wake.notify_one();
        }
        let woken = locked(&self.woken);
        woken
            .get(&partition)
            .into_iter()
            .flatten()
            .filter_map(Weak::upgrade)
            .for_each(|tap| tap.wake.notify_one());
    }
}

impl Tap {
    pub(crate) fn take(&self) -> Tapped {
        std::mem::take(&mut locked(&self.buffer))
    }
}
