//! The names of tables and their files, and the decisions that need only names: which tables are read, and which are
//! merged.

use std::cmp::Reverse;
use std::fmt;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};

/// A table is merged once the tables after it cover this many times its transactions.
const GROWTH: u64 = 3;
/// The maximum number of input tables of a merge. A merge holds one file of each input in memory.
const FAN_IN: usize = 8;
/// The maximum number of transactions in a merged table. It bounds the duration of a merge, and of a rebuild after
/// corruption.
const LONGEST: u64 = 1 << 28;

/// Identifies a table by the transactions that it indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TableName {
    pub partition: PartitionId,
    /// The table indexes the transactions after this mark.
    pub after: Mark,
    /// The table indexes the transactions up to this mark, which is higher than `after`.
    pub upto: Mark,
    /// Distinguishes logs that have different transactions up to `upto`.
    pub origin: u64,
}

impl TableName {
    /// The file that describes the table. It is written last and removed first.
    pub fn root(self) -> TableFile {
        TableFile { table: self, number: 0 }
    }

    /// Whether the table indexes any transaction between two marks.
    pub fn overlaps(&self, after: Mark, upto: Mark) -> bool {
        self.after.max(after) < self.upto.min(upto)
    }

    /// The name of the table that results from merging these adjacent tables.
    pub fn merged(inputs: &[Self]) -> Self {
        Self { after: inputs[0].after, ..inputs[inputs.len() - 1] }
    }

    /// The number of transactions that the table indexes.
    pub fn count(&self) -> u64 {
        self.upto.count() - self.after.count()
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition, after, upto, origin } = self;
        write!(f, "index-{}-{}-{}-{origin:016x}", partition.0, after.count(), upto.count())
    }
}

/// One file of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableFile {
    pub table: TableName,
    /// The file's number within the table. The root is file 0.
    pub number: u32,
}

impl TableFile {
    /// Parses a file name. Returns `None` for files that are not part of a table.
    pub fn parse(name: &str) -> Option<Self> {
        let (table, number) = name.strip_prefix("index-")?.split_once('.')?;
        let [partition, after, upto, origin] = table.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let mark = |count: &str| count.parse().ok().map(TransactionId).map(Mark::before);
        let table = TableName {
            partition: PartitionId(partition.parse().ok()?),
            after: mark(after)?,
            upto: mark(upto)?,
            origin: u64::from_str_radix(origin, 16).ok()?,
        };
        let file = Self { table, number: number.parse().ok()? };
        (table.after < table.upto && file.to_string() == name).then_some(file)
    }

    /// The table, if this is its root. Only a table with a root is complete.
    pub fn root_of(&self) -> Option<TableName> {
        (self.number == 0).then_some(self.table)
    }
}

impl fmt::Display for TableFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.table, self.number)
    }
}

/// Sorts the tables of one log and drops those that lie within another. The rest may overlap or leave gaps.
pub fn cover(tables: impl IntoIterator<Item = TableName>) -> Vec<TableName> {
    let mut tables: Vec<_> = tables.into_iter().collect();
    tables.sort_by_key(|table| (table.after, Reverse(table.upto)));
    tables.dedup_by(|next, kept| next.upto <= kept.upto);
    tables
}

/// Chooses the adjacent tables of a [`cover`] that are to be merged next. The chosen tables have no gap between them.
pub fn to_merge(tables: &[TableName]) -> Option<&[TableName]> {
    tables.chunk_by(|one, next| next.after <= one.upto).find_map(|chain| {
        (0..chain.len()).find_map(|first| {
            let inputs =
                (first + 2..=chain.len().min(first + FAN_IN)).map(|end| &chain[first..end]);
            let inputs =
                inputs.take_while(|inputs| TableName::merged(inputs).count() <= LONGEST).last()?;
            (TableName::merged(inputs).count() >= (GROWTH + 1) * inputs[0].count())
                .then_some(inputs)
        })
    })
}
