//! Tests how atomic groups, lock digests and tags are stored, and that runs are cut between groups.

use super::testing::groups;
use super::*;

/// Logs keep these bytes. The golden file was computed from the description of the format, not by this code.
#[test]
fn the_labels_match_the_golden_file() {
    let run = groups(Encoding::Plain, &[2]);
    let record = run.records().next().unwrap();
    let alias = (LockKind::Append, LockId::new("order", 17));
    assert_eq!(record.locks().skip(3).collect::<Vec<_>>(), [alias]);
    assert_eq!(record.exact_locks().count(), 3);
    let labels = hex::encode(&record.body[32..record.data_offset()]);
    assert_eq!(labels, include_str!("golden/alias.txt").replace(char::is_whitespace, ""));
    assert_eq!(record.group(), Some(IdRange { first: TransactionId(0), last: TransactionId(1) }));
    assert!(record.labels().tags().eq(["order=17"]));
    assert_eq!(record.labels().iter().count(), 0);
}

/// Releases up to 0.1.5 stored the same record without the alias.
#[test]
fn the_labels_of_earlier_releases_are_read() {
    let stored = include_str!("golden/group.txt").replace(char::is_whitespace, "");
    let stored = hex::decode(stored).unwrap();
    let labels = LabelsView::parse(&stored).unwrap();
    assert_eq!(labels.encoded_bytes(), stored.len());
    assert!(labels.tags().eq(["order=17"]));
    assert_eq!(labels.iter().count(), 0);
}

#[test]
fn a_size_limit_never_splits_a_group() {
    for encoding in [Encoding::Plain, Encoding::Bundled] {
        let run = groups(encoding, &[3, 2, 20]);
        let mut ends: Vec<_> =
            (0..run.plain_bytes()).step_by(50).map(|bytes| run.prefix(bytes).count).collect();
        ends.dedup();
        assert_eq!(ends, [3, 5, 25]);
        let cut = run.slice(TransactionId(1), TransactionId(7).mark()).unwrap();
        assert_eq!(cut.last_boundary(), TransactionId(4).mark());
    }
}
