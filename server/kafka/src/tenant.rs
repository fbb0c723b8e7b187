//! Divides a listener's limited resources among tokens, so that the clients of one token can't use them up.
//!
//! The listener does not know which tokens exist, so the shares are not fixed: each holder may take up to three quarters
//! of what the others leave.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use waltz_core::codec::hash::stable_hash;
use waltz_core::planted::Planted;
use waltz_core::text::secret::Secret;

use crate::lock;
use crate::planted::KafkaBug;

/// All clients that present one token, or none. It stays the same when they disconnect and return.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Tenant(u64);

impl Tenant {
    /// The listener's own background work.
    pub(crate) const LISTENER: Self = Self(1);

    pub(crate) fn of(token: Option<&Secret>) -> Self {
        token.map_or(Self::default(), |token| Self(stable_hash(token.expose().bytes())))
    }
}

/// Returns how much more a holder of `held` may take while `free` is unused.
pub(crate) fn room(free: usize, held: usize, planted: Planted) -> usize {
    if planted.has(KafkaBug::OneTokenTakesAll) {
        return free;
    }
    free.saturating_mul(3).saturating_sub(held).div_ceil(4)
}

#[derive(Debug)]
struct Usage {
    free: usize,
    held: BTreeMap<Tenant, usize>,
    planted: Planted,
}

/// An amount of a resource, such as bytes or connections. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Pool(Arc<Mutex<Usage>>);

/// A part of a [`Pool`], which returns there when it is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    pool: Pool,
    tenant: Tenant,
    amount: usize,
}

impl Usage {
    fn of(&self, tenant: Tenant) -> (usize, usize) {
        let held = self.held.get(&tenant).copied().unwrap_or(0);
        (held, room(self.free, held, self.planted))
    }
}

impl Pool {
    pub(crate) fn new(amount: usize, planted: Planted) -> Self {
        Self(Arc::new(Mutex::new(Usage { free: amount, held: BTreeMap::new(), planted })))
    }

    /// Returns how much a tenant holds, and how much more it may take.
    pub(crate) fn usage(&self, tenant: Tenant) -> (usize, usize) {
        lock(&self.0).of(tenant)
    }

    /// Takes a positive amount, unless the tenant has no room for it.
    pub(crate) fn take(&self, tenant: Tenant, amount: usize) -> Option<Share> {
        let mut usage = lock(&self.0);
        let (held, room) = usage.of(tenant);
        (amount <= room).then(|| {
            usage.free -= amount;
            usage.held.insert(tenant, held + amount);
            Share { pool: self.clone(), tenant, amount }
        })
    }
}

impl Share {
    pub(crate) fn amount(&self) -> usize {
        self.amount
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut usage = lock(&self.pool.0);
        usage.free += self.amount;
        if let Some(held) = usage.held.remove(&self.tenant).filter(|held| *held > self.amount) {
            usage.held.insert(self.tenant, held - self.amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_leaves_a_quarter_of_what_it_finds_and_returns_what_it_drops() {
        let pool = Pool::new(64, Planted::NONE);
        let take_all = |tenant| Vec::from_iter(std::iter::from_fn(|| pool.take(Tenant(tenant), 1)));
        let taken = [7, 8, 9].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [48, 12, 3]);
        drop(taken);
        assert_eq!(pool.usage(Tenant(7)), (0, 48));
    }
}
