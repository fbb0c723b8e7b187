//! Tests what an archive must contain, without a store.

use std::ops::Range;

use waltz_core::cluster::LogSettings;
use waltz_core::id::{CreationId, LogId, Mark, PartitionId, TransactionId};
use waltz_core::log::lineage::Lineage;
use waltz_core::time::WallTime;

use crate::GapCause::{Abandoned, Excluded, Lost};
use crate::store::objects::Objects;
use crate::verify::audit::{Manifests, ManifestsBuilder};
use crate::{ArchiveObject, Finding, GapCause, LogName, Manifest, ManifestLog, ManifestPartition};

fn mark(count: u64) -> Mark {
    Mark::before(TransactionId(count))
}

fn folder(creation: u64) -> LogName {
    LogName { partition: PartitionId(0), creation: CreationId(creation) }
}

/// A log with one partition, which has the transactions `ids`.
fn log(id: u32, creation: u64, ids: Range<u64>) -> ManifestLog {
    let start = mark(ids.start);
    let end = mark(ids.end);
    let lineage = Lineage::unforked(CreationId(creation));
    let partitions =
        vec![ManifestPartition { lineage, start, before: end, after: end, consumers: [].into() }];
    let name = format!("log-{id}");
    let settings = LogSettings::default();
    ManifestLog { id: LogId(id), name, settings, is_exempt: false, partitions }
}

fn forked(mut log: ManifestLog, from: u64, shared: u64) -> ManifestLog {
    let lineage = &mut log.partitions[0].lineage;
    *lineage = Lineage::new(lineage.log(), vec![(CreationId(from), mark(shared))]);
    log
}

fn excluded(id: u32, creation: u64) -> ManifestLog {
    ManifestLog { is_exempt: true, ..log(id, creation, 0..0) }
}

/// The timestamped manifests are of the times 10, 20 and so on, and `newest.catalog` is of the given time.
fn manifests(timed: &[&[ManifestLog]], newest: Option<(u64, &[ManifestLog])>) -> Manifests {
    let manifest = |time, logs: &[ManifestLog]| Manifest::new(WallTime(time), logs.to_vec());
    let mut builder = ManifestsBuilder::new(newest.map(|(time, logs)| manifest(time, logs)));
    (1..).zip(timed).for_each(|(index, logs)| builder.add(manifest(10 * index, logs)));
    builder.finish()
}

fn objects(names: &[(u64, Range<u64>)]) -> Objects {
    let mut objects = Objects::new();
    for (creation, ids) in names {
        let object =
            ArchiveObject { first: TransactionId(ids.start), last: TransactionId(ids.end - 1) };
        objects.entry(folder(*creation)).or_default().insert(object, 1);
    }
    objects
}

/// The gaps, if log 7 was pruned.
fn gaps(manifests: &Manifests, names: &[(u64, Range<u64>)]) -> Vec<(u64, Range<u64>, GapCause)> {
    let gaps = manifests.gaps(&objects(names), &[LogId(7)].into(), &[].into()).into_iter();
    gaps.map(|gap| (gap.folder.creation.0, gap.ids.first.0..gap.ids.last.0 + 1, gap.cause))
        .collect()
}

#[test]
fn the_first_a_middle_and_the_last_object_are_missed() {
    // The nodes have trimmed what they archived.
    let manifests = manifests(&[&[log(0, 1, 0..0)]], Some((50, &[log(0, 1, 25..30)])));
    let all = [(1, 0..10), (1, 10..20), (1, 20..30)];
    assert_eq!(gaps(&manifests, &all), []);
    for lost in 0..all.len() {
        let mut rest = all.to_vec();
        let (_, ids) = rest.remove(lost);
        assert_eq!(gaps(&manifests, &rest), [(1, ids, Lost)]);
    }
    assert_eq!(gaps(&manifests, &[]), [(1, 0..30, Lost)]);
    assert_eq!(gaps(&manifests, &[(1, 0..20), (1, 5..8), (1, 15..40)]), [], "objects may overlap");
}

#[test]
fn without_manifests_only_holes_between_objects_are_known() {
    let none = manifests(&[], None);
    assert_eq!(gaps(&none, &[(1, 5..10), (1, 10..20)]), []);
    assert_eq!(gaps(&none, &[(1, 5..10), (1, 12..20)]), [(1, 10..12, Lost)]);
    assert_eq!(none.missing(false, &objects(&[(1, 5..10)])), None);
}

