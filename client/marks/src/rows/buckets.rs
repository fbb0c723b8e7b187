//! Finds differing rows of two tables in bounded memory, by the sums of their hashes.
//!
//! The two databases may sort their keys differently, so their rows can't simply be merged in order. A sum of hashes
//! does not depend on the order. A second pass then fetches only the rows of buckets whose sums differ.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use super::Row;
use super::catalog::Table;
use super::difference::Unmatched;
use super::pairing::Pair;
use super::scan::Scan;
use super::source::{RowsError, Side, Source};

/// The second pass takes no further bucket once the rows of the chosen ones have this size.
const SAMPLE_BYTES: usize = 4 << 20;

struct Bucket {
    /// The hashes of the original's rows, minus those of the copy's.
    balance: u64,
    bytes: usize,
    /// How many buckets had a row before this one.
    rank: usize,
}

/// Returns the row counts of both tables, and some rows that differ if there are any.
pub(super) async fn sample_differences(
    sources: Pair<&Source>,
    tables: &Pair<Table>,
) -> Result<(Pair<u64>, Unmatched), RowsError> {
    let key = &tables.original.key;
    // Two versions of one row have to fall into the same bucket, so that the second pass finds both.
    let bucket_of = |row: &Row| match key.is_empty() {
        true => hash(row) as u16,
        false => hash(key.iter().map(|column| &row[*column])) as u16,
    };
    let mut buckets = BTreeMap::new();
    let counts = visit_rows(sources, tables, |side, row| {
        let empty = Bucket { balance: 0, bytes: 0, rank: buckets.len() };
        let bucket = buckets.entry(bucket_of(&row)).or_insert(empty);
        bucket.bytes += size_of_val(&*row) + row.iter().flatten().map(String::len).sum::<usize>();
        bucket.balance = match side {
            Side::Original => bucket.balance.wrapping_add(hash(&row)),
            Side::Copy => bucket.balance.wrapping_sub(hash(&row)),
        };
    })
    .await?;
    let chosen = choose(buckets);
    let mut unmatched = Unmatched::default();
    if !chosen.is_empty() {
        visit_rows(sources, tables, |side, row| {
            if chosen.contains(&bucket_of(&row)) {
                unmatched.add(side, row);
            }
        })
        .await?;
    }
    Ok((counts, unmatched))
}

/// Chooses the differing buckets whose rows were read first, as many as fit into [`SAMPLE_BYTES`].
fn choose(buckets: BTreeMap<u16, Bucket>) -> BTreeSet<u16> {
    let mut differing = Vec::from_iter(buckets.into_iter().filter(|(_, it)| it.balance != 0));
    differing.sort_by_key(|(_, bucket)| bucket.rank);
    let mut chosen = BTreeSet::new();
    let mut bytes = 0;
    for (number, bucket) in differing {
        chosen.insert(number);
        bytes += bucket.bytes;
        if bytes >= SAMPLE_BYTES {
            break;
        }
    }
    chosen
}

/// Reads the two tables in turns, so that neither snapshot is idle for long. Returns their row counts.
async fn visit_rows(
    sources: Pair<&Source>,
    tables: &Pair<Table>,
    mut visit: impl FnMut(Side, Row),
) -> Result<Pair<u64>, RowsError> {
    let mut original = Scan::begin(sources.original, &tables.original).await?;
    let mut copy = Scan::begin(sources.copy, &tables.copy).await?;
    loop {
        let pages = [(Side::Original, original.page().await?), (Side::Copy, copy.page().await?)];
        if pages.iter().all(|(_, rows)| rows.is_empty()) {
            return Ok(Pair { original: original.count, copy: copy.count });
        }
        for (side, rows) in pages {
            rows.into_iter().for_each(|row| visit(side, row));
        }
    }
}

fn hash<'a>(values: impl IntoIterator<Item = &'a Option<String>>) -> u64 {
    let mut hasher = DefaultHasher::new();
    values.into_iter().for_each(|value| value.hash(&mut hasher));
    hasher.finish()
}
