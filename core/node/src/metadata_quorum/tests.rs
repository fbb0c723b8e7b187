//! Tests parts of the metadata quorum in isolation: the entries of its log, and leader discovery.

use bytes::Bytes;
use waltz_io::Tickets;
use waltz_protocol::coordinator::{Change, LeaseId, Revision, Snapshot, Versioned};
use waltz_protocol::id::{ReplicaSet, SetVersion, StorageId};
use waltz_protocol::record::RecordView;
use waltz_protocol::time::Random;

use super::entries::{Entry, Fold, changes_in};
use super::*;

fn data(entry: &Entry, sequence: u64) -> Bytes {
    let record = entry.record(sequence);
    let (view, _) = RecordView::parse(&record).expect("it is a record");
    Bytes::copy_from_slice(view.data())
}

fn fold<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Option<Snapshot> {
    let mut fold = Fold::default();
    for (entry, sequence) in entries.into_iter().zip(0..) {
        fold.take(&data(entry, sequence)).expect("it follows");
    }
    fold.finish().as_ref().map(Coordinator::snapshot)
}

/// A state of so many keys, and whatever they say at that revision.
fn state(revision: u64, keys: u64) -> Snapshot {
    let value = Bytes::from(vec![revision as u8; 20_000]);
    let versioned = Versioned { revision: Revision(revision), value, lease: None };
    let entries = (0..keys).map(|key| (format!("key/{key}"), versioned.clone()));
    Snapshot { revision: Revision(revision), entries: entries.collect() }
}

fn parts(revision: u64, keys: u64) -> Vec<Entry> {
    Entry::parts(state(revision, keys), 64 << 10)
}

#[test]
fn a_log_is_read_back_as_what_was_written() {
    let written = parts(7, 20);
    assert!(written.len() > 3, "a long state has several parts: {}", written.len());
    assert_eq!(fold(&written), Some(state(7, 20)));
    assert_eq!(fold(&parts(0, 0)), Some(state(0, 0)), "an empty one has one");

    let change = Change { revision: Revision(8), key: "key/3".to_owned(), value: None };
    let log: Vec<_> = written.into_iter().chain([Entry::Change(change)]).collect();
    let read = fold(&log).expect("there is a snapshot");
    assert_eq!((read.revision, read.entries.len()), (Revision(8), 19));
}

#[test]
fn a_snapshot_that_was_cut_short_counts_for_nothing() {
    let old = parts(7, 20);
    let new = parts(9, 20);
    for whole in [None, Some(&old)] {
        let before: Vec<_> = whole.into_iter().flatten().collect();
        for cut in 1..new.len() {
            let cut_short = before.iter().copied().chain(&new[..cut]);
            assert_eq!(fold(cut_short.clone()), whole.map(|_| state(7, 20)), "{cut} parts");
            // The next session writes another one.
            assert_eq!(fold(cut_short.chain(&new)), Some(state(9, 20)), "{cut} parts");
        }
    }
    assert_eq!(fold(&new[1..]), None, "its beginning is missing");
}

#[test]
fn entries_are_stored_as_they_always_were() {
    let change = |revision, value| Change { revision: Revision(revision), key: "k".into(), value };
    let value = Bytes::from_static(b"v");
    let versioned = Versioned { revision: Revision(6), value: value.clone(), lease: None };
    let revision = Revision(300);
    let entries = vec![("k".to_owned(), versioned)];
    let part = Entry::Part { revision, part: 1, parts: 3, entries };
    let set = change(7, Some((value.clone(), Some(LeaseId(9)))));
    let deleted = change(8, None);
    let stored: [(&[u8], Entry, Change); 3] = [
        (b"\x01\x00\x07\x01k\x01\x01v\x01\x09", Entry::Change(set.clone()), set),
        (b"\x01\x00\x08\x01k\x00", Entry::Change(deleted.clone()), deleted),
        (b"\x01\x01\xac\x02\x01\x03\x01\x01k\x06\x01v\x00", part, change(6, Some((value, None)))),
    ];
    for (bytes, entry, change) in stored {
        assert_eq!(data(&entry, 0), bytes);
        assert_eq!(changes_in(bytes), Ok(vec![change]));
    }
}

#[test]
fn what_does_not_follow_is_refused() {
    let mut fold = Fold::default();
    for (entry, sequence) in parts(7, 1).iter().zip(0..) {
        fold.take(&data(entry, sequence)).expect("it follows");
    }
    let change = Change { revision: Revision(9), key: "key/3".to_owned(), value: None };
    let error = fold.take(&data(&Entry::Change(change), 1)).expect_err("change 8 is missing");
    assert_eq!(error.to_string(), "the coordinator's change 9 follows change 7");
    for bytes in [&b""[..], b"\x02", b"\x01\x09"] {
        fold.take(bytes).expect_err("no entry is like that");
    }
}

#[test]
fn voters_that_only_the_replica_names_keep_their_addresses_after_a_restart() {
    let member = |node| Member { node: NodeId(node), storage: StorageId(node.into()) };
    let address = |node: u32| Address(format!("n{node}"));
    let log = CreationId(7);
    let first = SetChange::initial(SetVersion::FIRST, ReplicaSet(vec![member(1)]));
    let grown = SetChange::initial(SetVersion(2), ReplicaSet([1, 2, 3].map(member).into()));
    let config = MetadataQuorumConfig {
        member: member(2),
        address: address(2),
        seeds: vec![address(1)],
        founds: false,
        writes: true,
        sequencer: Arc::new(SequencerConfig::new(NodeId(2))),
        planted: Planted::NONE,
    };
    let start = |notes, set| MetadataQuorum::new(config.clone(), notes, Some((log, set, None)));
    let random = &mut Random::new(1);
    let tickets = &mut Tickets::default();
    let effects = &mut Vec::new();
    let mut cx = Context { now: Time::ZERO, time: None, random, tickets, effects };

    let mut quorum = start(Coordinator::default(), first);
    quorum.on_address(NodeId(3), address(3), &mut MetadataQuorumOutputs::new());
    quorum.on_replicated_set(&mut cx, log, &grown);
    let restarted = start(quorum.journalled().clone(), grown);
    assert_eq!(restarted.address(NodeId(3)), Some(&address(3)));
}
