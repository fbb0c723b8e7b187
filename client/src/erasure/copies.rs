//! Keeps an erasure from missing the keys of values that were copied from another log.
//!
//! A partition's backup is restored by appending its transactions again. Nothing links the new log to the original, so
//! it gets a new scope, while the keys of its values stay in the original's scope. Only its contents reveal that.
//! Destroying those keys could erase a person of another log, so the erasure fails, and an operator decides.
//!
//! A backup is restored into an empty partition. Each partition is therefore searched only up to its first value of the
//! log's own scope. The progress is stored, so that later erasures don't read the same transactions again.
//!
//! That search misses values that are compressed or trimmed. So if any other scope has a key of the person, the log
//! also has to prove that it is no copy. A restore never writes a value of the new log's scope, so a partition was not
//! restored if its first writer has written such a value.

use std::collections::BTreeSet;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;

use super::cipher::scopes_in;
use super::replay::TRUSTED;
use super::scope::{LogScopes, Scope};
use super::store::{BATCH, put_all};
use super::{ERASED_EVENT, KeyStore, TOMBSTONE, Vault, VaultError, directory};
use crate::reading::history::HistoryOptions;
use crate::values::event_kind::EventKind;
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

fn can_have_values(transaction: &Transaction) -> bool {
    let event = transaction.event();
    event != Some(ERASED_EVENT) && EventKind::of(event) != EventKind::Bookkeeping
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
        let mut checked = scopes.all.clone();
        for partition in (0..self.client.partitions()).map(PartitionId) {
            self.search(scopes, partition, person, &mut checked).await?;
        }
        // The store's first log was in use before any other log had a key.
        if own != Scope::Default
            && let Some(other) = self.other_scope_with_key(scopes, person).await?
            && let Some(PartitionId(partition)) = self.partition_of_unknown_origin(own).await?
        {
            let evidence = format!(
                "partition {partition} of this log may have been restored from a backup of that log"
            );
            return Err(refusal(scopes, person, other, &evidence));
        }
        Ok(())
    }

    async fn other_scope_with_key(
        &self,
        scopes: &LogScopes,
        person: &str,
    ) -> Result<Option<Scope>, VaultError> {
        let mut others = directory::all_scopes(&self.store).await?;
        others.retain(|scope| !scopes.all.contains(scope));
        for others in others.chunks(BATCH) {
            let names = Vec::from_iter(others.iter().map(|it| it.person_entry(person.as_bytes())));
            let found = self.store.get_entries(&names).await?;
            let is_key = |name: &String| found.get(name).is_some_and(|value| value != TOMBSTONE);
            if let Some(index) = names.iter().position(is_key) {
                return Ok(Some(others[index]));
            }
        }
        Ok(None)
    }

    /// Returns a partition that is trimmed, or whose first writer is not known to have written a value of the `own` scope.
    async fn partition_of_unknown_origin(
        &self,
        own: Scope,
    ) -> Result<Option<PartitionId>, VaultError> {
        let mut first_writers = Vec::new();
        let mut own_writers = BTreeSet::new();
        for partition in (0..self.client.partitions()).map(PartitionId) {
            let Some(page) = self.first_data(partition).await? else { return Ok(Some(partition)) };
            first_writers.extend(page.first().map(|first| (partition, first.req_id().client)));
            let with_own_values = page.iter().filter(|one| scopes_of(one).contains(&own));
            own_writers.extend(with_own_values.map(|one| one.req_id().client));
        }
        let unknown = first_writers.into_iter().find(|(_, writer)| !own_writers.contains(writer));
        Ok(unknown.map(|(partition, _)| partition))
    }

    /// Returns the first page of the transactions that can have values, or `None` if the beginning is trimmed.
    async fn first_data(
        &self,
        partition: PartitionId,
    ) -> Result<Option<Vec<Transaction>>, VaultError> {
        let all = Query::new();
        let mut after = Mark::NONE;
        loop {
            let options = HistoryOptions::new().after(after).partial();
            let mut page = self.client.retained_history(partition, &all, options).await?;
            if page.after > after {
                return Ok(None);
            }
            page.transactions.retain(can_have_values);
            if !page.transactions.is_empty() || page.mark >= page.newest {
                return Ok(Some(page.transactions));
            }
            after = page.mark;
        }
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
        checked: &mut Vec<Scope>,
    ) -> Result<(), VaultError> {
        let all = Query::new();
        let nothing = HistoryOptions::new().limit(0).without_archive();
        let end = self.client.retained_history(partition, &all, nothing).await?;
        let entry = format!("{SEARCHED}.{:016x}.{}", end.log.0, partition.0);
        let progress = self.store.get(&entry).await?;
        let mut stored = progress.as_ref().and_then(|count| count.parse().ok()).unwrap_or(0);
        let mut after = Mark::before(TransactionId(stored));
        let mut has_own_values = progress.as_deref() == Some(OWN);
        let mut has_data = stored > 0;
        let mut has_copies = false;
        let entry = BTreeSet::from([entry]);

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
                if !checked.contains(&scope) {
                    checked.push(scope);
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
        Ok(())
    }
}
