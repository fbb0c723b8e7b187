//! The state machine that decides which changes a read model gets from each transaction of one partition. It does no
//! I/O. The changes of a single entity follow from `format.rs`, as they do for the entity itself.

use std::collections::BTreeMap;

use bytes::Bytes;
use waltz_core_client::read_model::SkippedChange;
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::record::RecordError;

use super::resolved::{EntityChanges, Place, Resolved, StoredChange};
use super::unnamed::UnnamedLocks;
use crate::entities::format::{self, Entry, Mention, Name, REPAIR, Rule};
use crate::entities::layout::RecordedLayout;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

pub(super) const ERASURE: &str = "waltz-erased";

/// A repair of one entity whose kind the read model has.
#[derive(Debug)]
struct Repair {
    id: TransactionId,
    replaced: TransactionId,
    /// The index of the entity's kind.
    kind: usize,
    key: String,
    changes: Vec<Bytes>,
}

#[derive(Debug)]
pub(super) struct Resolver {
    kinds: Vec<String>,
    /// The layout of each kind whose record was found.
    layouts: BTreeMap<String, RecordedLayout>,
    /// The rule of each kind whose changes are known to be declared.
    rules: BTreeMap<String, Rule>,
    log: Option<CreationId>,
    /// The transactions up to this mark can no longer be resolved.
    passed: Mark,
    /// `repairs` has all repairs up to this mark that replace a transaction after `passed`.
    searched: Mark,
    /// By the transaction that they replace, oldest first.
    repairs: BTreeMap<TransactionId, Vec<Repair>>,
    /// The changes that an operator leaves out.
    skips: Vec<Place>,
    planted: Planted,
    pub(super) unnamed: UnnamedLocks,
}

impl Resolver {
    /// A resolver for the transactions after a mark.
    pub(super) fn new(kinds: Vec<String>, log: Option<CreationId>, after: Mark) -> Self {
        Self {
            unnamed: UnnamedLocks::new(kinds.clone()),
            kinds,
            layouts: BTreeMap::new(),
            rules: BTreeMap::new(),
            log,
            passed: after,
            searched: after,
            repairs: BTreeMap::new(),
            skips: Vec::new(),
            planted: Planted::NONE,
        }
    }

    /// Leaves out those of the changes that are in this resolver's partition and log.
    pub(super) fn skipping(self, partition: PartitionId, changes: &[SkippedChange]) -> Self {
        let own = changes.iter().filter(|it| it.partition == partition && Some(it.log) == self.log);
        Self { skips: own.map(|it| Place { id: it.id, index: it.index }).collect(), ..self }
    }

    pub(super) fn planted(self, planted: Planted) -> Self {
        Self { planted, ..self }
    }

    /// Moves on to the transactions after a mark. Returns `None` if the feed has gone back or follows another log.
    pub(super) fn resume(mut self, log: Option<CreationId>, after: Mark) -> Option<Self> {
        if log != self.log || after < self.passed {
            return None;
        }
        self.passed = after;
        self.searched = self.searched.max(after);
        self.repairs = self.repairs.split_off(&after.next());
        Some(self)
    }

    pub(super) fn log(&self) -> Option<CreationId> {
        self.log
    }

    /// The mark after which the search for repairs continues.
    pub(super) fn searched(&self) -> Mark {
        self.searched
    }

    /// Takes all repairs from [`Self::searched`] up to a mark.
    pub(super) fn learn(&mut self, found: &[Transaction], upto: Mark) {
        for transaction in found {
            assert!(!self.searched.includes(transaction.id()), "each repair is learned once");
            for repair in self.repairs_in(transaction) {
                self.repairs.entry(repair.replaced).or_default().push(repair);
            }
        }
        self.searched = self.searched.max(upto);
    }

    /// Returns the kinds that a batch may change, and whose layout is not known.
    pub(super) fn missing_layouts(&self, batch: &[Transaction]) -> Vec<String> {
        let is_used = |kind: &str| {
            batch
                .iter()
                .any(|one| one.event() == Some(kind) || !format::named_keys(kind, one).is_empty())
        };
        self.kinds
            .iter()
            .filter(|kind| !self.layouts.contains_key(*kind) && is_used(kind))
            .cloned()
            .collect()
    }

