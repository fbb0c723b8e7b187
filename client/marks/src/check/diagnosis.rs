//! The messages of the Locks check, which name the likely mistake.

use std::collections::BTreeSet;

use waltz_protocol::locks::{LockId, LockKind};

use super::lock_texts::LockTexts;
use super::outcome::{Field, Outcome};
use super::record::Group;

type Locks = [(LockKind, LockId)];

const SHOWN_PAIRS: usize = 5;
const RULE: &str = "The decision needs a write or read lock on each fact that it reads, and the other \
    transaction a write or append lock with the same name and key.";

/// A decision would commit after a transaction that changes its outcome.
pub(super) struct Race {
    pub(super) before: Outcome,
    pub(super) after: Outcome,
    pub(super) field: Field,
    pub(super) other: Group,
    /// Where the other transaction comes from.
    pub(super) source: String,
}

impl Race {
    pub(super) fn describe(
        &self,
        name: &str,
        texts: LockTexts,
        trial_lock: Option<LockId>,
    ) -> String {
        let Self { before, after, field, other, source } = self;
        let own = before.appended.as_ref().expect("only a decision that appends can race");
        let mut texts = texts.with_typos();
        texts.search(&[own.clone(), other.clone()]);
        let [mine, theirs] = [own, other].map(|group| application_locks(group, trial_lock));
        let cause = match own.partition() == other.partition() {
            true => likely_cause(&mine, &theirs, &texts),
            false => format!(
                "the other transaction is in another partition ({}, not {}), and a lock only protects its own \
                 partition. Keep all that a decision reads on the decision's partition.",
                other.partition().0,
                own.partition().0
            ),
        };
        let change = before.value(field).zip(after.value(field));
        let change =
            change.map(|(old, new)| format!(" ({new} instead of {old})")).unwrap_or_default();
        format!(
            "Lock check: the decision {name} depends on {source}, but does not conflict with it. In a race, both \
             would commit.\n  \
             the other transaction: {}\n  \
             before it, the decision {}\n  \
             after it, the decision {}{change}\n  \
             locks of the decision: {}\n  \
             locks of the other transaction: {}\n\
             Likely cause: {cause}\n\
             If the race is intended, add ({:?}, {:?}) to `allow`.",
            other.main(),
            before.describe(),
            after.describe(),
            list(&mine, &texts),
            list(&theirs, &texts),
            own.main().event(),
            other.main().event(),
        )
    }
}

/// Leaves out the locks of timers, jobs and trials.
fn application_locks(group: &Group, trial_lock: Option<LockId>) -> Vec<(LockKind, LockId)> {
    let mut locks = BTreeSet::new();
    for record in group.records().iter().filter(|it| !it.event().starts_with("waltz-")) {
        let own = record.view().exact_locks().map(|(kind, lock)| (kind, lock.id()));
        locks.extend(own.filter(|(_, lock)| Some(*lock) != trial_lock));
    }
    locks.into_iter().collect()
}

fn kind_name(kind: LockKind) -> String {
    format!("{kind:?}").to_lowercase()
}

fn list(locks: &Locks, texts: &LockTexts) -> String {
    let shown =
        locks.iter().map(|(kind, lock)| format!("{} {}", kind_name(*kind), texts.show(*lock)));
    shown.reduce(|all, next| format!("{all}, {next}")).unwrap_or_else(|| "none".to_owned())
}

fn likely_cause(mine: &Locks, theirs: &Locks, texts: &LockTexts) -> String {
    let pairs = || mine.iter().flat_map(|own| theirs.iter().map(move |other| (*own, *other)));
    let find = |related: fn((&str, &str), (&str, &str)) -> bool| {
        let found = pairs().filter(|((_, own), (_, other))| {
            let both = texts.name_and_key(*own).zip(texts.name_and_key(*other));
            own != other && both.is_some_and(|(own, other)| related(own, other))
        });
        let found =
            found.map(|(own, other)| [own.1, other.1].map(|it| texts.show(it)).join(" and "));
        found.take(SHOWN_PAIRS).reduce(|all, next| format!("{all}, or {next}"))
    };
    if let Some(both) =
        find(|own, other| own.0 != other.0 && own.1 == other.1 && is_similar(own.0, other.0))
    {
        return format!("one of the locks {both} is misspelt.");
    }
    if let Some(((own, lock), (other, _))) = pairs().find(|(own, other)| own.1 == other.1) {
        let lock = texts.show(lock);
        let own = kind_name(own);
        let other = kind_name(other);
        return format!(
            "{lock} is of the wrong kind ({own} does not conflict with {other}), or a further lock is \
             missing. {RULE}"
        );
    }
    if let Some(both) = find(|own, other| own.0 == other.0) {
        return format!("a lock is missing, or {both} are on the wrong key. {RULE}");
    }
    let is_named = |(_, lock): &(LockKind, LockId)| texts.name_and_key(*lock).is_some();
    match mine.is_empty() || theirs.is_empty() || mine.iter().chain(theirs).all(is_named) {
        true => format!("a lock is missing. {RULE}"),
        false => format!("a lock is missing, misspelt or on the wrong key. {RULE}"),
    }
}

/// Whether two names differ only in case, or in one stretch of at most two letters.
fn is_similar(one: &str, other: &str) -> bool {
    let one = one.to_lowercase();
    let other = other.to_lowercase();
    let start = one.bytes().zip(other.bytes()).take_while(|(a, b)| a == b).count();
    let end = one.bytes().rev().zip(other.bytes().rev()).take_while(|(a, b)| a == b).count();
    start + end + 2 >= one.len().max(other.len())
}
