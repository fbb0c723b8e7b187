//! Keeps an erasure from missing the keys of values that were copied from another log.
//!
//! A partition's backup is restored by appending its transactions again. Nothing links the new log to the original, so
//! it gets a new scope, while the keys of its values stay in the original's scope. Only its contents reveal that.
//! Destroying those keys could erase a person of another log, so the erasure fails, and an operator decides.
//!
//! A backup is restored into an empty partition. Each partition is therefore searched only up to its first value of the
//! log's own scope. The progress is stored, so that later erasures don't read the same transactions again.

use std::collections::BTreeSet;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;

use super::cipher::scopes_in;
use super::replay::TRUSTED;
use super::scope::{LogScopes, Scope};
use super::store::put_all;
use super::{ERASED_EVENT, KeyStore, TOMBSTONE, Vault, VaultError};
use crate::reading::history::HistoryOptions;
use crate::values::transaction::Transaction;

/// An operator sets this entry of a scope to [`TRUSTED`], to declare that erasures need not reach other scopes.
const SEARCHED: &str = "searched";
/// The progress of a search that has ended at a value of the log's own scope.
const OWN: &str = "own";
/// A long search stores its progress after so many transactions, in case the call is cancelled.
const STORE_PROGRESS_EVERY: u64 = 100_000;
/// Most stores have only one log, whose erasures must not wait for a scan of large partitions without any values. So
/// in the default scope, the search ends after so many transactions, unless it has found a copied value by then.
const DEFAULT_SCOPE_LIMIT: u64 = 100_000;

/// What the searches have found.
#[derive(Default)]
struct Contents {
    /// Whether there is any transaction besides erasures. Trimmed ones count.
    has_data: bool,
    has_own_values: bool,
    other_scopes: Vec<Scope>,
}

fn scopes_of(transaction: &Transaction) -> Vec<Scope> {
    let data = transaction.data_at_hand();
    let labels = transaction.labels().map(|(_, text)| text.as_bytes());
    labels.chain([&data[..]]).flat_map(scopes_in).collect()
}

fn refusal(scopes: &LogScopes, person: &str, other: Scope, evidence: &str) -> VaultError {
    VaultError::Invalid(format!(
        "person {person:?} was not erased: the key store has a key of that id in another log's scope `{other}`, and \
         {evidence}. If this log is a copy of that one, as after `waltz backup restore`, set the store's entry `{}` \
         to `{scopes},{other}`, so that its erasures destroy keys in that scope too. Otherwise add the entry `{}` \
         with the value `{TRUSTED}`. Then erase again",
        LogScopes::entry(scopes.log),
        scopes.for_new_values().entry(SEARCHED),
    ))
}

impl<S: KeyStore> Vault<S> {
    /// Fails if the log may have values of this person whose key is outside of the log's scopes.
    pub(super) async fn refuse_incomplete_erasure(
        &self,
        scopes: &LogScopes,
        person: &str,
    ) -> Result<(), VaultError> {
        let own = scopes.for_new_values();
        if self.store.get(&own.entry(SEARCHED)).await?.as_deref() == Some(TRUSTED) {
            return Ok(());
        }
        let mut found = Contents::default();
        for partition in (0..self.client.partitions()).map(PartitionId) {
            self.search(scopes, partition, person, &mut found).await?;
        }
        // The application may compress or encode its transactions, which hides the values.
        if found.has_data
            && !found.has_own_values
            && found.other_scopes.is_empty()
            && scopes.all == [own]
            && self.store.get(&own.person_entry(person.as_bytes())).await?.is_none()
            && self.has_key(Scope::Default, person).await?
        {
            let evidence = "this log has no key of that id, and its transactions don't show which scope they use";
            return Err(refusal(scopes, person, Scope::Default, evidence));
        }
        Ok(())
    }

    async fn has_key(&self, scope: Scope, person: &str) -> Result<bool, VaultError> {
        let stored = self.store.get(&scope.person_entry(person.as_bytes())).await?;
        Ok(stored.is_some_and(|value| value != TOMBSTONE))
    }

    /// Fails at the first value of another scope in which the person has a key.
    async fn search(
        &self,
        scopes: &LogScopes,
        partition: PartitionId,
        person: &str,
        found: &mut Contents,
    ) -> Result<(), VaultError> {
        let (all, nothing) = (Query::new(), HistoryOptions::new().limit(0).without_archive());
        let end = self.client.retained_history(partition, &all, nothing).await?;
        let entry = format!("{SEARCHED}.{:016x}.{}", end.log.0, partition.0);
        let progress = self.store.get(&entry).await?;
        let mut stored = progress.as_ref().and_then(|count| count.parse().ok()).unwrap_or(0);
        let mut after = Mark::before(TransactionId(stored));
        let mut has_own_values = progress.as_deref() == Some(OWN);
        let (mut has_data, mut has_copies, entry) = (stored > 0, false, BTreeSet::from([entry]));

        let is_limited = scopes.for_new_values() == Scope::Default;
        let is_at_limit = |mark: Mark| is_limited && mark.count() >= DEFAULT_SCOPE_LIMIT;
        while !has_own_values && after < end.newest && (has_copies || !is_at_limit(after)) {
            let options = HistoryOptions::new().log(end.log).after(after).partial();
            let page = self.client.retained_history(partition, &all, options).await?;
            let transactions = page.transactions.iter();
            has_data |= page.after > after
                || transactions.clone().any(|one| one.event() != Some(ERASED_EVENT));
            for scope in Vec::from_iter(transactions.flat_map(scopes_of)) {
                if scope == scopes.for_new_values() {
                    has_own_values = true;
                    break;
                }
                has_copies |= !scopes.all.contains(&scope);
                if !scopes.all.contains(&scope) && !found.other_scopes.contains(&scope) {
                    found.other_scopes.push(scope);
                    if self.has_key(scope, person).await? {
                        let evidence = format!(
                            "partition {} of this log has values of that scope",
                            partition.0
                        );
                        return Err(refusal(scopes, person, scope, &evidence));
                    }
                }
            }
            after = page.mark;
            let is_due = has_own_values
                || after >= end.newest
                || is_at_limit(after)
                || after.count() >= stored + STORE_PROGRESS_EVERY;
            // The erasure of another person has to find the copies again.
            if is_due && has_data && !has_copies {
                stored = after.count();
                let progress = if has_own_values { OWN.to_owned() } else { stored.to_string() };
                put_all(&self.store, &entry, &progress).await?;
            }
        }
        found.has_data |= has_data;
        found.has_own_values |= has_own_values;
        Ok(())
    }
}
