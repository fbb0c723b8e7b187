//! Lists the numbered scopes of a key store in the entries `scope.0`, `scope.1` and so on, because a store can't list its
//! entries.

use super::scope::Scope;
use super::store::{BATCH, KeyStore, get_or_insert};
use crate::values::error::CallbackError;

fn entry(index: usize) -> String {
    format!("scope.{index}")
}

/// Returns the values of the entries, in their order.
async fn read(store: &impl KeyStore) -> Result<Vec<String>, CallbackError> {
    let mut values = Vec::new();
    loop {
        let names = Vec::from_iter((values.len()..).take(values.len().clamp(2, BATCH)).map(entry));
        let mut found = store.get_entries(&names).await?;
        for name in &names {
            let Some(value) = found.remove(name) else { return Ok(values) };
            values.push(value);
        }
    }
}

/// Returns the default scope and all listed scopes.
pub(super) async fn all_scopes(store: &impl KeyStore) -> Result<Vec<Scope>, CallbackError> {
    let listed = read(store).await?;
    Ok([Scope::Default]
        .into_iter()
        .chain(listed.iter().filter_map(|it| Scope::parse(it)))
        .collect())
}

/// Lists a scope. If a rival takes the next entry, the scope gets a later one.
pub(super) async fn add(store: &impl KeyStore, scope: Scope) -> Result<(), CallbackError> {
    if scope != Scope::Default {
        let mut listed = read(store).await?;
        let value = scope.to_string();
        while !listed.contains(&value) {
            listed.push(get_or_insert(store, &entry(listed.len()), &value).await?);
        }
    }
    Ok(())
}
