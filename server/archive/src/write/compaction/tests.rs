//! Tests of merging sections, of sections that contradict each other, and of a concurrent prune.

use std::ops::Range;

use waltz_core::id::{CreationId, LogId, TransactionId};
use waltz_core::log::lineage::Lineage;
use waltz_core::record::RecordView;
use waltz_core::time::WallTime;
use waltz_runtime_tokio::TokioRuntime;

use super::*;
use crate::testing::{LOG, record, test_object};
use crate::{ArchiveObject, Chain, DeletedLog, Finding, Inventory};

fn verified(ids: Range<u64>) -> VerifiedObject {
    let (name, bytes) = test_object(ids);
    VerifiedObject::verify(LOG, name, bytes).unwrap()
}

/// An object whose transaction 3 comes from another request.
fn foreign() -> (ArchiveObject, bytes::Bytes) {
    let other = record(99);
    let mut renumbered = bytes::BytesMut::new();
    waltz_core::record::append_with_id(
        &RecordView::parse(&other).unwrap().0,
        TransactionId(3),
        None,
        &mut renumbered,
    );
    let mut writer = ObjectWriter::new(LOG, TransactionId(3));
    writer.push(&RecordView::parse(&renumbered).unwrap().0);
    writer.end().unwrap()
}

#[test]
fn overlapping_sections_are_joined_and_holes_are_kept() {
    let mut joiner = SectionMerger { most_bytes: u64::MAX, open: None, joined: Sections::new() };
    joiner.add(LOG, verified(0..4)).unwrap();
    let (name, bytes) = foreign();
    assert!(joiner.add(LOG, VerifiedObject::verify(LOG, name, bytes).unwrap()).is_err());
    for ids in [1..2, 2..6, 6..7, 8..9] {
        joiner.add(LOG, verified(ids)).unwrap();
    }
    joiner.cut();
    assert_eq!(
        Vec::from_iter(joiner.joined.keys().map(|(_, object)| (object.first.0, object.last.0))),
        [(0, 6), (8, 8)]
    );
}

#[tokio::test]
async fn a_section_that_contradicts_an_object_fails_restore_and_verification() {
    let directory = tempfile::tempdir().unwrap();
    let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
    let (own, bytes) = test_object(0..6);
    let (other, contradiction) = foreign();
    archive.write(LOG, own, bytes).await.unwrap();
    archive.put_batch((0, WallTime(1)), &[((LOG, other), contradiction)].into()).await.unwrap();
    let mut chain = Chain::new(&archive, LOG.partition, &Lineage::unforked(LOG.creation));
    let mut errors =
        Inventory::take(&archive).await.unwrap().verify(&archive, || {}).await.unwrap();
    errors.extend(chain.read(TransactionId::FIRST).await.err());
    assert!(
        errors.len() == 2
            && errors.iter().all(|error| error.to_string().contains("another transaction 3")),
        "{errors:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_object_counts_as_listed_if_another_writer_has_merged_it_into_a_larger_one() {
    let directory = tempfile::tempdir().unwrap();
    let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
    let (merged, bytes) = test_object(2..9);
    store(&archive, (LOG, merged), &bytes).await.unwrap();
    let waiting = (&Clock::of(TokioRuntime::current()), Duration::from_secs(1));
    for (ids, is_covered) in [(4..6, true), (8..10, false)] {
        let (object, _) = test_object(ids);
        let listed = wait_until_listed(&archive, (LOG, object), object.first, waiting).await;
        assert_eq!(listed.is_ok(), is_covered, "{object}");
    }
}

const KEPT: LogName = LogName { creation: CreationId(1), ..LOG };

/// Stores a batch with sections of `LOG` and `KEPT`. Returns `LOG` as a deleted log.
async fn deleted_log_in_a_batch(archive: &Archive) -> DeletedLog {
    let mut kept = ObjectWriter::new(KEPT, TransactionId::FIRST);
    kept.push(&RecordView::parse(&record(0)).unwrap().0);
    let objects = [(LOG, test_object(0..3)), (LOG, test_object(6..9)), (KEPT, kept.end().unwrap())];
    let sections = objects.map(|(log, (object, bytes))| ((log, object), bytes));
    archive.put_batch((0, WallTime(1)), &sections.into()).await.unwrap();
    let objects = archive.pieces(LOG).await.unwrap().into_iter();
    let objects = objects.map(|(object, bytes)| ((LOG, object), bytes)).collect();
    DeletedLog { id: LogId(4), name: "orders".to_owned(), deleted: WallTime(2), objects }
}

#[tokio::test(start_paused = true)]
async fn a_compaction_that_a_prune_overtakes_removes_what_it_wrote_of_the_pruned_log() {
    for is_merge in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
        let clock = Clock::of(TokioRuntime::current());
        let log = deleted_log_in_a_batch(&archive).await;
        let config = ArchiverConfig::new(NodeId(1), Duration::from_secs(1));
        let mut compactor = Compactor::new(&archive, &clock, config);
        let inputs = archive.list_batches().await.unwrap().batches;
        let plan = if is_merge { Plan::Merge(vec![inputs[0].name]) } else { Plan::Split };
        let folders = async || Vec::from_iter(archive.logs().await.unwrap().into_keys());

        archive.reopened().prune(&log, &clock).await.unwrap();
        assert!(directory.path().join("pruned/partition-3.creation-00000000000000c5.8").exists());
        compactor.compact(&inputs, &plan).await.unwrap();
        assert_eq!(folders().await, [KEPT, LOG], "{plan:?} has written the pruned log again");
        let findings = Inventory::take(&archive).await.unwrap().audit(&archive, || {}).await;
        let is_gap = |finding: &Finding| matches!(finding, Finding::Gap(_));
        assert!(!findings.unwrap().iter().any(is_gap), "a pruned log lacks nothing");

        compactor.remove_pruned().await.unwrap();
        assert_eq!(folders().await, [KEPT], "after {plan:?}");
    }
}
