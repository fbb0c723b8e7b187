//! Divides a listener's connections among tokens, and keeps connections without a token from using up the rest.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use waltz_client::Planted;
use waltz_runtime::Clock;

use crate::error::Disconnect;
use crate::tenant::{Pool, Share, Tenant};

/// How long a connection may stay unauthenticated while such connections fill their reserve.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(2);
/// One in this many connections is reserved for clients that have not authenticated yet.
const RESERVED: usize = 9;

/// The connections of one listener.
#[derive(Debug)]
pub(crate) struct Admission {
    authenticated: Pool,
    unauthenticated: AtomicUsize,
    reserve: usize,
}

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit<'a> {
    admission: &'a Admission,
    /// Set once the connection has authenticated.
    share: OnceLock<Share>,
}

impl Admission {
    /// `limit` is the number of connections that the listener's socket accepts at a time.
    pub(crate) fn new(limit: usize, planted: Planted) -> Self {
        let reserve = limit.div_ceil(RESERVED);
        Self {
            authenticated: Pool::new(limit - reserve, planted),
            unauthenticated: 0.into(),
            reserve,
        }
    }

    pub(crate) fn admit(&self) -> Permit<'_> {
        self.unauthenticated.fetch_add(1, Relaxed);
        Permit { admission: self, share: OnceLock::new() }
    }
}

impl Permit<'_> {
    /// Counts the connection towards a token's share from now on.
    pub(crate) fn assign(&self, tenant: Tenant) -> Result<(), Disconnect> {
        let share = self.admission.authenticated.take(tenant, 1);
        let share = share.ok_or(Disconnect::TooManyConnections)?;
        self.share.set(share).expect("a connection authenticates once");
        self.admission.unauthenticated.fetch_sub(1, Relaxed);
        Ok(())
    }

    /// Completes when the connection has to make room for others. It never does after [`Self::assign`].
    pub(crate) async fn evicted(&self, clock: &Clock) -> Disconnect {
        loop {
            clock.sleep(CROWDED_TIMEOUT).await;
            if self.share.get().is_some() {
                return std::future::pending().await;
            }
            if self.admission.unauthenticated.load(Relaxed) >= self.admission.reserve {
                return Disconnect::Unauthenticated;
            }
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if self.share.get().is_none() {
            self.admission.unauthenticated.fetch_sub(1, Relaxed);
        }
    }
}
