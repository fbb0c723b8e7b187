//! The state machine that finds the entities of changes without a key label. It does no I/O.
//!
//! The log stores a lock as a hash, so such a change looks like any transaction of another application. But a decision
//! or a repair that changes the same lock has the key in a label. The client searches the partition for one, and the read
//! model then stalls at the change instead of missing it.

use std::collections::{BTreeMap, BTreeSet};

use waltz_protocol::id::Mark;
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;

use crate::entities::format::{self, Name, REPAIR};
use crate::values::transaction::Transaction;

/// How many locks of other applications are remembered, to save searching for them again.
const FOREIGN_LOCKS: usize = 4096;

/// Finds the entity of each lock that a transaction of one partition changes without naming its key.
#[derive(Debug)]
pub(super) struct UnnamedLocks {
    kinds: Vec<String>,
    /// The batch's locks that belong to entities, each with the index of its kind and its key.
    entities: BTreeMap<LockId, (usize, String)>,
    /// The batch's locks that have yet to be searched for.
    wanted: Vec<LockId>,
    /// Up to this mark, nothing names the first locks of `wanted`, as many as fit in a query.
    searched: Mark,
    /// Locks that no decision or repair had named when they were searched for.
    foreign: BTreeSet<LockId>,
}

impl UnnamedLocks {
    pub(super) fn new(kinds: Vec<String>) -> Self {
        Self {
            kinds,
            entities: BTreeMap::new(),
            wanted: Vec::new(),
            searched: Mark::NONE,
            foreign: BTreeSet::new(),
        }
    }

    /// Begins the search for the keys that a batch does not name.
    pub(super) fn begin(&mut self, batch: &[Transaction]) {
        let mut wanted = BTreeSet::new();
        for transaction in batch {
            let named = format::named_locks(&self.kinds, transaction);
            wanted.extend(format::unnamed_locks(&self.kinds, transaction, &named));
            named.iter().for_each(|lock| _ = self.foreign.remove(lock));
        }
        // A lock that many transactions share stays, because its search reads them all.
        if self.foreign.len() >= FOREIGN_LOCKS {
            self.foreign.retain(|lock| wanted.contains(lock));
        }
        self.wanted = wanted.difference(&self.foreign).copied().collect();
        self.searched = Mark::NONE;
        self.entities.clear();
    }

    /// Returns the query for the next page, and the mark after which that page begins.
    pub(super) fn next_search(&self) -> Option<(Query, Mark)> {
        let events = self.kinds.iter().map(String::as_str).chain([REPAIR]);
        let of_events = events.fold(Query::new(), Query::event);
        let locks = self.wanted[..self.locks_in_query()].iter();
        let query = locks.map(|lock| of_events.clone().lock(*lock)).reduce(Query::or)?;
        Some((query, self.searched))
    }

    /// Each lock takes an alternative, which repeats the events.
    fn locks_in_query(&self) -> usize {
        (Query::MAX_PARTS / (self.kinds.len() + 3)).max(1).min(self.wanted.len())
    }

    /// Takes the page of [`Self::next_search`], the mark at which it ends, and the end of the log.
    pub(super) fn learn(&mut self, found: &[Transaction], upto: Mark, end: Mark) {
        let known = self.entities.len();
        for (kind, kind_name) in self.kinds.iter().enumerate() {
            for key in found.iter().flat_map(|one| format::named_keys(kind_name, one)) {
                let lock = Name { kind: kind_name, key }.lock();
                if let Ok(index) = self.wanted.binary_search(&lock) {
                    self.wanted.remove(index);
                    self.entities.insert(lock, (kind, key.to_owned()));
                }
            }
        }
        if self.entities.len() > known {
            // Other locks have moved up into the query.
            self.searched = Mark::NONE;
        } else if upto < end {
            self.searched = upto;
        } else {
            let searched = ..self.locks_in_query();
            self.foreign.extend(self.wanted.drain(searched));
            self.searched = Mark::NONE;
        }
    }

