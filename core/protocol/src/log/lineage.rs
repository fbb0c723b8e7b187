//! The fork history of a partition's log, like a timeline history in PostgreSQL: each identity that the log has had,
//! and the prefix that it shares with the current log.
//!
//! ```text
//!  ────────────┬──────── x    the log as it was created; what only lost replicas had is given up
//!              └─────────┬──── x    as it went on after a recovery by force
//!                        └───────────▶    after another one
//! ```
//!
//! A mark from an ancestor is valid in the current log if it is not past any fork between the two. Later marks can't be
//! compared. A log that is restored from an archive forks from the original where the copy ends.

use serde::{Deserialize, Serialize};

use crate::id::{CreationId, Fork, Mark, TransactionId};

/// The point at which a log forked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ForkPoint {
    /// The log that was given up.
    pub from: Fork,
    /// What the partition goes on with.
    pub to: Fork,
    /// Up to here both are the same, for certain.
    pub at: Mark,
}

/// The known forks of a partition's log, oldest first. Some may not be ancestors of the current log, because a later
/// recovery can continue from a replica that never saw them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Forks(Vec<ForkPoint>);

impl Forks {
    /// Adds one, unless it is known.
    pub fn add(&mut self, point: ForkPoint) {
        if !self.0.iter().any(|known| known.to == point.to) {
            self.0.push(point);
        }
    }

    /// Forgets the first one.
    pub fn forget_first(&mut self) {
        if !self.0.is_empty() {
            self.0.remove(0);
        }
    }

    /// All of them.
    pub fn points(&self) -> impl Iterator<Item = ForkPoint> + '_ {
        self.0.iter().copied()
    }

    /// How many are known.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The names of a partition's log that is of this fork.
    pub fn lineage(&self, creation: CreationId, fork: Fork) -> Lineage {
        let mut former = Vec::new();
        let mut current = fork;
        let mut shared = None;
        // Forks only grow, so this ends.
        while let Some(point) = self.0.iter().find(|one| one.to == current && one.from < one.to) {
            let at = shared.map_or(point.at, |shared| point.at.min(shared));
            former.push((creation.forked(point.from), at));
            current = point.from;
            shared = Some(at);
        }
        Lineage { log: creation.forked(fork), former }
    }
}

/// The origin of a partition that is copied from another cluster's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descent {
    /// The names of the original.
    pub original: Lineage,
    /// What the archive lacks at the original's beginning. The copy begins after it, as if it was trimmed.
    pub start: Mark,
    /// Where the copy ends, once it has.
    pub end: Option<Mark>,
}

impl Descent {
    /// The names of the copy that has this creation, and then those of the original.
    pub fn lineage(&self, creation: CreationId, mut own: Lineage) -> Lineage {
        // Of a copy that has forked since, nothing is known unless all of its forks are.
        let Some(end) = self.end.map(|end| own.translated(creation, end)) else { return own };
        if own.log == creation || own.forked_after(creation).is_some() {
            let names = self.original.names().map(|(log, shared)| (log, shared.unwrap_or(end)));
            own.former.extend(names.map(|(log, shared)| (log, shared.min(end))));
        }
        own
    }
}

/// The known fork history of a partition's log. A log gets a new identity when it is recovered by force or restored.
/// The lineage lists the earlier identities (ancestors), and the prefix that each shares with the current log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    log: CreationId,
    /// The newest one first, each with the mark up to which that log and today's are the same.
    former: Vec<(CreationId, Mark)>,
}

impl Lineage {
    /// Creates the lineage of a log that has never forked.
    pub fn unforked(log: CreationId) -> Self {
        Self { log, former: Vec::new() }
    }

    /// Creates a lineage. `former` lists the ancestors, newest first, each with the end of the prefix that it shares
    /// with `log`.
    pub fn new(log: CreationId, former: Vec<(CreationId, Mark)>) -> Self {
        Self { log, former }
    }

