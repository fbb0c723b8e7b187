//! A vault's key store in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use waltz_client::CallbackError;
use waltz_client::erasure::KeyStore;

/// Clones share the entries.
#[derive(Clone, Default)]
pub(crate) struct Keys(pub(crate) Arc<Mutex<BTreeMap<String, String>>>);

impl Keys {
    pub(crate) fn backup(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().unwrap().clone())))
    }
}

impl KeyStore for Keys {
    async fn get(&self, name: &str) -> Result<Option<String>, CallbackError> {
        Ok(self.0.lock().unwrap().get(name).cloned())
    }

    async fn insert(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.0.lock().unwrap().entry(name.to_owned()).or_insert_with(|| value.to_owned());
        Ok(())
    }

    async fn update(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.0.lock().unwrap().insert(name.to_owned(), value.to_owned());
        Ok(())
    }
}