    pub(super) fn learn_layout(&mut self, kind: String, layout: RecordedLayout) {
        self.layouts.insert(kind, layout);
    }

    /// Returns the kinds whose rule may matter for a batch, and may have begun since it was last read.
    pub(super) fn missing_rules(&self, batch: &[Transaction]) -> Vec<String> {
        let may_matter = |kind: &str| {
            batch.iter().any(|one| {
                one.event() == Some(REPAIR)
                    || self.repairs.contains_key(&one.id())
                    || format::tagged_keys(kind, one).next().is_some()
                    || !format::changed_keys(kind, one).is_empty()
            })
        };
        self.kinds
            .iter()
            .filter(|kind| !self.rules.contains_key(*kind) && may_matter(kind))
            .cloned()
            .collect()
    }

    pub(super) fn learn_rule(&mut self, kind: String, rule: Rule) {
        self.rules.extend(rule.declared_after.map(|_| (kind, rule)));
    }

    /// Whether [`Self::resolve`] reads the transaction's data.
    pub(super) fn needs_data(&self, transaction: &Transaction) -> bool {
        let is_named = |kind: &String| !format::named_keys(kind, transaction).is_empty();
        !transaction.has_data()
            && (transaction.event() == Some(ERASURE)
                || self.kinds.iter().any(is_named)
                || !self.unnamed.entities_of(transaction).is_empty())
    }

    /// Returns the transaction that this one replaces, if it repairs an entity of the read model.
    pub(super) fn replaced_by(&self, transaction: &Transaction) -> Option<TransactionId> {
        self.repairs_in(transaction).first().map(|repair| repair.replaced)
    }

    /// Rewrites a transaction for the read model. For a repair, `earlier` has the replaced transaction and the repairs
    /// after it, or nothing if they are unknown. The changes of a transaction that `is_suspect` are applied one at a time.
    pub(super) fn resolve(
        &self,
        transaction: &Transaction,
        earlier: &[Transaction],
        is_suspect: bool,
    ) -> Result<Transaction, RecordError> {
        let id = transaction.id();
        assert!(!self.passed.includes(id), "the repairs of transaction {id} are forgotten");
        let replacements = self.repairs.get(&id).map_or(&[][..], Vec::as_slice);
        let mut repair_ids: Vec<_> = replacements.iter().map(|repair| repair.id).collect();
        if self
            .repairs_in(transaction)
            .iter()
            .any(|repair| self.makes_a_difference(repair, earlier))
        {
            repair_ids.push(id);
        }
        repair_ids.dedup();
        let mut entities = self
            .require_keys(transaction, replacements)
            .and_then(|()| self.changes(transaction, replacements));
        for entity in entities.iter_mut().flatten() {
            entity.changes.retain(|change| !self.is_skipped(change.place));
        }
        let is_erasure = transaction.event() == Some(ERASURE)
            && !self.planted.has(ClientBug::ReadModelDropsErasures);
        let other_kind = self.other_kind(transaction);
        Resolved { entities, repairs: repair_ids, is_erasure, other_kind, is_suspect }
            .rewrite(transaction)
    }

