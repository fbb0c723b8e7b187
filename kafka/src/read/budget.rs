//! Divides a listener's memory and connections among its cursors.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{Result, unavailable};

/// The smallest and the largest window of a cursor. The largest holds two responses of Kafka's default size.
const MIN_WINDOW: usize = 8 << 10;
const MAX_WINDOW: usize = 2 << 20;

#[derive(Debug)]
pub(crate) struct ReadBudget {
    /// A permit stands for [`MIN_WINDOW`] bytes of a window.
    memory: Arc<Semaphore>,
    /// This many permits are handed out only as the smallest windows.
    reserved: usize,
    feeds: Arc<Semaphore>,
}

/// What one cursor may use, until it is dropped.
#[derive(Debug)]
pub(super) struct Allowance {
    memory: OwnedSemaphorePermit,
    _feed: Arc<OwnedSemaphorePermit>,
}

impl Allowance {
    /// The cursor buffers this many bytes as record batches, and about as many in its feed.
    pub(super) fn window(&self) -> usize {
        self.memory.num_permits() * MIN_WINDOW
    }
}

impl ReadBudget {
    pub(crate) fn new(bytes: u64, feeds: usize) -> Self {
        let windows = (bytes / 2 / MIN_WINDOW as u64).clamp(1, 1 << 28) as usize;
        Self {
            memory: Arc::new(Semaphore::new(windows)),
            reserved: windows / 4,
            feeds: Arc::new(Semaphore::new(feeds)),
        }
    }

    /// Grants equal allowances to cursors that share a connection. They get at most an eighth of the unreserved
    /// memory that is free, so windows shrink as a listener gets busy.
    pub(super) fn grant(&self, cursors: usize) -> Result<Vec<Allowance>> {
        let feed = Arc::new(self.feeds.clone().try_acquire_owned().map_err(|_| {
            unavailable("the listener has no connections left for reading; raise ulimit -n and limits.connections_per_address")
        })?);
        let spare = self.memory.available_permits().saturating_sub(self.reserved);
        let each = (spare / 8 / cursors.max(1)).clamp(1, MAX_WINDOW / MIN_WINDOW);
        let allowance = |_| match self.memory.clone().try_acquire_many_owned(each as u32) {
            Ok(memory) => Ok(Allowance { memory, _feed: feed.clone() }),
            Err(_) => Err(unavailable(
                "the listener has no memory left for reading; raise kafka.read_memory",
            )),
        };
        (0..cursors).map(allowance).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_shrink_before_readers_are_refused_and_never_exceed_the_memory() {
        let budget = ReadBudget::new(256 << 20, usize::from(u16::MAX));
        let granted: Vec<_> = std::iter::from_fn(|| budget.grant(4).ok()).flatten().collect();
        assert!(granted.len() >= 4096, "{}", granted.len());
        assert!(granted.iter().map(Allowance::window).sum::<usize>() <= 128 << 20);
        drop(granted);
        assert_eq!(budget.grant(4).unwrap()[0].window(), MAX_WINDOW);
    }
}
