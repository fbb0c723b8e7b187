//! What a vault needs from a key store, and the writes that it builds from those operations.

use std::collections::{BTreeMap, BTreeSet};

use crate::values::error::CallbackError;

/// The most entries that one operation writes, and the most persons whose keys it reads.
pub(super) const BATCH: usize = 1000;

/// Values by name.
pub(super) type Entries = BTreeMap<String, String>;

/// Durable storage for the keys of logs, outside those logs and their archive. Names and values are ASCII, and have at
/// most 80 characters. A read must see all completed writes, and a write must be durable when it returns.
///
/// The provided methods handle one entry at a time. Override them to make bulk calls fast.
pub trait KeyStore: Send + Sync {
    /// Returns an entry's value.
    fn get(&self, name: &str)
    -> impl Future<Output = Result<Option<String>, CallbackError>> + Send;

    /// Adds an entry. If the name exists, this must leave it unchanged, and may fail.
    fn insert(
        &self,
        name: &str,
        value: &str,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;

    /// Overwrites an existing entry.
    fn update(
        &self,
        name: &str,
        value: &str,
    ) -> impl Future<Output = Result<(), CallbackError>> + Send;

    /// Returns the entries that exist among up to about 1,000 distinct names. It must read them from one snapshot, or
    /// in the given order.
    fn get_entries(
        &self,
        names: &[String],
    ) -> impl Future<Output = Result<BTreeMap<String, String>, CallbackError>> + Send {
        async move {
            let mut found = Entries::new();
            for name in names {
                if let Some(value) = self.get(name).await? {
                    found.insert(name.clone(), value);
                }
            }
            Ok(found)
        }
    }

    /// Adds 1 to 1,000 pairs of a name and a value, sorted by name. If a name exists, this must leave it unchanged, and
    /// may fail.
    ///
    /// Returns how many entries it has added, or 0 if it can't tell. Unless that is all of them, the vault reads them
    /// back.
    fn insert_entries(
        &self,
        entries: &[(String, String)],
    ) -> impl Future<Output = Result<usize, CallbackError>> + Send {
        async move {
            for (name, value) in entries {
                if let Err(failure) = self.insert(name, value).await
                    && self.get(name).await?.is_none()
                {
                    return Err(failure);
                }
            }
            Ok(0)
        }
    }
}

/// Adds up to [`BATCH`] entries, and returns their stored values. If processes race to create an entry, all get the
/// value of the first.
pub(super) async fn insert_all(
    store: &impl KeyStore,
    new: Entries,
) -> Result<Entries, CallbackError> {
    // The order of the names keeps rival statements from deadlocking on each other's rows.
    let mut missing = Vec::from_iter(new);
    let mut stored = Entries::new();
    let mut is_stalled = false;
    while !missing.is_empty() {
        let outcome = store.insert_entries(&missing).await;
        if matches!(outcome, Ok(added) if added == missing.len()) {
            stored.extend(missing);
            break;
        }
        let names: Vec<_> = missing.iter().map(|(name, _)| name.clone()).collect();
        stored.extend(store.get_entries(&names).await?);
        missing.retain(|(name, _)| !stored.contains_key(name));
        // One attempt may fail without progress: the rival that it lost to need not have committed yet.
        let was_stalled = std::mem::replace(&mut is_stalled, missing.len() == names.len());
        if was_stalled && is_stalled {
            return Err(outcome.err().unwrap_or_else(|| "an inserted entry is missing".into()));
        }
    }
    Ok(stored)
}

/// Returns an entry's value, which is `value` if the entry is new.
pub(super) async fn get_or_insert(
    store: &impl KeyStore,
    name: &str,
    value: &str,
) -> Result<String, CallbackError> {
    if let Some(stored) = store.get(name).await? {
        return Ok(stored);
    }
    let mut stored = insert_all(store, [(name.to_owned(), value.to_owned())].into()).await?;
    Ok(stored.remove(name).expect("every name has a value after the insert"))
}

/// Gives all these entries one value, whether or not they exist.
pub(super) async fn put_all(
    store: &impl KeyStore,
    names: &BTreeSet<String>,
    value: &str,
) -> Result<(), CallbackError> {
    let names = Vec::from_iter(names.iter().cloned());
    for names in names.chunks(BATCH) {
        let mut stored = store.get_entries(names).await?;
        let missing: Entries = names
            .iter()
            .filter(|name| !stored.contains_key(*name))
            .map(|name| (name.clone(), value.to_owned()))
            .collect();
        stored.extend(insert_all(store, missing).await?);
        for (name, present) in &stored {
            if present != value {
                store.update(name, value).await?;
            }
        }
    }
    Ok(())
}
