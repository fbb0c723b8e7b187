//! Tests of merging sections, and of sections that contradict each other.

use std::ops::Range;

use waltz_core::id::TransactionId;
use waltz_core::log::lineage::Lineage;
use waltz_core::record::RecordView;
use waltz_core::time::WallTime;

use super::*;
use crate::testing::{LOG, record, test_object};
use crate::{ArchiveObject, Chain, Inventory};

fn verified(ids: Range<u64>) -> VerifiedObject {
    let (name, bytes) = test_object(ids);
    VerifiedObject::verify(LOG, name, bytes).unwrap()
}

/// An object whose transaction 3 comes from another request.
fn foreign() -> (ArchiveObject, bytes::Bytes) {
    let (other, mut renumbered) = (record(99), bytes::BytesMut::new());
    waltz_core::record::append_with_id(
        &RecordView::parse(&other).unwrap().0,
        TransactionId(3),
        None,
        &mut renumbered,
    );
    let mut writer = ObjectWriter::new(ObjectFormat::Compressed, LOG, TransactionId(3));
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
    let ((own, bytes), (other, contradiction)) = (test_object(0..6), foreign());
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
