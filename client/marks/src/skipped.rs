//! The transactions of a batch that the application does not get, and how steps number the others.
//!
//! Skipped transactions, such as those of other services, still move the mark. So the state machine counts all
//! transactions of a batch, while the driver has loaded only those that the application gets.

use std::collections::BTreeSet;
use std::ops::Range;

use waltz_core_client::read_model::RESOLVED;
use waltz_core_client::{Events, Treatment};
use waltz_protocol::id::TransactionId;

/// A transaction that [`Marks::apply_selected`](crate::Marks::apply_selected) neither loads nor passes to the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skipped {
    /// Its distance from the first transaction of the batch.
    pub offset: usize,
    /// Whether the next transaction belongs to the same atomic group.
    pub group_continues: bool,
}

/// What [`Marks::select`](crate::Marks::select) has to know about a transaction.
#[derive(Debug, Clone, Copy)]
pub struct Content<'a> {
    /// Its event.
    pub event: Option<&'a str>,
    /// The id of its import, if it is an imported row.
    pub import: Option<&'a str>,
    /// Whether the next transaction belongs to the same atomic group.
    pub group_continues: bool,
}

/// A transaction that the application gets. Steps name it by its index among these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Selected {
    /// Its distance from the first transaction of the batch.
    pub offset: usize,
    /// Whether the application also gets a later member of its atomic group.
    pub group_continues: bool,
}

/// Returns, for each transaction that the application gets, whether it also gets a later member of the same atomic
/// group. An application may wait for a group's last member, which can be a skipped one.
///
/// `group_continues` has an item for each transaction of the batch, including the `skipped`.
fn continuing_groups(group_continues: &[bool], skipped: &[Skipped]) -> Vec<bool> {
    let mut skipped = skipped.iter().rev().peekable();
    let mut flags = Vec::new();
    // A group that the batch cuts off is incomplete.
    let mut has_later = true;
    for (offset, continues) in group_continues.iter().enumerate().rev() {
        has_later &= continues;
        if skipped.next_if(|one| one.offset == offset).is_none() {
            flags.push(std::mem::replace(&mut has_later, true));
        }
    }
    flags.reverse();
    flags
}

/// Whether no operator can skip a record with this event: an erasure or a repair. In a read model, their events are
/// [`RESOLVED`] with a suffix.
fn is_mandatory(event: &str) -> bool {
    matches!(event, "waltz-erased" | "waltz-repair")
        || event.strip_prefix(RESOLVED).is_some_and(|suffix| !suffix.is_empty())
}

/// Converts *offsets*, which count all transactions of a batch, to the *indexes* in steps, which leave out the skipped.
#[derive(Debug, Default)]
pub struct Selection {
    skipped: Vec<Skipped>,
    pub(crate) imported_rows: usize,
    pub(crate) repairs: Vec<(usize, TransactionId)>,
    /// The offsets of all imported rows, ascending.
    imported: Vec<usize>,
    /// Each event with the offset from which on the transactions have it.
    events: Vec<(usize, String)>,
    /// The offsets of the records that no operator can skip.
    mandatory: Vec<usize>,
    /// The offsets that [`SkipTransactions`](crate::SkipTransactions) leaves out. Unlike the `skipped`, they have indexes,
    /// because the driver does not know them.
    pub(crate) named: Vec<Range<usize>>,
    /// The offsets of the transactions of which that setting leaves out a single change.
    pub(crate) with_skipped_change: Vec<usize>,
    /// The skipped transactions that another release might apply, each with its item of the declaration. A transaction
    /// that has to stall has none.
    passed: Vec<(usize, Option<String>)>,
}

