//! Matches the tables and columns of two databases, and lists those that have no counterpart.

use super::catalog::{Kind, Table};
use super::source::Side;

/// One value for each of the two databases of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pair<T> {
    pub(super) original: T,
    pub(super) copy: T,
}

impl<T> Pair<T> {
    pub(super) fn of(&self, side: Side) -> &T {
        match side {
            Side::Original => &self.original,
            Side::Copy => &self.copy,
        }
    }

    pub(super) fn map<U>(self, mut change: impl FnMut(T) -> U) -> Pair<U> {
        Pair { original: change(self.original), copy: change(self.copy) }
    }
}

/// Returns the indexes of the tables that have equal names.
pub(super) fn by_name(
    tables: Pair<Vec<&Table>>,
    not_compared: &mut Vec<String>,
) -> Vec<Pair<usize>> {
    let names = tables.map(|tables| tables.into_iter().map(|table| table.name.as_str()).collect());
    matching(&names, "", not_compared)
}

/// Reduces two tables to the columns that both have, in the order of the original.
pub(super) fn common_columns(tables: Pair<&Table>, not_compared: &mut Vec<String>) -> Pair<Table> {
    let Pair { original, copy } = tables;
    let name = &original.name;
    if original.kind == Kind::Filtered || copy.kind == Kind::Filtered {
        not_compared.push(format!("the rows of {name} that row-level security hides"));
    }
    let names =
        tables.map(|table| table.columns.iter().map(|column| column.name.as_str()).collect());
    let common = matching(&names, &format!("{name}."), not_compared);
    let of_original = common.iter().map(|index| original.columns[index.original].clone());
    let of_copy = common.iter().map(|index| copy.columns[index.copy].clone());
    Pair {
        original: original.with_columns(of_original.collect()),
        copy: copy.with_columns(of_copy.collect()),
    }
}

/// Returns the indexes of the names that both sides have. The other names go to `unmatched`, after `prefix`.
fn matching(
    names: &Pair<Vec<&str>>,
    prefix: &str,
    unmatched: &mut Vec<String>,
) -> Vec<Pair<usize>> {
    let mut matched = Vec::new();
    for (original, name) in names.original.iter().enumerate() {
        match names.copy.iter().position(|other| other == name) {
            Some(copy) => matched.push(Pair { original, copy }),
            None => unmatched.push(format!("{prefix}{name} (only in {})", Side::Original)),
        }
    }
    for name in names.copy.iter().filter(|name| !names.original.contains(name)) {
        unmatched.push(format!("{prefix}{name} (only in {})", Side::Copy));
    }
    matched
}
