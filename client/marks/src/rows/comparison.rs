//! Compares two databases table by table, in memory or in two open snapshots.

use std::fmt;

use super::buckets::sample_differences;
use super::catalog::{self, Table};
use super::difference::{Difference, Unmatched, sort_key};
use super::scan::Scan;
use super::scope::Scope;
use super::source::{QueryPurpose, RowsError, Side, Source};
use super::{Row, pairing};
use crate::dialect::Dialect;
use crate::error::Stale;
use crate::planted::MarksBug;
use crate::schema::{Examined, postgres_changed_object};

/// The result of comparing a database with its copy. It displays as a summary, and a line for each difference.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
#[must_use]
pub struct Comparison {
    /// How many tables were compared.
    pub tables: usize,
    /// How many rows these tables have in the original.
    pub rows: u64,
    /// One difference for each table that has any, sorted by cause. It is the first by primary key, unless a large table
    /// has thousands.
    pub differences: Vec<Difference>,
    /// What was in the scope but could not be compared, such as a column that only the copy has.
    pub not_compared: Vec<String>,
}

impl Comparison {
    /// Whether the compared tables have the same rows.
    pub fn is_equal(&self) -> bool {
        self.differences.is_empty()
    }

    fn add(&mut self, table: &Table, counts: [u64; 2], unmatched: &Unmatched) {
        self.tables += 1;
        self.rows += counts[0];
        self.differences.extend(unmatched.first(table, counts));
        self.differences.sort_by_key(|difference| difference.cause);
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { tables, rows, differences, not_compared } = self;
        let plural = |count: u64| if count == 1 { "" } else { "s" };
        let tables = format!("{tables} table{}", plural(*tables as u64));
        match differences.len() {
            0 => write!(f, "the copy is equal: {rows} row{} in {tables}", plural(*rows))?,
            differing => write!(f, "the copy differs in {differing} of {tables}")?,
        }
        differences.iter().try_for_each(|difference| write!(f, "\n{difference}"))?;
        if !not_compared.is_empty() {
            write!(f, "\nnot compared: {}", not_compared.join(", "))?;
        }
        Ok(())
    }
}

/// The rows of a small database, in memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// Each table with its rows, which are sorted by their primary key.
    pub tables: Vec<(Table, Vec<Row>)>,
}

impl Contents {
    pub(super) async fn read(source: &Source, scope: &Scope) -> Result<Self, RowsError> {
        let mut tables = Vec::new();
        for table in scope.select(&catalog::read(source, &scope.schemas()).await?, source.side)? {
            let mut rows = Scan::begin(source, &table).await?.all().await?;
            rows.sort_by_cached_key(|row| sort_key(&table, row));
            tables.push((table, rows));
        }
        Ok(Self { tables })
    }

    /// Compares the tables that have equal names. `self` is the original.
    pub fn compare(&self, copy: &Self) -> Comparison {
        let mut comparison = Comparison::default();
        let tables = [self, copy].map(|it| it.tables.iter().map(|(table, _)| table).collect());
        for pair in pairing::by_name(tables, &mut comparison.not_compared) {
            let both = [&self.tables[pair[0]], &copy.tables[pair[1]]];
            let [common, _] =
                pairing::common_columns(both.map(|(table, _)| table), &mut comparison.not_compared);
            let mut unmatched = Unmatched::default();
            for (side, (table, rows)) in [Side::Original, Side::Copy].into_iter().zip(both) {
                let columns =
                    Vec::from_iter(common.columns.iter().filter_map(|it| table.column(&it.name)));
                for row in rows {
                    unmatched.add(side, columns.iter().map(|at| row[*at].clone()).collect());
                }
            }
            comparison.add(&common, both.map(|(_, rows)| rows.len() as u64), &unmatched);
        }
        comparison
    }
}

pub(super) async fn compare_snapshots(
    sources: [&Source; 2],
    scope: &Scope,
) -> Result<Comparison, RowsError> {
    let mut comparison = Comparison::default();
    let schemas = scope.schemas();
    let original = scope.select(&catalog::read(sources[0], &schemas).await?, Side::Original)?;
    let copy = scope.select(&catalog::read(sources[1], &schemas).await?, Side::Copy)?;
    let pairs = match scope.is_explicit() {
        true => (0..original.len()).map(|index| [index; 2]).collect(),
        false => {
            pairing::by_name([&original, &copy].map(Vec::from_iter), &mut comparison.not_compared)
        }
    };
    for pair in pairs {
        let both = [&original[pair[0]], &copy[pair[1]]];
        if both[0].is_same(both[1]) {
            comparison.not_compared.push(format!("{} (both use the same table)", both[0].name));
            continue;
        }
        let tables = pairing::common_columns(both, &mut comparison.not_compared);
        let (counts, unmatched) = sample_differences(sources, &tables).await?;
        comparison.add(&tables[0], counts, &unmatched);
    }
    if comparison.tables == 0 {
        return Err(RowsError::Invalid(
            "no table of the original has a counterpart in the copy. If the copy's tables have other names, list them in \
             pairs such as \"orders=orders_v2\""
                .to_owned(),
        ));
    }
    for source in sources {
        refuse_migration(source).await?;
    }
    Ok(comparison)
}

/// A table that PostgreSQL has rewritten since the snapshot looks empty.
async fn refuse_migration(source: &Source) -> Result<(), RowsError> {
    if source.options.dialect == Dialect::Postgres {
        let changed = postgres_changed_object(Examined::PossiblyUsed, source.options.planted);
        let sql = format!("SELECT {changed}");
        let table = source.query(QueryPurpose::ChangedTable, sql).await;
        if !table.is_empty() && !source.options.planted.has(MarksBug::CompareRewrittenTable) {
            return Err(RowsError::Incomplete(Stale::TableChanged(table).to_string()));
        }
    }
    Ok(())
}