    /// Returns all identities, newest first. Each ancestor comes with the end of the prefix that it shares with the
    /// current log, and the current log with `None`.
    pub fn names(&self) -> impl Iterator<Item = (CreationId, Option<Mark>)> + '_ {
        let former = self.former.iter().map(|(log, shared)| (*log, Some(*shared)));
        [(self.log, None)].into_iter().chain(former)
    }

    /// Whether transaction `id` of `log` is also part of the current log. Always true if `log` is the current log.
    pub fn has(&self, log: CreationId, id: TransactionId) -> bool {
        self.translated(log, id.mark()).includes(id)
    }

    /// Returns the current identity of the log.
    pub fn log(&self) -> CreationId {
        self.log
    }

    /// Returns the end of the prefix that `former` shares with the current log, or `None` if it is not a known
    /// ancestor.
    pub fn forked_after(&self, former: CreationId) -> Option<Mark> {
        let known = self.former.iter().find(|(name, _)| *name == former);
        known.map(|(_, shared)| *shared)
    }

    /// Converts a mark of `log` into a mark of the current log, by capping it at their shared prefix. An unknown `log`
    /// gives [`Mark::NONE`].
    pub fn translated(&self, log: CreationId, mark: Mark) -> Mark {
        match log == self.log {
            true => mark,
            false => mark.min(self.forked_after(log).unwrap_or(Mark::NONE)),
        }
    }

    /// Returns the oldest identity that contains transaction `id` of the current log, in the form of [`Self::names`].
    pub fn first_with(&self, id: TransactionId) -> (CreationId, Option<Mark>) {
        self.all_with(id).next().expect("today's log has it")
    }

    /// Like [`Self::first_with`], but returns the next newer identity after `log` that contains the transaction.
    pub fn next_with(
        &self,
        log: CreationId,
        id: TransactionId,
    ) -> Option<(CreationId, Option<Mark>)> {
        self.all_with(id).skip_while(|(other, _)| *other != log).nth(1)
    }

    fn all_with(&self, id: TransactionId) -> impl Iterator<Item = (CreationId, Option<Mark>)> {
        let former = self.former.iter().rev().filter(move |(_, shared)| shared.includes(id));
        former.map(|(log, shared)| (*log, Some(*shared))).chain([(self.log, None)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREATION: CreationId = CreationId(7);

    fn mark(count: u64) -> Mark {
        Mark::before(TransactionId(count))
    }

    fn forks(points: &[(u64, u64, u64)]) -> Forks {
        let mut forks = Forks::default();
        for (from, to, at) in points {
            forks.add(ForkPoint { from: Fork(*from), to: Fork(*to), at: mark(*at) });
        }
        forks
    }

    #[test]
    fn a_former_log_is_the_same_up_to_the_first_fork_since() {
        let lineage = forks(&[(0, 3, 10), (3, 8, 6), (8, 9, 20)]).lineage(CREATION, Fork(9));
        let shared = [0, 3, 8, 9].map(|fork| lineage.forked_after(CREATION.forked(Fork(fork))));
        assert_eq!(shared, [Some(mark(6)), Some(mark(6)), Some(mark(20)), None]);
        assert_eq!(lineage.log(), CREATION.forked(Fork(9)));
        assert_eq!(lineage.translated(CREATION, mark(4)), mark(4));
        assert_eq!(lineage.translated(CREATION, mark(8)), mark(6));
        assert_eq!(lineage.translated(lineage.log(), mark(30)), mark(30));
        assert_eq!(lineage.translated(CreationId(1), mark(4)), Mark::NONE);
    }

    #[test]
    fn forks_that_the_log_did_not_take_count_for_nothing() {
        let forks = forks(&[(0, 2, 4), (0, 5, 9)]);
        let lineage = forks.lineage(CREATION, Fork(5));
        assert_eq!(lineage.forked_after(CREATION), Some(mark(9)));
        assert_eq!(lineage.forked_after(CREATION.forked(Fork(2))), None);
        assert_eq!(forks.lineage(CREATION, Fork::NONE), Lineage::unforked(CREATION));
    }

    #[test]
    fn nothing_is_known_of_logs_before_a_fork_that_is_not() {
        let lineage = forks(&[(0, 3, 10), (8, 9, 20)]).lineage(CREATION, Fork(9));
        assert_eq!(lineage.forked_after(CREATION), None);
        assert_eq!(lineage.forked_after(CREATION.forked(Fork(8))), Some(mark(20)));
    }

    #[test]
    fn a_copy_is_its_original_up_to_where_it_ended_or_has_forked() {
        let original = forks(&[(0, 3, 4)]).lineage(CREATION, Fork(3));
        let copy = CreationId(99);
        let copied = original.log();
        let mut descent = Descent { original, start: Mark::NONE, end: None };
        let own = Lineage::unforked(copy);
        assert_eq!(descent.lineage(copy, own.clone()), own, "it is not complete");
        descent.end = Some(mark(10));
        let shared = |own| {
            let lineage = descent.lineage(copy, own);
            [copied, CREATION].map(|log| lineage.forked_after(log))
        };
        assert_eq!(shared(own), [Some(mark(10)), Some(mark(4))]);
        assert_eq!(
            shared(forks(&[(0, 2, 7)]).lineage(copy, Fork(2))),
            [7, 4].map(|at| Some(mark(at)))
        );
        assert_eq!(shared(Forks::default().lineage(copy, Fork(2))), [None, None]);
    }

    #[test]
    fn a_transaction_is_of_the_first_log_that_has_it() {
        let lineage = forks(&[(0, 3, 4), (3, 8, 6)]).lineage(CREATION, Fork(8));
        let of = [3, 4, 5, 6].map(|id| lineage.first_with(TransactionId(id)));
        let second = (CREATION.forked(Fork(3)), Some(mark(6)));
        assert_eq!(of, [(CREATION, Some(mark(4))), second, second, (lineage.log(), None)]);
        assert_eq!(lineage.next_with(CREATION, TransactionId(3)), Some(second));
        assert_eq!(lineage.next_with(second.0, TransactionId(5)), Some((lineage.log(), None)));
        assert_eq!(lineage.next_with(lineage.log(), TransactionId(5)), None);
    }
}
