//! Names the first row and column in which two tables differ, and guesses the cause.

use std::collections::btree_map::{BTreeMap, Entry};
use std::fmt;

use super::Row;
use super::catalog::{Column, Table};
use super::pairing::Pair;
use super::source::Side;
use super::sql::LONGEST_VALUE;

/// A row in which a table and its copy differ. It displays as one line, with the likely cause.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// The table's name in the original.
    pub table: String,
    /// The row's primary key, such as `id = 7`, or all its values if there is no key.
    pub row: String,
    /// The first column that differs. `None` if only one database has the row.
    pub column: Option<String>,
    /// That column's value in the original.
    pub original: Option<String>,
    /// That column's value in the copy.
    pub copy: Option<String>,
    /// The likely cause, judging by the values.
    pub cause: Cause,
}

/// The likely cause of a [`Difference`]. Causes that lead to further differences sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    /// The row has another number in the copy.
    GeneratedId,
    /// The values look like UUIDs or random tokens.
    Random,
    /// The values look like times.
    Clock,
    /// One of the values is `NULL`.
    Null,
    /// The copy has no rows at all in this table.
    EmptyTable,
    /// The copy lacks the row.
    MissingRow,
    /// Only the copy has the row.
    ExtraRow,
    /// The values differ in another way.
    Value,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::GeneratedId => "a generated id. Choose the id in the decision, and put it in the event",
            Self::Random => "`apply` draws a random value. Draw it in the decision, and put it in the event",
            Self::Clock => "`apply` or a column default reads the clock. Take the time in the decision, and put it in the event",
            Self::Null => "`apply` reads a row of another partition, which may not be applied yet, or the event lacks the value. Keep related tables on one partition, or put the value in the event",
            Self::EmptyTable => "the log does not fill this table. Import its rows, or ignore the table",
            Self::MissingRow => "the row was inserted outside of `apply`, or `apply` omits it, for example after an erasure or for lack of a row of another partition",
            Self::ExtraRow => "the row was deleted outside of `apply`, or `apply` depends on something that is not in the event",
            Self::Value => "the row was changed outside of `apply`, or `apply` depends on something that is not in the event, such as a row of another partition",
        })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { table, row, column, original, copy, cause } = self;
        write!(f, "table {table}, row {row}")?;
        match (column, shown(original), shown(copy)) {
            (Some(column), original, copy) => {
                write!(f, ", column {column}: {original} in the original, but {copy} in the copy")?;
            }
            _ if *cause == Cause::ExtraRow => f.write_str(": only in the copy")?,
            _ => f.write_str(": missing in the copy")?,
        }
        write!(f, ". Likely cause: {cause}")
    }
}

/// How much more often the original has each row than the copy. Equal rows cancel out.
#[derive(Default)]
pub(super) struct Unmatched(BTreeMap<Row, i64>);

impl Unmatched {
    pub(super) fn add(&mut self, side: Side, row: Row) {
        let change = if side == Side::Original { 1 } else { -1 };
        match self.0.entry(row) {
            Entry::Occupied(entry) if *entry.get() == -change => _ = entry.remove(),
            entry => *entry.or_default() += change,
        }
    }

    /// Describes the original's first unmatched row, or else the copy's. `row_counts` are the sizes of the whole tables.
    pub(super) fn first(&self, table: &Table, row_counts: Pair<u64>) -> Option<Difference> {
        let missing = self.only_in(Side::Original, table);
        let extra = self.only_in(Side::Copy, table);
        let row = *missing.first().or(extra.first())?;
        let named = |at: usize| format!("{} = {}", table.columns[at].name, shown(&row[at]));
        let mut difference = Difference {
            table: table.name.clone(),
            row: Vec::from_iter(identifying(table).into_iter().map(named)).join(", "),
            column: None,
            original: None,
            copy: None,
            cause: if row_counts.copy == 0 { Cause::EmptyTable } else { Cause::MissingRow },
        };
        if missing.is_empty() {
            difference.cause = Cause::ExtraRow;
        } else if let Some((other, at)) = counterpart(table, row, &extra) {
            difference.cause = cause_of(table, at, row, other);
            difference.column = Some(table.columns[at].name.clone());
            difference.original = row[at].clone();
            difference.copy = other[at].clone();
        }
        Some(difference)
    }

