//! Tests of the archive's index, on a directory.

use std::ops::Range;
use std::sync::Arc;

use bytes::BytesMut;
use tempfile::TempDir;
use waltz_core::id::{ClientId, Generation, Mark, ReqId, TransactionId};
use waltz_core::io::ArchiveFailure;
use waltz_core::limits::Limits;
use waltz_core::locks::{LockId, LockKind};
use waltz_core::query::{Order, Page, Query, Search};
use waltz_core::record::{Encoding, Labels, NewRecord, RecordView, RunWriter, parse};

use super::indexer::index_log;
use crate::store::index_files::IndexSource;
use crate::testing::LOG;
use crate::{Archive, ArchiveReader, ArchiveStatistics, ObjectSource, ObjectWriter};

const KEYS: u64 = 1000;
const RECORDS: u64 = 20 * KEYS;
/// Small enough for several tables and a merge.
const OBJECT_BYTES: u64 = 64 << 10;

/// Stores records that change the lock of their id modulo [`KEYS`]. Every seventh has an event.
async fn store(archive: &Archive, ids: Range<u64>) {
    let mut run = RunWriter::new(Encoding::Bundled);
    for id in ids.clone() {
        let mut labels = Labels::default();
        let mut plain = BytesMut::new();
        labels.set_event(if id % 7 == 0 { "rare" } else { "" }.to_owned());
        let req_id = ReqId {
            client: ClientId(1),
            generation: Generation(1),
            partition: LOG.partition,
            sequence: id,
        };
        let locks = &[(LockKind::Write, LockId(id % KEYS))];
        let record = NewRecord {
            req_id,
            header: 0,
            computed_at: Mark::NONE,
            locks,
            labels: &labels,
            data: &[7; 200],
        };
        record.encode(&Limits::default(), &mut plain).unwrap();
        run.push(&RecordView::parse(&plain).unwrap().0, TransactionId(id), None);
    }
    let mut object = ObjectWriter::new(LOG, TransactionId(ids.start));
    parse(&run.finish_bytes()).for_each(|record| object.push(&record.unwrap()));
    let (name, bytes) = object.end().unwrap();
    archive.write(LOG, name, bytes).await.unwrap();
}

async fn indexed() -> (TempDir, Archive, ArchiveReader<Archive>) {
    let directory = tempfile::tempdir().unwrap();
    let statistics = Arc::<ArchiveStatistics>::default();
    let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
    for first in (0..RECORDS).step_by(2000) {
        // Objects may overlap.
        store(&archive, first.saturating_sub(10)..first + 2000).await;
    }
    index_log(&archive, LOG, OBJECT_BYTES).await.unwrap();
    let reader = ArchiveReader::counting_in(
        archive.clone().counting_in(statistics.clone()),
        64 << 20,
        statistics,
    );
    (directory, archive, reader)
}

fn of_key(key: u64, end: u64) -> Search {
    Search { upto: Mark::before(TransactionId(end)), ..Search::new(Query::new().lock(LockId(key))) }
}

async fn find(
    reader: &ArchiveReader<Archive>,
    mut search: Search,
) -> Result<Vec<u64>, ArchiveFailure> {
    let mut ids = Vec::new();
    while !search.is_over() {
        let page = Page::decode(&reader.search(LOG.partition, LOG.creation, search.clone()).await?)
            .unwrap();
        search.verify(LOG.partition, &page).unwrap();
        search.pass(page.reached, parse(&page.records).count() as u64);
        ids.extend(parse(&page.records).map(|record| record.unwrap().id().0));
    }
    Ok(ids)
}

fn ids_of(key: u64, end: u64) -> Vec<u64> {
    (key..end).step_by(KEYS as usize).collect()
}

#[tokio::test]
async fn requests_are_in_proportion_to_the_answer() {
    let (_directory, _, reader) = indexed().await;
    let requests = || reader.statistics().read_requests() + reader.statistics().write_requests();
    assert_eq!(find(&reader, of_key(KEYS, RECORDS)).await, Ok(Vec::new()));
    reader.preload_filters(LOG.partition, LOG.creation).await;
    let before = requests();
    for key in KEYS..KEYS + 200 {
        assert_eq!(find(&reader, of_key(key, RECORDS)).await, Ok(Vec::new()));
    }
    assert!(requests() - before <= 4, "{} requests for 200 unused keys", requests() - before);
    assert_eq!(reader.statistics().objects(), 0, "no record was read");
    assert_eq!(find(&reader, of_key(17, RECORDS)).await, Ok(ids_of(17, RECORDS)));
    assert_eq!(reader.statistics().objects(), 20, "one block for each match");
}

#[tokio::test]
async fn searches_agree_with_a_scan_in_both_directions() {
    let (_directory, archive, reader) = indexed().await;
    let end = RECORDS + 1500;
    store(&archive, RECORDS..end).await;
    let query = Query::new().event("rare").or(Query::new().lock(LockId(3)));
    let forward = Search { query, after: Mark::at(TransactionId(99)), ..of_key(0, end) };
    let mut expected: Vec<_> = (100..end).filter(|id| id % 7 == 0 || id % KEYS == 3).collect();
    assert_eq!(find(&reader, forward.clone()).await.unwrap(), expected);
    expected.reverse();
    let backward = Search { order: Order::NewestFirst, ..forward };
    assert_eq!(find(&reader, backward.clone()).await.unwrap(), expected);
    assert_eq!(find(&reader, Search { limit: 3, ..backward }).await.unwrap(), expected[..3]);
}

#[tokio::test]
async fn a_damaged_table_is_discarded_and_built_again() {
    let (_directory, archive, reader) = indexed().await;
    let files = archive.list_index(LOG).await.unwrap();
    assert!(archive.damaged_tables(LOG).await.unwrap().is_empty());
    for file in files.iter().filter(|file| file.table.after == Mark::NONE && file.number > 0) {
        archive.put_index(*file, vec![0; 1 << 16].into()).await.unwrap();
    }
    assert_eq!(archive.damaged_tables(LOG).await.unwrap().len(), 1);
    assert!(matches!(find(&reader, of_key(17, RECORDS)).await, Err(ArchiveFailure::Failed { .. })));
    assert_eq!(reader.statistics().unindexed_searches(), 1);
    index_log(&archive, LOG, OBJECT_BYTES).await.unwrap();
    assert_eq!(find(&reader, of_key(17, RECORDS)).await, Ok(ids_of(17, RECORDS)));
}

#[tokio::test]
async fn a_search_does_not_pass_a_hole_in_the_archive() {
    let (_directory, archive, reader) = indexed().await;
    store(&archive, RECORDS + 5..RECORDS + 50).await;
    index_log(&archive, LOG, OBJECT_BYTES).await.unwrap();
    for order in [Order::OldestFirst, Order::NewestFirst] {
        assert_eq!(
            find(&reader, Search { order, ..of_key(2, RECORDS + 50) }).await,
            Err(ArchiveFailure::Lacks)
        );
    }
}