    /// Returns the kind whose entities a transaction changes, if the read model lacks that kind.
    fn other_kind<'a>(&self, transaction: &'a Transaction) -> Option<&'a str> {
        let kind = transaction.label(format::CHANGES).or(transaction.event())?;
        let is_other = self.kinds.iter().all(|own| own != kind);
        (is_other && !format::named_keys(kind, transaction).is_empty()).then_some(kind)
    }

    fn is_skipped(&self, place: Place) -> bool {
        match self.planted.has(ClientBug::ReadModelSkipsOtherChanges) {
            true => self.skips.iter().any(|skip| skip.id == place.id),
            false => self.skips.contains(&place),
        }
    }

    /// Fails if a transaction changes an entity without naming its key, unless that change is repaired.
    fn require_keys(
        &self,
        transaction: &Transaction,
        replacements: &[Repair],
    ) -> Result<(), String> {
        for (kind, name) in self.unnamed.entities_of(transaction) {
            let is_repaired = replacements.iter().any(|it| it.kind == kind && it.key == name.key);
            if !is_repaired && name.has_unnamed_change(transaction) {
                let Name { kind, key } = name;
                return Err(format!(
                    "it changes the {kind} entity {key:?}, but has no label with that key"
                ));
            }
        }
        Ok(())
    }

    /// Returns the changes of each entity in a transaction, or why they can't be told.
    fn changes<'a>(
        &'a self,
        transaction: &'a Transaction,
        replacements: &'a [Repair],
    ) -> Result<Vec<EntityChanges<'a>>, String> {
        let mut all = Vec::new();
        for (kind, kind_name) in self.kinds.iter().enumerate() {
            let layout = self.layouts.get(kind_name);
            if layout.is_some_and(|layout| transaction.partition().0 >= layout.partitions) {
                continue;
            }
            // A recorded home counts instead of the program's, which may have been changed by mistake.
            let partitions = layout.filter(|it| it.home.is_none()).map(|it| it.partitions);
            let is_at_home = |key: &str| {
                let recorded = layout.and_then(|layout| layout.partition_of(key));
                recorded.is_none_or(|partition| partition == transaction.partition())
            };
            if format::lacks_keys(kind_name, transaction)
                && format::named_keys(kind_name, transaction).is_empty()
                && !replacements.iter().any(|repair| repair.kind == kind)
            {
                return Err(format::NO_KEY.to_owned());
            }
            // As for the entity itself, a repair counts only for a transaction that changes the entity's lock.
            let is_own = |repair: &&Repair| {
                let lock = Name { kind: kind_name, key: &repair.key }.lock();
                repair.kind == kind && transaction.matches(&Query::new().lock(lock))
            };
            let repaired: BTreeMap<_, _> =
                replacements.iter().filter(is_own).map(|it| (it.key.as_str(), it)).collect();
            let rule = self.rules.get(kind_name).copied().unwrap_or_default();
            let id = transaction.id();
            let is_strict = rule.is_strict(id);
            for key in format::named_keys(kind_name, transaction) {
                let name = Name { kind: kind_name, key };
                if is_at_home(key)
                    && !repaired.contains_key(key)
                    && rule.mention(name, transaction) != Some(Mention::Tag)
                {
                    let stored = |(index, json)| StoredChange {
                        position: index,
                        place: Place { id, index },
                        json,
                    };
                    let changes =
                        original_changes(name, transaction)?.into_iter().map(stored).collect();
                    all.push(EntityChanges { kind, name, partitions, is_strict, changes });
                }
            }
            for (key, repair) in repaired.into_iter().filter(|(key, _)| is_at_home(key)) {
                let name = Name { kind: kind_name, key };
                let original = original_changes(name, transaction);
                let position = original.ok().and_then(|it| Some(it.first()?.0)).unwrap_or(0);
                // The first record of a repair is its note.
                let stored = |(index, json): (usize, &Bytes)| StoredChange {
                    position,
                    place: Place { id: repair.id, index },
                    json: json.clone(),
                };
                let changes = (1..).zip(&repair.changes).map(stored).collect();
                all.push(EntityChanges { kind, name, partitions, is_strict, changes });
            }
        }
        Ok(all)
    }

    /// Whether a read model that did not know a repair has got other changes than one that did. It has not if, for
    /// example, the repair only skips a transaction that does not name the entity.
    fn makes_a_difference(&self, repair: &Repair, earlier: &[Transaction]) -> bool {
        let Some((original, between)) = earlier.split_first() else { return true };
        let mut replacements: Vec<_> =
            between.iter().flat_map(|one| self.repairs_in(one)).collect();
        replacements.retain(|other| other.replaced == repair.replaced);
        let Ok(applied) = self.changes(original, &replacements) else { return true };
        let own = applied.iter().filter(|it| it.kind == repair.kind && it.name.key == repair.key);
        !own.flat_map(|it| &it.changes).map(|change| &change.json).eq(&repair.changes)
    }

    fn repairs_in(&self, transaction: &Transaction) -> Vec<Repair> {
        let mut repairs = Vec::new();
        if transaction.event() != Some(REPAIR) {
            return repairs;
        }
        for (kind, kind_name) in self.kinds.iter().enumerate() {
            for key in format::named_keys(kind_name, transaction) {
                let entry = Name { kind: kind_name, key }.entry(transaction, Planted::NONE);
                if let Ok(Entry::Repair(replaced, changes)) = entry {
                    let key = key.to_owned();
                    repairs.push(Repair { id: transaction.id(), replaced, kind, key, changes });
                }
            }
        }
        repairs
    }
}