impl Selection {
    /// Selects the transactions with declared events, except the rows of the `skipped_imports`.
    pub(crate) fn of(
        events: &Events,
        skipped_imports: &BTreeSet<String>,
        contents: &[Content<'_>],
    ) -> (Self, Vec<Selected>) {
        let mut selection = Self::default();
        let mut offsets = Vec::new();
        for (offset, &Content { event, import, group_continues }) in contents.iter().enumerate() {
            let is_present = import.is_some_and(|id| skipped_imports.contains(id));
            match events.treatment(event) {
                _ if is_present => {}
                Treatment::Apply => {
                    offsets.push(offset);
                    continue;
                }
                Treatment::Hide => {}
                Treatment::Pass => {
                    selection.passed.push((offset, Some(event.unwrap_or(Events::NONE).to_owned())));
                }
                Treatment::Stall => selection.passed.push((offset, None)),
            }
            selection.skipped.push(Skipped { offset, group_continues });
        }
        // An import only groups its rows for speed.
        let continuing =
            Vec::from_iter(contents.iter().map(|it| it.group_continues && it.import.is_none()));
        let selected = offsets.into_iter().zip(continuing_groups(&continuing, &selection.skipped));
        let selected =
            selected.map(|(offset, group_continues)| Selected { offset, group_continues });
        let contents = contents.iter().map(|it| (it.event, it.import.is_some()));
        (selection.with_contents(contents), selected.collect())
    }

    /// Selects all transactions but the `skipped`.
    ///
    /// # Panics
    /// When their offsets do not ascend.
    pub fn without(skipped: Vec<Skipped>) -> Self {
        assert!(skipped.is_sorted_by(|a, b| a.offset < b.offset), "the offsets have to ascend");
        Self { skipped, ..Self::default() }
    }

    /// Describes each transaction of the batch by its event and by whether it is an imported row. That decides what an
    /// operator can [skip](crate::SkipTransactions), and includes [`Self::beginning_with_imported`].
    #[must_use]
    pub fn with_contents<'a>(
        mut self,
        contents: impl IntoIterator<Item = (Option<&'a str>, bool)>,
    ) -> Self {
        for (offset, (event, is_imported)) in contents.into_iter().enumerate() {
            let item = event.unwrap_or(Events::NONE);
            if self.events.last().is_none_or(|(_, last)| last != item) {
                self.events.push((offset, item.to_owned()));
            }
            self.imported.extend(is_imported.then_some(offset));
            self.mandatory.extend(event.is_some_and(is_mandatory).then_some(offset));
        }
        let leading =
            self.imported.iter().enumerate().take_while(|(index, it)| index == *it).count();
        self.beginning_with_imported(leading)
    }

    /// Declares that the batch begins with so many imported rows. An import only groups its rows for speed, so such a
    /// group is split if it fails. The driver must not tell the application that these groups continue.
    #[must_use]
    pub fn beginning_with_imported(self, imported_rows: usize) -> Self {
        Self { imported_rows, ..self }
    }

    /// Declares the repairs of entities that a read model's batch involves, each with the offset of a transaction. If
    /// that transaction is the repair itself, the batch stops there unless the repair is recorded. Otherwise it has the
    /// repair's changes, and the repair is recorded with them.
    #[must_use]
    pub fn with_repairs(self, repairs: Vec<(usize, TransactionId)>) -> Self {
        Self { repairs, ..self }
    }

    pub(crate) fn skipped(&self, offset: usize) -> Option<Skipped> {
        self.skipped
            .binary_search_by_key(&offset, |one| one.offset)
            .ok()
            .map(|found| self.skipped[found])
    }

    /// The transactions among `offsets` whose events the database has to allow passing. An operator's skip needs no event.
    pub(crate) fn passed_in(&self, offsets: Range<usize>) -> Vec<(usize, Option<&str>)> {
        let passed = self.passed.iter().map(|(offset, event)| (*offset, event.as_deref()));
        passed.filter(|(at, _)| offsets.contains(at) && !self.has_named(&(*at..at + 1))).collect()
    }

    /// The event that all transactions at these offsets have, if they have the same one.
    pub(crate) fn common_event(&self, offsets: &Range<usize>) -> Option<&str> {
        let next = self.events.partition_point(|(first, _)| *first <= offsets.start);
        let is_common = self.events.get(next).is_none_or(|(first, _)| *first >= offsets.end);
        self.events[..next].last().filter(|_| is_common).map(|(_, event)| event.as_str())
    }

    pub(crate) fn is_imported(&self, offset: usize) -> bool {
        self.imported.binary_search(&offset).is_ok()
    }

    pub(crate) fn has_mandatory(&self, offsets: &Range<usize>) -> bool {
        self.mandatory.iter().any(|offset| offsets.contains(offset))
    }

    pub(crate) fn has_named(&self, offsets: &Range<usize>) -> bool {
        self.named.iter().any(|unit| unit.start < offsets.end && offsets.start < unit.end)
    }

    /// The offsets among these at which an operator's skip has to be recorded.
    pub(crate) fn skips_in(&self, offsets: Range<usize>) -> impl Iterator<Item = usize> {
        let units = self.named.iter().map(|unit| unit.start);
        let all = Vec::from_iter(units.chain(self.with_skipped_change.iter().copied()));
        all.into_iter().filter(move |offset| offsets.contains(offset))
    }

    /// The index of the first transaction at or after `offset` that is not skipped.
    pub(crate) fn index(&self, offset: usize) -> usize {
        offset - self.skipped.partition_point(|one| one.offset < offset)
    }

    pub(crate) fn indexes(&self, offsets: Range<usize>) -> Range<usize> {
        self.index(offsets.start)..self.index(offsets.end)
    }
}
