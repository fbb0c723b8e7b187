//! Divides a listener's memory and connections among its cursors and its unsent responses.

use std::sync::Arc;

use tokio::sync::SemaphorePermit;
use waltz_client::Planted;

use crate::Caller;
use crate::error::{Disconnect, Result, unavailable};
use crate::tenant::{Pool, Share, Tenant};

/// The smallest and the largest window of a cursor. The largest holds two responses of Kafka's default size.
const MIN_WINDOW: usize = 8 << 10;
const MAX_WINDOW: usize = 2 << 20;
/// A response up to this size is not counted, like the buffers that every connection has.
const SHORT_RESPONSE: usize = 8 << 10;

#[derive(Debug)]
pub(crate) struct ReadBudget {
    memory: Pool,
    feeds: Pool,
}

/// What one cursor and its unsent records may use, until it is dropped.
#[derive(Debug)]
pub(super) struct Allowance {
    memory: Share,
    _feed: Arc<Share>,
}

/// Counts a response towards the budget, until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Unsent<'a> {
    _memory: Option<Share>,
    _excess: Option<SemaphorePermit<'a>>,
}

impl Allowance {
    /// The cursor has this many bytes as record batches, including those in a response, and about as many in its feed.
    pub(super) fn window(&self) -> usize {
        self.memory.amount() / 2
    }
}

impl ReadBudget {
    pub(crate) fn new(bytes: u64, feeds: usize, planted: Planted) -> Self {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX).max(4 * MIN_WINDOW);
        Self { memory: Pool::new(bytes, planted), feeds: Pool::new(feeds, planted) }
    }

    /// Grants equal allowances to cursors that share a connection. A third of the tenant's memory is handed out only as
    /// the smallest windows. The cursors get a fifth of the rest that is free, so windows shrink as a tenant gets busy.
    pub(super) fn grant(&self, tenant: Tenant, cursors: usize) -> Result<Vec<Allowance>> {
        let feed = Arc::new(self.feeds.take(tenant, 1).ok_or_else(|| {
            unavailable("its token has used its share of the listener's connections for reading; raise ulimit -n and limits.connections_per_address")
        })?);
        let (held, room) = self.memory.usage(tenant);
        let spare = room.saturating_sub((held + room) / 3);
        let window = (spare / 5 / 2 / cursors.max(1)).clamp(MIN_WINDOW, MAX_WINDOW);
        let allowance = |_| match self.memory.take(tenant, 2 * window) {
            Some(memory) => Ok(Allowance { memory, _feed: feed.clone() }),
            None => Err(unavailable(
                "its token has used its share of the listener's memory for reading; raise kafka.read_memory",
            )),
        };
        (0..cursors).map(allowance).collect()
    }

    /// Counts the bytes of a response that are not record batches. Each token may have one response that does not fit,
    /// so that no response is too long for ever.
    pub(crate) fn hold<'a>(
        &self,
        caller: &'a Caller,
        bytes: usize,
    ) -> Result<Unsent<'a>, Disconnect> {
        if bytes <= SHORT_RESPONSE {
            return Ok(Unsent::default());
        }
        if let Some(memory) = self.memory.take(caller.tenant, bytes) {
            return Ok(Unsent { _memory: Some(memory), _excess: None });
        }
        let excess = caller.excess.try_acquire().map_err(|_| Disconnect::UnreadResponses)?;
        Ok(Unsent { _memory: None, _excess: Some(excess) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_shrink_before_readers_are_refused_and_leave_memory_for_other_tenants() {
        let budget = ReadBudget::new(256 << 20, usize::from(u16::MAX), Planted::NONE);
        let grant = |tenant| budget.grant(tenant, 4);
        let granted: Vec<_> =
            std::iter::from_fn(|| grant(Tenant::default()).ok()).flatten().collect();
        assert!(granted.len() >= 4000, "{}", granted.len());
        assert!(granted.iter().map(Allowance::window).sum::<usize>() <= 96 << 20);
        assert!(grant(Tenant::LISTENER).unwrap()[0].window() > MAX_WINDOW / 4);
        drop(granted);
        assert_eq!(grant(Tenant::default()).unwrap()[0].window(), MAX_WINDOW);
    }
}