    /// The rows that one side has more often than the other, sorted by their key.
    fn only_in(&self, side: Side, table: &Table) -> Vec<&Row> {
        let is_of_side = |surplus: i64| match side {
            Side::Original => surplus > 0,
            Side::Copy => surplus < 0,
        };
        let rows = self.0.iter().filter(|(_, surplus)| is_of_side(**surplus));
        let mut rows: Vec<_> = rows.map(|(row, _)| row).collect();
        rows.sort_by_cached_key(|row| sort_key(table, row));
        rows
    }
}

/// Finds the row of the copy that stands for `row`, and the column to report.
fn counterpart<'a>(table: &Table, row: &Row, extra: &[&'a Row]) -> Option<(&'a Row, usize)> {
    let candidates = extra.iter().filter_map(|&other| {
        let differing = Vec::from_iter((0..row.len()).filter(|at| row[*at] != other[*at]));
        let in_key = table.key.iter().copied().find(|at| differing.contains(at));
        let unexplained =
            differing.iter().filter(|at| cause_of(table, **at, row, other) > Cause::Clock);
        let unexplained = unexplained.count();
        let is_plausible = match in_key {
            Some(at) => unexplained == 0 || table.columns[at].is_generated,
            None => !table.key.is_empty() || unexplained <= 1,
        };
        // Equal values under another id are a better match than other values under the same id.
        let distance = (unexplained > 0, in_key.is_some(), differing.len());
        is_plausible.then(|| (distance, other, in_key.unwrap_or(differing[0])))
    });
    candidates.min_by_key(|(distance, ..)| *distance).map(|(_, other, column)| (other, column))
}

fn cause_of(table: &Table, at: usize, original: &Row, copy: &Row) -> Cause {
    let (Some(original), Some(copy)) = (&original[at], &copy[at]) else { return Cause::Null };
    let both = |is: fn(&str) -> bool| is(original) && is(copy);
    let Column { sql_type, is_generated, .. } = &table.columns[at];
    // An ORM may draw the key from a sequence that the column does not name.
    if *is_generated || (table.key == [at] && both(|text| text.parse::<i64>().is_ok())) {
        Cause::GeneratedId
    } else if sql_type.starts_with("time") || both(is_date) || both(is_unix_time) {
        Cause::Clock
    } else if both(is_token) {
        Cause::Random
    } else {
        Cause::Value
    }
}

fn is_date(text: &str) -> bool {
    let shape = text.bytes().take(10).map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    shape.eq(*b"0000-00-00")
}

/// Whether a number is a time between 2017 and 2096, in any unit from seconds to nanoseconds.
fn is_unix_time(text: &str) -> bool {
    let number = text.parse().unwrap_or(0.0);
    [1.0, 1e3, 1e6, 1e9].iter().any(|unit| (1.5e9..4e9).contains(&(number / unit)))
}

fn is_token(text: &str) -> bool {
    let digits = text.strip_prefix("0x").or(text.strip_prefix("\\x")).unwrap_or(text);
    (32..=64).contains(&digits.len())
        && digits.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-')
}

/// The columns by which a row is named and sorted.
fn identifying(table: &Table) -> Vec<usize> {
    if table.key.is_empty() { (0..table.columns.len()).collect() } else { table.key.clone() }
}

/// Sorts integers by their value, and everything else by its text.
pub(super) fn sort_key(table: &Table, row: &Row) -> Vec<(Option<i128>, Option<String>)> {
    let values = identifying(table).into_iter().map(|column| row[column].clone());
    values.map(|value| (value.as_ref().and_then(|text| text.parse().ok()), value)).collect()
}

fn shown(value: &Option<String>) -> String {
    let Some(text) = value else { return "NULL".to_owned() };
    match text.char_indices().nth(LONGEST_VALUE) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None if text.parse().is_ok_and(f64::is_finite) => text.clone(),
        None => format!("{text:?}"),
    }
}
