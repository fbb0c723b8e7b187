//! Detects a trigger that a migration has created since the snapshot of a batch, on PostgreSQL.
//!
//! Such a trigger fires, but misses the rows that its migration has written. If the table had a trigger or a foreign key
//! before, the migration replaces no row of the catalog, so the checks in [`schema`](crate::schema) can't see it. But a
//! scan of the catalog's index counts every entry in its statistics, also one whose row the snapshot does not see.
//!
//! The entry of a dropped trigger counts too, until no snapshot needs it any more. So the first batch that finds a
//! surplus entry is repeated. If a later snapshot finds exactly the same, the entry belongs to no trigger that exists. It
//! can't belong to one that is not committed yet, because the batch has locked the table.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The lock of a statement that writes rows.
const WRITES: &str = "RowExclusiveLock";

/// A scalar subquery for the text that [`Irregularities::update`] reads. `locks` is a `FROM` clause for the
/// transaction's locks. The planner must be made to use the index.
pub(crate) fn scan(locks: &str) -> String {
    let entries = "pg_stat_get_xact_tuples_returned('pg_trigger_tgrelid_tgname_index'::regclass)";
    let triggers = "ARRAY(SELECT concat(oid, '/', xmax) FROM pg_trigger WHERE tgrelid = relation)";
    // The arguments are evaluated from left to right.
    format!(
        "(SELECT string_agg(concat_ws(':', relation, mode, {entries}, {triggers}, {entries}), ' ') {locks} \
         WHERE mode IN ('{WRITES}', 'ShareRowExclusiveLock', 'AccessExclusiveLock'))"
    )
}

/// What the latest scan of each table has found, by the table's id, unless that was only the current triggers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Irregularities(Arc<BTreeMap<u32, String>>);

/// One item of the result of [`scan`].
struct Scan<'a> {
    table: u32,
    lock: &'a str,
    entries: usize,
    /// The id and `xmax` of each trigger that the snapshot sees.
    triggers: &'a str,
}

impl<'a> Scan<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.split(':');
        let table = parts.next()?.parse().ok()?;
        let lock = parts.next()?;
        let before: usize = parts.next()?.parse().ok()?;
        let triggers = parts.next()?.trim_matches(['{', '}']);
        let after: usize = parts.next()?.parse().ok()?;
        Some(Self { table, lock, entries: after.saturating_sub(before), triggers })
    }

    fn irregularity(&self) -> Option<String> {
        let triggers = self.triggers.split_terminator(',');
        let is_replaced = triggers.clone().any(|trigger| !trigger.ends_with("/0"));
        let has_surplus = self.entries > triggers.count();
        (is_replaced || has_surplus).then(|| format!("{} {}", self.entries, self.triggers))
    }
}

impl Irregularities {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records the result of a [`scan`]. Returns whether it shows anything that was not known `before_snapshot`.
    pub(crate) fn update(&mut self, result: &str, before_snapshot: &Self) -> bool {
        let scans = Vec::from_iter(result.split(' ').filter_map(Scan::parse));
        // An `apply` that changes a table's triggers itself leaves other entries in each attempt.
        let is_altered_here =
            |table: u32| scans.iter().any(|scan| scan.table == table && scan.lock != WRITES);
        let mut has_news = false;
        for scan in &scans {
            match scan.irregularity() {
                Some(_) if is_altered_here(scan.table) => {}
                Some(found) if before_snapshot.0.get(&scan.table) == Some(&found) => {}
                Some(found) => {
                    Arc::make_mut(&mut self.0).insert(scan.table, found);
                    has_news = true;
                }
                None if self.0.contains_key(&scan.table) => {
                    Arc::make_mut(&mut self.0).remove(&scan.table);
                }
                None => {}
            }
        }
        has_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGULAR: &str = "20000:RowExclusiveLock:7:{30000/0}:8 20001:RowExclusiveLock:8:{}:8";
    const SURPLUS: &str = "20000:RowExclusiveLock:7:{30000/0}:9";

    /// Runs a batch that begins after all earlier ones have ended.
    fn is_repeated(known: &mut Irregularities, result: &str) -> bool {
        let before_snapshot = known.clone();
        known.update(result, &before_snapshot)
    }

    #[test]
    fn an_irregularity_repeats_only_the_first_batch_that_finds_it() {
        for irregular in [SURPLUS, "20000:RowExclusiveLock:7:{30000/915}:8"] {
            let mut known = Irregularities::default();
            let repeats = [REGULAR, irregular, irregular, REGULAR, irregular]
                .map(|result| is_repeated(&mut known, result));
            assert_eq!(repeats, [false, true, false, false, true], "{irregular}");
        }
    }

    #[test]
    fn concurrent_batches_do_not_excuse_each_other() {
        let mut known = Irregularities::default();
        let before_snapshots = known.clone();
        assert!(known.update(SURPLUS, &before_snapshots));
        assert!(known.update(SURPLUS, &before_snapshots));
    }

    #[test]
    fn an_apply_may_change_triggers_itself() {
        let result = format!("{SURPLUS} 20000:ShareRowExclusiveLock:9:{{30000/0}}:11");
        assert!(!is_repeated(&mut Irregularities::default(), &result));
    }
}