    /// The entities found for the locks of a transaction, each with the index of its kind.
    pub(super) fn entities_of(&self, transaction: &Transaction) -> Vec<(usize, Name<'_>)> {
        let found = transaction.raw().locks().filter_map(|(_, lock)| self.entities.get(&lock));
        found.map(|(kind, key)| (*kind, Name { kind: &self.kinds[*kind], key })).collect()
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::{PartitionId, TransactionId};

    use super::*;
    use crate::values::batch::Batch;
    use crate::values::context::AppendRequest;

    fn committed(request: AppendRequest) -> Transaction {
        Transaction::new(PartitionId(0), TransactionId(0), request).unwrap()
    }

    fn decision(kind: &str, key: &str) -> Transaction {
        committed(format::changing(kind, &[key.to_owned()], Batch::new()))
    }

    fn unnamed(key: &str) -> Transaction {
        committed(AppendRequest::new("9").append_lock(Name { kind: "account", key }.exact_lock()))
    }

    /// Searches a log with one transaction in each page. Returns the number of pages, and the keys that were found.
    fn search(
        locks: &mut UnnamedLocks,
        batch: &[Transaction],
        log: &[Transaction],
    ) -> (usize, Vec<String>) {
        let mark = |count: usize| Mark::before(TransactionId(count as u64));
        let mut pages = 0;
        locks.begin(batch);
        while let Some((query, after)) = locks.next_search() {
            query.check().unwrap();
            let index = after.count() as usize;
            let page = Vec::from_iter(log.get(index).filter(|one| one.matches(&query)).cloned());
            locks.learn(&page, mark(index + 1), mark(log.len()));
            pages += 1;
        }
        let found = batch.iter().flat_map(|one| locks.entities_of(one));
        (pages, found.map(|(_, name)| name.key.to_owned()).collect())
    }

    fn of_accounts() -> UnnamedLocks {
        UnnamedLocks::new(vec!["account".to_owned()])
    }

    #[test]
    fn decisions_and_claims_of_any_kind_need_no_search() {
        let claim = committed(format::claiming(
            [Name { kind: "account", key: "a" }.exact_lock()],
            std::time::Duration::ZERO,
            false,
        ));
        let batch = [decision("account", "a"), decision("show", "a"), claim];
        assert_eq!(search(&mut of_accounts(), &batch, &batch), (0, Vec::new()));
    }

    #[test]
    fn the_locks_of_an_import_need_no_search() {
        let row = AppendRequest::new("9")
            .event("account")
            .label("key.0", "a")
            .label("waltz-import", "old");
        let locks = [("account", "a"), ("waltz-import-row", "old/1")]
            .map(|(name, key)| format::lock_of(name, key));
        let row = locks.into_iter().fold(
            row.write_lock(format::lock_of("waltz-import", "old")),
            AppendRequest::append_lock,
        );
        let batch = [committed(row)];
        assert_eq!(search(&mut of_accounts(), &batch, &batch), (0, Vec::new()));
    }

    #[test]
    fn a_shared_foreign_lock_is_searched_for_once_among_many_others() {
        let mut locks = of_accounts();
        for batch in 0..3 {
            let own = (0..FOREIGN_LOCKS).map(|key| unnamed(&format!("{batch}/{key}")));
            search(&mut locks, &Vec::from_iter(own.chain([unnamed("shared")])), &[]);
            assert_eq!(search(&mut locks, &[unnamed("shared")], &[]).0, 0);
        }
        assert_eq!(locks.foreign.len(), 1);
    }

    #[test]
    fn keys_are_found_among_more_locks_than_a_query_takes() {
        let batch = Vec::from_iter((0..5000).map(|key| unnamed(&key.to_string())));
        let keys = ["0", "1", "2", "3", "4", "5"];
        let log = keys.map(|key| decision("account", key));
        assert_eq!(search(&mut of_accounts(), &batch, &log).1, keys);
    }

    #[test]
    fn a_foreign_lock_is_searched_for_again_only_after_a_decision_has_named_it() {
        let mut locks = of_accounts();
        let log = [decision("account", "a")];
        assert_eq!(search(&mut locks, &[unnamed("a")], &[]), (1, Vec::new()));
        assert_eq!(search(&mut locks, &[unnamed("a")], &[]), (0, Vec::new()));
        search(&mut locks, &log, &log);
        assert_eq!(search(&mut locks, &[unnamed("a")], &log).1, ["a"]);
    }
}
