//! A simulated object store, which all hosts share and which survives their crashes.
//!
//! Writes are atomic. Requests have latency, are occasionally slow or fail, and are refused during an outage. A failed
//! write may still have taken effect.
//!
//! A *tardy* store is eventually consistent: it may also apply a failed write later, and lists new objects with a
//! delay.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use waltz_core::time::{Random, Time};

use crate::alarm::VirtualTime;
use crate::chance::{Chance, Latency};
use crate::trace::{Event, Trace};

/// The latency and fault rates of the simulated store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreQuality {
    /// How long a request takes.
    pub latency: Latency,
    /// How often one is slow.
    pub slow: Chance,
    /// How long a slow one takes.
    pub slow_latency: Latency,
    /// How often one fails.
    pub failing: Chance,
    /// Every request is refused.
    pub is_away: bool,
    /// How long it takes for that, if it is tardy.
    pub tardy: Option<Latency>,
}

impl Default for StoreQuality {
    /// Nothing fails or is slow.
    fn default() -> Self {
        Self {
            latency: Latency::micros(1_000, 30_000),
            slow: Chance::NEVER,
            slow_latency: Latency::micros(100_000, 1_000_000),
            failing: Chance::NEVER,
            is_away: false,
            tardy: None,
        }
    }
}

/// Why a request to the simulated store failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreError {
    /// The store is away.
    Away,
    /// It failed.
    Failed,
    /// There is no such object.
    Absent,
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Away => "the store is away",
            Self::Failed => "the store failed",
            Self::Absent => "there is no such object",
        })
    }
}

impl std::error::Error for StoreError {}

struct State {
    random: Random,
    quality: StoreQuality,
    /// With the time from which on each is listed.
    objects: BTreeMap<String, (Bytes, Time)>,
    /// Failed writes that are still to be carried out, and when.
    late: Vec<(Time, String, Bytes)>,
}

/// The store; clones share it.
#[derive(Clone)]
pub struct SimStore {
    time: VirtualTime,
    trace: Trace,
    state: Arc<Mutex<State>>,
}

impl fmt::Debug for SimStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimStore").finish_non_exhaustive()
    }
}

impl SimStore {
    pub(crate) fn new(time: VirtualTime, random: Random, trace: Trace) -> Self {
        let quality = StoreQuality::default();
        let objects = BTreeMap::new();
        let state = State { random, quality, objects, late: Vec::new() };
        Self { time, trace, state: Arc::new(Mutex::new(state)) }
    }

    /// Changes how well it works.
    pub fn change_quality(&self, change: impl FnOnce(&mut StoreQuality)) {
        change(&mut self.lock().quality);
    }

    /// From now on nothing fails.
    pub(crate) fn calm(&self) {
        self.lock().quality = StoreQuality::default();
    }

    /// Writes an object; one of this name is replaced.
    ///
    /// # Errors
    /// When the store is away or fails. The object may have been written all the same.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        let outcome = self.request().await;
        let mut state = self.lock();
        let is_written = match outcome {
            Ok(()) => true,
            Err(StoreError::Failed) => Chance::percent(50).strikes(&mut state.random),
            Err(_) => false,
        };
        let now = self.time.now();
        let tardy = state.quality.tardy;
        let later = tardy.map(|tardy| now + tardy.draw(&mut state.random));
        match later {
            _ if is_written => self.store(&mut state, name, (bytes, later.unwrap_or(now))),
            Some(later) => state.late.push((later, name.to_owned(), bytes)),
            None => {}
        }
        outcome
    }

    /// Writes an object unless one of this name exists. Returns whether it was written.
    ///
    /// # Errors
    /// When the store is away or fails.
    pub async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, StoreError> {
        self.request().await?;
        let mut state = self.lock();
        let is_new = !state.objects.contains_key(name);
        if is_new {
            self.store(&mut state, name, (bytes, self.time.now()));
        }
        Ok(is_new)
    }

    fn store(&self, state: &mut State, name: &str, object: (Bytes, Time)) {
        let text = format_args!("{name} is stored, {} bytes", object.0.len());
        self.trace.record(self.time.now(), Event::world(text));
        // One that is listed stays so.
        let listed = state.objects.get(name).map_or(object.1, |(_, listed)| *listed);
        state.objects.insert(name.to_owned(), (object.0, listed));
    }

    /// Removes an object, if it is there.
    ///
    /// # Errors
    /// When the store is away or fails.
    pub async fn remove(&self, name: &str) -> Result<(), StoreError> {
        self.request().await?;
        self.lock().objects.remove(name);
        self.trace.record(self.time.now(), Event::world(format_args!("{name} is removed")));
        Ok(())
    }

    /// Reads an object.
    ///
    /// # Errors
    /// When the store is away or fails, or has no such object.
    pub async fn get(&self, name: &str) -> Result<Bytes, StoreError> {
        self.request().await?;
        self.lock().objects.get(name).map(|(bytes, _)| bytes.clone()).ok_or(StoreError::Absent)
    }

    /// The names of all objects that begin like this, ascending.
    ///
    /// # Errors
    /// When the store is away or fails.
    pub async fn list(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        self.request().await?;
        let state = self.lock();
        let objects = state.objects.range(prefix.to_owned()..);
        let objects = objects.take_while(|(name, _)| name.starts_with(prefix));
        let listed = objects.filter(|(_, (_, listed))| *listed <= self.time.now());
        Ok(listed.map(|(name, _)| name.clone()).collect())
    }

    /// Takes the time of a request, and says whether it fails.
    async fn request(&self) -> Result<(), StoreError> {
        let latency = {
            let state = &mut *self.lock();
            let StoreQuality { latency, slow, slow_latency, .. } = state.quality;
            let latency = if slow.strikes(&mut state.random) { slow_latency } else { latency };
            latency.draw(&mut state.random)
        };
        madsim::time::sleep(latency).await;
        let state = &mut *self.lock();
        let now = self.time.now();
        for (_, name, bytes) in state.late.extract_if(.., |late| late.0 <= now).collect::<Vec<_>>()
        {
            self.store(state, &name, (bytes, now));
        }
        if state.quality.is_away {
            return Err(StoreError::Away);
        }
        match state.quality.failing.strikes(&mut state.random) {
            true => Err(StoreError::Failed),
            false => Ok(()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