/// An entity's changes as they were appended, each with its position in the transaction.
fn original_changes(
    name: Name<'_>,
    transaction: &Transaction,
) -> Result<Vec<(usize, Bytes)>, String> {
    Ok(match name.entry(transaction, Planted::NONE)? {
        Entry::Changes(changes) => changes,
        Entry::Claim(_) | Entry::Repair(..) => Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use waltz_core_client::read_model::kind_of_event;
    use waltz_protocol::locks::{LockKind, PartitionLocalLock};

    use super::super::{ReadModelStep, repairs_of_resolved, steps_of_resolved};
    use super::*;
    use crate::values::batch::Batch;
    use crate::values::context::AppendRequest;

    const A: Name<'_> = Name { kind: "account", key: "a" };

    fn log_of(requests: impl IntoIterator<Item = AppendRequest>) -> Vec<Transaction> {
        let commit = |(id, request)| Transaction::new(PartitionId(0), TransactionId(id), request);
        (0..).zip(requests).map(commit).map(Result::unwrap).collect()
    }

    fn transfer() -> AppendRequest {
        let mut batch = Batch::new();
        batch.push(1, "5").push(0, "-5").push(1, "1");
        format::changing("account", &["a".to_owned(), "b".to_owned()], batch)
    }

    fn unnamed() -> AppendRequest {
        AppendRequest::new("9").append_lock(A.exact_lock())
    }

    fn repair(changes: &[&'static str]) -> AppendRequest {
        A.repairing(
            TransactionId(0),
            &Vec::from_iter(changes.iter().map(|it| Bytes::from(*it))),
            "",
        )
    }

    /// Describes what the read model gets from each transaction, if it knows the log's first `known` transactions.
    fn resolve(log: &[Transaction], known: usize) -> Vec<String> {
        resolve_skipping(log, known, &[])
    }

    /// Each skip has a log id, a transaction and an index. The resolver follows log 1.
    fn resolve_skipping(
        log: &[Transaction],
        known: usize,
        skips: &[(u64, u64, usize)],
    ) -> Vec<String> {
        let partition = PartitionId(0);
        let skips = Vec::from_iter(skips.iter().map(|&(log, id, index)| SkippedChange {
            partition,
            id: TransactionId(id),
            index,
            log: CreationId(log),
        }));
        let mut resolver =
            Resolver::new(vec!["account".to_owned()], Some(CreationId(1)), Mark::NONE)
                .skipping(partition, &skips);
        resolver.learn(&log[..known], Mark::before(TransactionId(known as u64)));
        let describe = |(index, transaction)| {
            let resolved = resolver.resolve(transaction, &log[..index], false).unwrap();
            if let Some(kind) = resolved.event().and_then(kind_of_event) {
                return format!("pass:{kind}");
            }
            let content = (partition, resolved.event(), resolved.data_at_hand());
            let Ok(steps) = steps_of_resolved([content]) else { return "unreadable".to_owned() };
            let steps = steps.into_iter().flat_map(|step| match step {
                ReadModelStep::Erasure(person) => vec![format!("erase:{person}")],
                ReadModelStep::Changes(run) => Vec::from_iter(
                    run.changes
                        .iter()
                        .map(|it| format!("{}={}", it.key, str::from_utf8(&it.json).unwrap())),
                ),
            });
            let repairs = repairs_of_resolved([resolved.event()]);
            let repairs = repairs.iter().map(|(_, id)| format!("repair:{}", id.0));
            steps.chain(repairs).collect::<Vec<_>>().join(" ")
        };
        log.iter().enumerate().map(describe).collect()
    }

    #[test]
    fn an_erasure_keeps_its_place_among_the_changes() {
        let log = log_of([transfer(), AppendRequest::new("ada").event(ERASURE), transfer()]);
        assert_eq!(resolve(&log, 3), ["b=5 a=-5 b=1", "erase:ada", "b=5 a=-5 b=1"]);
    }

    #[test]
    fn only_changes_of_another_kind_get_the_event_of_that_kind() {
        let card = || format::changing("card", &["a".to_owned()], Batch::new());
        let tagged = AppendRequest::new("").event("card").append_lock(A.exact_lock());
        let log = log_of([card(), transfer(), tagged, card().append_lock(A.exact_lock())]);
        let resolver = Resolver::new(vec!["account".to_owned()], None, Mark::NONE);
        let resolved = log.iter().map(|one| resolver.resolve(one, &[], false).unwrap());
        let events = Vec::from_iter(resolved.map(|one| one.event().unwrap().to_owned()));
        let applied = "waltz-read-model";
        assert_eq!(events, ["waltz-changes-of(card)", applied, applied, applied]);
    }

    #[test]
    fn a_skip_leaves_out_one_change_of_its_own_log_and_not_its_replacements() {
        let log = log_of([transfer(), repair(&["-3", "-4"])]);
        assert_eq!(resolve_skipping(&log, 1, &[(1, 0, 1), (2, 0, 0)])[0], "b=5 b=1");
        assert_eq!(resolve_skipping(&log, 2, &[(1, 0, 1), (1, 1, 2)])[0], "b=5 a=-3 b=1 repair:1");
    }

    #[test]
    fn the_newest_repair_takes_the_position_of_the_changes_that_it_replaces() {
        let log = log_of([transfer(), repair(&["-6"]), repair(&["-3", "-4"])]);
        assert_eq!(resolve(&log, 1), ["b=5 a=-5 b=1", "repair:1", "repair:2"]);
        assert_eq!(resolve(&log, 3)[0], "b=5 a=-3 a=-4 b=1 repair:1 repair:2");
    }

    #[test]
    fn a_repair_that_makes_no_difference_needs_no_record() {
        assert_eq!(resolve(&log_of([unnamed(), repair(&[])]), 1), ["", ""]);
        let log = log_of([unnamed(), repair(&["9"]), repair(&[])]);
        assert_eq!(resolve(&log, 2), ["a=9 repair:1", "repair:1", "repair:2"]);
    }

    #[test]
    fn a_change_without_a_key_is_unreadable_until_it_is_repaired() {
        let log = log_of([unnamed().event("account"), repair(&["9"])]);
        assert_eq!(resolve(&log, 1), ["unreadable", "repair:1"]);
        assert_eq!(resolve(&log, 2), ["a=9 repair:1", "repair:1"]);
    }

    #[test]
    fn only_changes_of_the_read_models_kinds_get_through() {
        let show = Name { kind: "show", key: "a" };
        let tagged = AppendRequest::new("7").tag(LockKind::Append, &"account=a".parse().unwrap());
        let log = log_of([
            format::changing("show", &["a".to_owned()], Batch::new().push(0, "1").clone()),
            show.repairing(TransactionId(0), &[], ""),
            format::claiming([A.exact_lock()], std::time::Duration::ZERO, false),
            AppendRequest::new("?").append_lock(PartitionLocalLock::keyed("order", "a")),
            tagged.clone().label(format::CHANGES, "none"),
            tagged,
        ]);
        assert_eq!(resolve(&log, log.len()), ["pass:show", "", "", "", "", "a=7"]);
    }

    #[test]
    fn a_feed_that_goes_back_searches_again() {
        let mark = TransactionId(5).mark();
        let resolver = || Resolver::new(Vec::new(), None, mark);
        assert!(resolver().resume(None, mark).is_some());
        assert!(resolver().resume(None, Mark::NONE).is_none());
        assert!(resolver().resume(Some(CreationId(1)), mark).is_none());
    }
}
