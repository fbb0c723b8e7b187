//! A process's connection to the shared key store. Each operation takes time, so that those of rivals interleave.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use madsim::time::sleep;
use waltz_client::CallbackError;
use waltz_client::erasure::KeyStore;
use waltz_core::time::Random;

use crate::jobs::Keys;

const LONGEST_DELAY: Duration = Duration::from_millis(8);

type Outcome<T> = Result<T, CallbackError>;

pub(super) struct Connection<'a> {
    keys: &'a Keys,
    random: Mutex<Random>,
}

impl<'a> Connection<'a> {
    pub(super) fn new(keys: &'a Keys, seed: u64) -> Self {
        Self { keys, random: Mutex::new(Random::new(seed)) }
    }

    fn delay(&self) -> Duration {
        self.random.lock().expect("nobody panics").between(Duration::ZERO, LONGEST_DELAY)
    }

    async fn delayed<T>(&self, operation: impl Future<Output = T>) -> T {
        sleep(self.delay()).await;
        let outcome = operation.await;
        sleep(self.delay()).await;
        outcome
    }
}

impl KeyStore for Connection<'_> {
    async fn get(&self, name: &str) -> Outcome<Option<String>> {
        self.delayed(self.keys.get(name)).await
    }

    async fn insert(&self, name: &str, value: &str) -> Outcome<()> {
        self.delayed(self.keys.insert(name, value)).await
    }

    async fn update(&self, name: &str, value: &str) -> Outcome<()> {
        self.delayed(self.keys.update(name, value)).await
    }

    async fn get_entries(&self, names: &[String]) -> Outcome<BTreeMap<String, String>> {
        self.delayed(self.keys.get_entries(names)).await
    }

    async fn insert_entries(&self, entries: &[(String, String)]) -> Outcome<usize> {
        self.delayed(self.keys.insert_entries(entries)).await
    }
}

/// A key store that was written against version 0.1.2.
pub(super) struct WithoutBulk<'a>(pub(super) Connection<'a>);

impl KeyStore for WithoutBulk<'_> {
    async fn get(&self, name: &str) -> Outcome<Option<String>> {
        self.0.get(name).await
    }

    async fn insert(&self, name: &str, value: &str) -> Outcome<()> {
        self.0.insert(name, value).await
    }

    async fn update(&self, name: &str, value: &str) -> Outcome<()> {
        self.0.update(name, value).await
    }
}
