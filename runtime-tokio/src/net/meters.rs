//! Per-client rate limiters, each shared by all connections of one client. A client is identified by its certificate,
//! or else by its IP address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::time::Instant;
use waltz_protocol::access::Identity;
use waltz_protocol::access::rate::{Meter, Rates};
use waltz_protocol::time::Time;

/// Who sends over a connection.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Client {
    /// Whoever has this certificate.
    Identity(String),
    /// Whoever is there, and has none.
    Address(IpAddr),
}

/// The meters of the clients that are connected.
#[derive(Debug)]
pub(super) struct Meters {
    rates: Rates,
    meters: Mutex<HashMap<Client, Weak<SharedMeter>>>,
}

/// What one client may bring, over however many connections.
#[derive(Debug)]
pub(super) struct SharedMeter {
    meter: Mutex<Meter>,
    /// The origin of its time.
    since: Instant,
}

impl Meters {
    pub(super) fn new(rates: Rates) -> Self {
        Self { rates, meters: Mutex::default() }
    }

    /// The meter of whoever is at the other end; none where clients may be as fast as they can.
    pub(super) fn of(
        &self,
        identity: Option<&Identity>,
        address: IpAddr,
    ) -> Option<Arc<SharedMeter>> {
        if self.rates == Rates::default() {
            return None;
        }
        let client = match identity {
            Some(identity) => Client::Identity(identity.to_string()),
            None => Client::Address(address),
        };
        let mut meters = lock(&self.meters);
        if let Some(meter) = meters.get(&client).and_then(Weak::upgrade) {
            return Some(meter);
        }
        meters.retain(|_, meter| meter.strong_count() > 0);
        let meter = Arc::new(SharedMeter::new(self.rates));
        meters.insert(client, Arc::downgrade(&meter));
        Some(meter)
    }
}

impl SharedMeter {
    pub(super) fn new(rates: Rates) -> Self {
        Self { meter: Mutex::new(Meter::new(rates)), since: Instant::now() }
    }

    /// How long to wait before the next frame.
    pub(super) fn wait(&self) -> Duration {
        let ready_at = lock(&self.meter).ready_at();
        ready_at.since(self.now())
    }

    /// A frame of so many bytes has come.
    pub(super) fn on_frame(&self, bytes: usize) {
        let now = self.now();
        lock(&self.meter).on_frame(now, bytes as u64);
    }

    fn now(&self) -> Time {
        Time::ZERO + self.since.elapsed()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while it holds the lock.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
