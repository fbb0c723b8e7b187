//! Tests of tables, through the jobs of a node. `core/explorer/src/searches/` compares whole searches with a scan.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use waltz_io::index::{IndexEvent, IndexJob};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;
use waltz_protocol::search::{Order, Search};
use waltz_protocol::time::Random;

use super::*;
use crate::index::IndexWorker;
use crate::storage::testing::MemoryFiles;

fn name(ids: Range<u64>) -> TableName {
    let [after, upto] = [ids.start, ids.end].map(|id| Mark::before(TransactionId(id)));
    TableName { partition: PartitionId(3), after, upto, origin: 0xc5 }
}

/// Writes a table in which each id has those of `locks` that divide it.
fn store(files: &mut MemoryFiles, ids: Range<u64>, locks: &[u64], geometry: Geometry) -> TableName {
    let of_lock = |&lock: &u64| {
        ids.clone()
            .filter(move |id| id % lock == 0)
            .map(move |id| (Term::Changed(LockId(lock)).key(), id))
    };
    let table = name(ids.clone());
    let entries = locks.iter().flat_map(of_lock).collect();
    let event = IndexWorker::default().run(IndexJob::Write { table, geometry, entries }, files);
    assert_eq!(event, Some(IndexEvent::Written { table, result: Ok(()) }));
    table
}

fn merged(files: &mut MemoryFiles, tables: Vec<TableName>) -> Result<TableName, TableError> {
    match IndexWorker::default()
        .run(IndexJob::Merge { tables, geometry: Geometry::on_disk(0) }, files)
    {
        Some(IndexEvent::Merged { table, result }) => result.map(|()| table),
        other => panic!("{other:?}"),
    }
}

/// All candidates, and the number of pages.
fn candidates(
    files: &mut MemoryFiles,
    table: TableName,
    query: Query,
    order: Order,
) -> Result<(BTreeSet<u64>, u64), TableError> {
    let mut search = Search { after: table.after, upto: table.upto, order, ..Search::new(query) };
    let mut ids = BTreeSet::new();
    let mut number = 0;
    while !search.is_over() {
        let job = IndexJob::Lookup {
            number,
            tables: vec![table],
            search: search.clone().into(),
            cache_bytes: 4096,
        };
        let Some(IndexEvent::Found { result, cache_bytes, .. }) =
            IndexWorker::default().run(job, files)
        else {
            panic!("no answer")
        };
        assert!(cache_bytes <= 4096);
        let found = result?.candidates;
        ids.extend(found.ranges().flat_map(|ids| ids.first.0..=ids.last.0));
        search.pass(found.reached(), 0);
        number += 1;
    }
    Ok((ids, number))
}

fn lock(id: u64) -> Query {
    Query::new().lock(LockId(id))
}

#[test]
fn frequent_terms_are_found_across_pages_and_do_not_slow_down_rare_terms() {
    let files = &mut MemoryFiles::default();
    let inputs = [5..9_000, 8_000..20_000]
        .map(|ids| store(files, ids, &[2, 3, 999], Geometry::in_archive(0)));
    let table = merged(files, inputs.to_vec()).unwrap();
    let ids = |has: fn(u64) -> bool| (5..20_000).filter(|id| has(*id)).collect::<BTreeSet<_>>();
    for order in [Order::OldestFirst, Order::NewestFirst] {
        let mut find = |query| candidates(files, table, query, order).unwrap();
        assert_eq!(find(lock(2).or(lock(999))).0, ids(|id| id % 2 == 0 || id % 999 == 0));
        assert!(find(lock(2).lock(LockId(3))).0.is_superset(&ids(|id| id % 6 == 0)));
        let (both, pages) = find(lock(2).lock(LockId(999)));
        assert!(
            both.is_superset(&ids(|id| id % 1998 == 0)) && both.is_subset(&ids(|id| id % 999 == 0))
        );
        assert_eq!((pages, find(lock(7))), (1, (BTreeSet::new(), 1)));
    }
}

#[test]
fn a_flipped_bit_never_changes_a_result_and_always_fails_a_merge() {
    let mut files = MemoryFiles::default();
    let table = store(&mut files, 10..200, &[2, 3], Geometry::in_archive(0));
    let expected = candidates(&mut files, table, lock(3), Order::OldestFirst).unwrap();
    for (file, bytes) in &files.all {
        for byte in 0..bytes.len() {
            let mut damaged = files.clone();
            damaged.flip(*file, 8 * byte + byte % 8);
            let found = candidates(&mut damaged, table, lock(3), Order::OldestFirst);
            assert!(found.ok().is_none_or(|found| found == expected), "byte {byte} of {file}");
            assert!(merged(&mut damaged, vec![table]).is_err(), "byte {byte} of {file}");
        }
    }
}

#[test]
fn a_renamed_table_is_refused_and_an_incomplete_one_is_removed() {
    let mut files = MemoryFiles::default();
    let table = TableName { origin: 1, ..store(&mut files, 10..200, &[2], Geometry::on_disk(0)) };
    files.all =
        files.all.into_iter().map(|(file, bytes)| (TableFile { table, ..file }, bytes)).collect();
    assert!(candidates(&mut files, table, lock(2), Order::OldestFirst).is_err());
    files.all.remove(&table.root());
    assert_eq!(
        IndexWorker::default().run(IndexJob::List, &mut files),
        Some(IndexEvent::Listed { tables: Vec::new() })
    );
    assert!(files.all.is_empty());
}

#[test]
fn a_billion_transactions_have_few_tables_and_few_rewrites() {
    let mut random = Random::new(1);
    let mut tables = Vec::new();
    let mut end = 0;
    let mut rewritten = 0;
    while end < 1_000_000_000 {
        let count = 1 + random.bits() % 260_000;
        tables.push(name(end..end + count));
        end += count;
        while let Some(table) = to_merge(&tables).map(TableName::merged) {
            rewritten += table.count();
            tables = cover(tables.into_iter().chain([table]));
        }
        assert!(tables.len() <= 30, "{tables:?}");
    }
    assert!(rewritten <= 8 * end, "{rewritten}");
}

#[test]
fn the_table_format_matches_the_golden_files() {
    let golden: [(_, &[u8]); 2] = [
        ("index-3-10-200-00000000000000c5.0", include_bytes!("golden/1.root")),
        ("index-3-10-200-00000000000000c5.1", include_bytes!("golden/1.blocks")),
    ];
    let mut files = MemoryFiles::default();
    let table = store(&mut files, 10..200, &[2, 3, 99], Geometry::in_archive(512));
    assert_eq!(
        files.all,
        golden.map(|(name, bytes)| (TableFile::parse(name).unwrap(), Bytes::from(bytes))).into()
    );
    assert_eq!(
        candidates(&mut files, table, lock(99), Order::OldestFirst).unwrap().0,
        [99, 198].into()
    );
}
