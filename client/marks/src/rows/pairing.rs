//! Matches the tables and columns of two databases, and lists those that have no counterpart.

use super::catalog::{Kind, Table};
use super::source::Side;

/// Returns the indexes of the tables that have equal names.
pub(super) fn by_name(sides: [Vec<&Table>; 2], not_compared: &mut Vec<String>) -> Vec<[usize; 2]> {
    let names = sides.map(|tables| Vec::from_iter(tables.iter().map(|table| &*table.name)));
    matching(&names, "", not_compared)
}

/// Reduces two tables to the columns that both have, in the order of the original.
pub(super) fn common_columns(tables: [&Table; 2], not_compared: &mut Vec<String>) -> [Table; 2] {
    let name = &tables[0].name;
    if tables.iter().any(|table| table.kind == Kind::Filtered) {
        not_compared.push(format!("the rows of {name} that row-level security hides"));
    }
    let names = tables.map(|table| Vec::from_iter(table.columns.iter().map(|it| &*it.name)));
    let pairs = matching(&names, &format!("{name}."), not_compared);
    [0, 1].map(|side| {
        let columns = pairs.iter().map(|pair| tables[side].columns[pair[side]].clone());
        tables[side].with_columns(columns.collect())
    })
}

fn matching(names: &[Vec<&str>; 2], prefix: &str, unmatched: &mut Vec<String>) -> Vec<[usize; 2]> {
    let [original, copy] = names;
    for (side, own, other) in [(Side::Original, original, copy), (Side::Copy, copy, original)] {
        let alone = own.iter().filter(|name| !other.contains(name));
        unmatched.extend(alone.map(|name| format!("{prefix}{name} (only in {side})")));
    }
    let pair = |(index, name)| Some([index, copy.iter().position(|other| other == name)?]);
    original.iter().enumerate().filter_map(pair).collect()
}