#[test]
fn transactions_trimmed_before_archiving_began_or_before_a_restore_are_not_missed() {
    let trimmed = manifests(&[&[log(0, 1, 5..8)]], Some((50, &[log(0, 1, 15..20)])));
    assert_eq!(gaps(&trimmed, &[(1, 5..20)]), []);
    assert_eq!(gaps(&trimmed, &[(1, 8..20)]), [(1, 5..8, Lost)]);

    let copy = [forked(log(0, 1, 5..20), 9, 20)];
    let restored = manifests(&[&[log(0, 1, 0..0)], &copy], Some((50, &copy)));
    assert_eq!(gaps(&restored, &[(1, 5..20)]), []);

    let other = [log(0, 2, 5..20)];
    let reused_folder = manifests(&[&[log(0, 1, 0..0)], &other], Some((50, &other)));
    assert_eq!(gaps(&reused_folder, &[(2, 5..20)]), []);
}

#[test]
fn transactions_after_the_restore_point_are_not_missed() {
    let before = [log(0, 1, 0..10)];
    let after = [log(0, 1, 0..30), log(1, 2, 0..5)];
    let manifests = manifests(&[&before, &after], Some((15, &before)));
    assert_eq!(gaps(&manifests, &[(1, 0..10)]), []);
    assert_eq!(manifests.missing(true, &objects(&[(1, 0..10)])), None);
}

#[test]
fn a_fork_needs_the_objects_of_its_parent_up_to_the_fork() {
    let fork = [forked(log(0, 2, 8..12), 1, 6)];
    let manifests = manifests(&[&[log(0, 1, 0..0)], &fork], Some((50, &fork)));
    assert_eq!(gaps(&manifests, &[(1, 0..10), (2, 6..12)]), []);
    assert_eq!(gaps(&manifests, &[(1, 0..10), (2, 10..12)]), [(2, 6..10, Lost)]);
    assert_eq!(gaps(&manifests, &[(2, 6..12)]), [(2, 0..6, Lost)]);
}

#[test]
fn a_deleted_log_is_checked_until_it_is_pruned() {
    let default = [log(0, 1, 0..0)];
    let with = |id| [log(0, 1, 0..0), log(id, 2, 0..10)];
    let deleted = manifests(&[&default, &with(3), &default], Some((50, &default)));
    assert_eq!(gaps(&deleted, &[(2, 4..10)]), [(2, 0..4, Lost)]);
    assert_eq!(gaps(&deleted, &[(2, 0..4)]), [(2, 4..10, Abandoned)]);
    assert_eq!(deleted.log_name(folder(2)), Some("log-3"));
    let window = |one: Option<crate::RestoreWindow>| one.map(|one| (one.from.0, one.until.0));
    assert_eq!(window(deleted.window()), Some((10, 50)));
    assert_eq!(window(deleted.window_of(folder(2))), Some((20, 29)));

    let reused = [log(0, 1, 0..0), log(7, 3, 0..5)];
    let pruned = manifests(&[&default, &with(7), &default, &reused], Some((50, &reused)));
    assert_eq!(gaps(&pruned, &[(2, 4..10), (3, 0..5)]), []);
    assert_eq!(gaps(&pruned, &[]), [(3, 0..5, Lost)], "the later log 7 was not pruned");
}

#[test]
fn what_was_trimmed_while_a_log_was_excluded_is_a_warning() {
    let on = [log(0, 1, 0..10)];
    let off = [excluded(0, 1)];
    let again = [log(0, 1, 20..30)];
    let still_off = manifests(&[&on, &off], Some((50, &off)));
    assert_eq!(gaps(&still_off, &[(1, 0..5)]), []);
    let resumed = manifests(&[&on, &off, &again], Some((50, &again)));
    assert_eq!(gaps(&resumed, &[(1, 0..5), (1, 20..30)]), [(1, 5..20, Excluded)]);
    assert_eq!(
        gaps(&resumed, &[(1, 0..5), (1, 25..30)]),
        [(1, 5..20, Excluded), (1, 20..25, Lost)]
    );
}

#[test]
fn missing_manifests_are_distinguished_from_the_first_upload() {
    let logs = [log(0, 1, 0..10)];
    let more = [log(0, 1, 0..10), log(1, 2, 0..0)];
    let whole = objects(&[(1, 0..10)]);
    let part = objects(&[(1, 0..5)]);
    for (manifests, objects, expected) in [
        (manifests(&[], None), &whole, Finding::NoManifests),
        (manifests(&[&logs], None), &whole, Finding::NoRestorePoint),
        (manifests(&[&logs], None), &part, Finding::FirstUpload),
        (manifests(&[], Some((50, &logs))), &whole, Finding::ManifestMissing),
        (manifests(&[&logs], Some((50, &more))), &whole, Finding::ManifestMissing),
    ] {
        assert_eq!(manifests.missing(true, objects), Some(expected));
    }
}
