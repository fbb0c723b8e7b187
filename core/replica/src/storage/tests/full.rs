//! Tests that a node with a full disk refuses records and reclaims unused space.

use bytes::Bytes;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest, ToReplica};

use crate::storage::testing::{CREATION, Rig, append, caller, open, run, session};
use crate::storage::{CheckpointConfig, SpaceConfig, StorageReply};

const OTHER: PartitionId = PartitionId(9);
/// The approximate size of the records in one segment.
const SEGMENT_BYTES: u32 = 2_500;

fn ask(
    rig: &mut Rig,
    partition: PartitionId,
    request: ReplicaRequest,
    payload: Bytes,
) -> Vec<StorageReply> {
    let creation = CREATION;
    let session = session(1);
    rig.send(caller(1), ToReplica { partition, creation, session, request }, payload)
}

fn begin(rig: &mut Rig, partition: PartitionId) {
    use crate::storage::testing::{empty_log, position};
    ask(rig, partition, open(), Bytes::new());
    ask(rig, partition, ReplicaRequest::Adopt { chosen: empty_log() }, Bytes::new());
    ask(rig, partition, ReplicaRequest::Join { at: position(Mark::NONE) }, Bytes::new());
}

/// A node whose disk was filled by a log of 400 runs. Every fortieth run is followed by a run of partition `other`. No
/// checkpoint was due before the disk filled, and the slack is large.
fn rig(other: PartitionId) -> Rig {
    let mut rig = Rig::new();
    rig.segment_entries = 20;
    rig.config.checkpoints =
        CheckpointConfig { every_bytes: u64::MAX, ..CheckpointConfig::default() };
    rig.config.space = SpaceConfig {
        segment_bytes: SEGMENT_BYTES,
        slack_bytes: u64::MAX / 2,
        ..SpaceConfig::default()
    };
    rig.restart();
    rig.begin(1, &[], Mark::NONE);
    begin(&mut rig, other);
    for id in 0..400 {
        let committed = Mark::at(TransactionId(id));
        rig.ask(1, append(id, 1, committed), run(1, id, 1));
        if id % 40 == 0 {
            let committed = Mark::at(TransactionId(id / 40));
            ask(&mut rig, other, append(id / 40, 1, committed), run(1, id / 40, 1));
        }
        rig.sync_all();
    }
    rig.fill(true);
    settle(&mut rig);
    rig
}

fn settle(rig: &mut Rig) {
    while rig.durable < rig.journal.len()
        || !rig.reads.is_empty()
        || rig.storage.deadline().is_some()
    {
        rig.sync_all();
        rig.finish_reads();
        rig.wake();
    }
}

/// How many segments there are.
fn segments(rig: &Rig) -> usize {
    rig.journal.len() / rig.segment_entries + 1 - rig.released.max(1) as usize
}

#[test]
fn a_trim_reclaims_space_even_if_other_logs_have_old_records() {
    let mut rig = rig(OTHER);
    assert!(segments(&rig) >= 20, "{}", segments(&rig));
    let start = Mark::at(TransactionId(399));
    rig.ask(1, ReplicaRequest::Trim { start }, Bytes::new());
    settle(&mut rig);
    assert!(segments(&rig) < 5, "{}", segments(&rig));
    let before = rig.journal.len();
    settle(&mut rig);
    assert_eq!(rig.journal.len(), before, "then it comes to rest");
    for (_, replica) in rig.storage.replicas() {
        assert!(replica.places().all(|(_, place)| place.segment >= rig.released));
    }
}

#[test]
fn compaction_on_a_full_disk_writes_no_more_than_the_reserve() {
    let mut rig = rig(OTHER);
    // Add live records to the other partition.
    rig.fill(false);
    for id in 10..200 {
        ask(&mut rig, OTHER, append(id, 1, Mark::at(TransactionId(id))), run(1, id, 1));
        rig.sync_all();
    }
    rig.fill(true);
    for last in 0..399 {
        let start = Mark::at(TransactionId(last));
        rig.ask(1, ReplicaRequest::Trim { start }, Bytes::new());
        settle(&mut rig);
    }
    let moved = rig.storage.moves.bytes();
    assert!(moved <= 2 * u64::from(SEGMENT_BYTES) / 4 * 3, "{moved} bytes while it was full twice");
}

#[test]
fn cluster_metadata_is_still_written_on_a_full_disk() {
    let mut rig = rig(PartitionId::RECORD);
    let appended = |replies: Vec<StorageReply>| {
        replies.iter().any(|reply| matches!(reply.message.answer, ReplicaAnswer::Acked { .. }))
    };
    let last = Mark::at(TransactionId(9));
    ask(&mut rig, PartitionId::RECORD, append(10, 1, last), run(1, 10, 1));
    assert!(appended(rig.sync_all()), "without it no log can be deleted");
    rig.ask(1, append(400, 1, Mark::at(TransactionId(399))), run(1, 400, 1));
    assert!(!appended(rig.sync_all()));
    let told = rig.ask(1, open(), Bytes::new());
    let is_full = ReplicaAnswer::Space { is_full: true };
    assert!(told.iter().any(|reply| reply.message.answer == is_full));
    let told = ask(&mut rig, PartitionId::RECORD, open(), Bytes::new());
    assert!(told.iter().all(|reply| reply.message.answer != is_full));
}
