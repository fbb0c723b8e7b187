//! Recognizes a harmless race: a decision takes any one of several things, and another transaction offers one more.
//!
//! "Lend any free copy" lends copy 2 before copy 1 is returned, and copy 1 afterwards. The outcomes differ, but copy 2
//! is still free, so the earlier outcome may commit. If the other transaction takes copy 2 instead, the outcomes differ
//! in the same way, and the race is real. The rows that the other transaction changes tell the two cases apart.

use std::collections::BTreeSet;

use waltz_protocol::locks::LockId;

use super::outcome::{Field, Outcome};
use super::record::Group;
use super::sandbox::{Sandbox, Stop};
use crate::rows::{Contents, Row, Table};

/// A word in a row that a transaction has inserted, updated or deleted. A foreign key counts as its parent's key, so
/// that a loan mentions the same copy as the copy's own row.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Mention {
    table: String,
    column: usize,
    word: String,
}

/// How the outcome of a decision changes with another transaction.
pub(super) struct Change<'a> {
    pub(super) before: &'a Outcome,
    pub(super) after: &'a Outcome,
    /// The fields that differ, apart from noise.
    pub(super) fields: &'a BTreeSet<Field>,
    /// The locks that the decision checks in each execution after the other transaction, but not before it.
    pub(super) new_locks: &'a BTreeSet<LockId>,
}

impl Change<'_> {
    /// Whether the last group of `state` has offered the later choice, and has left the earlier one alone.
    pub(super) async fn is_further_choice<E>(
        &self,
        sandbox: &mut Sandbox<'_, E>,
        state: &[Group],
    ) -> Result<bool, Stop<E>> {
        let (Ok(before), Ok(after)) = (&self.before.appended, &self.after.appended) else {
            return Ok(false);
        };
        if !self.fields.iter().all(|field| matches!(field, Field::Data(..) | Field::Label(..))) {
            return Ok(false);
        }
        let (other, earlier) = state.split_last().expect("the state has the other transaction");
        let Some(by_other) = mentions_of(sandbox, earlier, other).await? else { return Ok(false) };
        // In a race, the earlier outcome is applied after the other transaction.
        let Some(by_before) = mentions_of(sandbox, state, before).await? else { return Ok(false) };
        let Some(by_after) = mentions_of(sandbox, state, after).await? else { return Ok(false) };

        let old_words = self.words(self.before);
        let new_words = self.words(self.after);
        let of_old_choice = &by_before - &by_after;
        let of_new_choice = &by_after - &by_before;
        let with_old_word =
            Vec::from_iter(by_other.iter().filter(|it| old_words.contains(&it.word)));
        if with_old_word.iter().any(|it| of_old_choice.contains(it)) {
            return Ok(false);
        }
        let offers_new_choice = |mention: &Mention| {
            let replaces_old_word = with_old_word
                .iter()
                .any(|it| it.table == mention.table && it.column == mention.column);
            // A value that the decision neither locks nor shares a column with is only copied, such as a price.
            let is_chosen = !self.new_locks.is_empty() || of_new_choice.contains(mention);
            new_words.contains(&mention.word) && is_chosen && !replaces_old_word
        };
        Ok(self.new_locks.iter().any(|lock| other.changes(*lock))
            || by_other.iter().any(offers_new_choice))
    }

    fn words(&self, outcome: &Outcome) -> BTreeSet<String> {
        let values = self.fields.iter().filter_map(|field| outcome.bytes(field));
        values.map(|bytes| normalized(&String::from_utf8_lossy(&bytes))).collect()
    }
}

/// What a group mentions when it is applied after `state`. `None` if it is refused.
async fn mentions_of<E>(
    sandbox: &mut Sandbox<'_, E>,
    state: &[Group],
    group: &Group,
) -> Result<Option<BTreeSet<Mention>>, Stop<E>> {
    if sandbox.move_to(state).await?.is_err() {
        return Ok(None);
    }
    let before = sandbox.contents().await?;
    if sandbox.move_to(&[state, std::slice::from_ref(group)].concat()).await?.is_err() {
        return Ok(None);
    }
    let after = sandbox.contents().await?;
    Ok(Some(&mentions(sandbox, &before, &after) | &mentions(sandbox, &after, &before)))
}

/// The words in the rows that only `own` has. Of an updated row, only the unchanged columns count: they say which
/// thing it is about, while the changed ones are the state that a stale decision would miss.
fn mentions<E>(sandbox: &Sandbox<'_, E>, own: &Contents, other: &Contents) -> BTreeSet<Mention> {
    let mut mentions = BTreeSet::new();
    for ((table, rows), (_, other_rows)) in own.tables.iter().zip(&other.tables) {
        let unchanged = BTreeSet::from_iter(other_rows);
        for row in rows.iter().filter(|row| !unchanged.contains(row)) {
            let other_version = other_rows.iter().find(|it| has_same_key(table, row, it));
            for (column, cell) in row.iter().enumerate() {
                if other_version.is_none_or(|it| it[column] == *cell) {
                    let (table, column) =
                        parent_key(sandbox, own, table, column).unwrap_or((table, column));
                    let words = cell.iter().flat_map(|text| text.split_whitespace());
                    mentions.extend(words.map(|word| Mention {
                        table: table.name.clone(),
                        column,
                        word: normalized(word),
                    }));
                }
            }
        }
    }
    mentions
}

/// The other table that a column refers to, and the only column of its key.
fn parent_key<'a, E>(
    sandbox: &Sandbox<'_, E>,
    contents: &'a Contents,
    table: &Table,
    column: usize,
) -> Option<(&'a Table, usize)> {
    let mut others = contents.tables.iter().map(|(parent, _)| parent).filter(|it| *it != table);
    let parent =
        others.find(|it| it.key.len() == 1 && sandbox.references(table, it).contains(&column))?;
    Some((parent, parent.key[0]))
}

pub(super) fn has_same_key(table: &Table, row: &Row, other: &Row) -> bool {
    !table.key.is_empty() && table.key.iter().all(|column| row[*column] == other[*column])
}

/// Databases store a UUID with or without its hyphens, or as bytes.
fn normalized(word: &str) -> String {
    word.trim_start_matches("0x").replace('-', "").to_lowercase()
}
