//! Tests journal compaction: records of old segments are rewritten when the journal takes too much space.

use bytes::Bytes;
use waltz_io::journal::EntryHead;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest, ToReplica};

use crate::planted::ReplicaBug;
use crate::storage::testing::{
    CREATION, PARTITION, Rig, caller, empty_log, member, open, position, run, session,
};
use crate::storage::{CheckpointConfig, SpaceConfig, testing};

/// A partition that is constantly appended to and trimmed. `PARTITION` stays idle.
const BUSY: PartitionId = PartitionId(9);
const SEGMENT_ENTRIES: usize = 4;

fn ask(rig: &mut Rig, partition: PartitionId, request: ReplicaRequest, payload: Bytes) {
    let creation = CREATION;
    let session = session(1);
    rig.send(caller(1), ToReplica { partition, creation, session, request }, payload);
}

/// Two replicas, and old records in one of them.
fn rig(slack_segments: u64) -> Rig {
    rig_with(slack_segments, Planted::NONE)
}

fn rig_with(slack_segments: u64, planted: Planted) -> Rig {
    let mut rig = Rig::of(member(1), planted);
    rig.segment_entries = SEGMENT_ENTRIES;
    rig.config.checkpoints =
        CheckpointConfig { every_bytes: 60_000, runs_per_part: 8, ..CheckpointConfig::default() };
    rig.config.space = SpaceConfig {
        segment_bytes: 1000,
        slack_bytes: 1000 * slack_segments,
        bytes_per_second: 1_000_000,
        ..SpaceConfig::default()
    };
    rig.restart();
    rig.begin(1, &[3, 1, 2], Mark::at(TransactionId(5)));
    ask(&mut rig, BUSY, open(), Bytes::new());
    ask(&mut rig, BUSY, ReplicaRequest::Adopt { chosen: empty_log() }, Bytes::new());
    ask(&mut rig, BUSY, ReplicaRequest::Join { at: position(Mark::NONE) }, Bytes::new());
    rig.sync_all();
    rig
}

/// Appends to the busy log and trims it `rounds` times, and runs all background work after each time.
fn churn(rig: &mut Rig, from: u64, rounds: u64, mut each: impl FnMut(&Rig)) {
    for id in from..from + rounds {
        let committed = Mark::before(TransactionId(id));
        ask(rig, BUSY, testing::append(id, 1, committed), run(1, id, 1));
        if id > 2 {
            let start = Mark::at(TransactionId(id - 2));
            ask(rig, BUSY, ReplicaRequest::Trim { start }, Bytes::new());
        }
        settle(rig);
        each(rig);
    }
}

fn settle(rig: &mut Rig) {
    let is_busy = |rig: &Rig| {
        let is_written = rig.durable == rig.journal.len();
        !is_written || !rig.reads.is_empty() || rig.storage.deadline().is_some()
    };
    while is_busy(rig) {
        rig.sync_all();
        rig.finish_reads();
        rig.wake();
    }
}

fn span(rig: &Rig) -> usize {
    rig.journal.len() / SEGMENT_ENTRIES + 1 - rig.released.max(1) as usize
}

/// All records of the idle log, as they are read.
fn idle_records(rig: &mut Rig) -> Vec<(u64, Bytes)> {
    let mut records = Vec::new();
    while records.len() < 6 {
        let first = TransactionId(records.last().map_or(0, |(id, _)| id + 1));
        let to = Mark::at(first);
        let read = ReplicaRequest::Read { request: 1, first, to, max_bytes: 1 };
        ask(rig, PARTITION, read, Bytes::new());
        for reply in rig.finish_read() {
            let ReplicaAnswer::Records { first, .. } = reply.message.answer else {
                panic!("{reply:?}")
            };
            records.push((first.0, reply.payload));
        }
    }
    records
}

#[test]
fn the_journal_stays_short_although_old_records_are_kept() {
    let mut rig = rig(8);
    let before = idle_records(&mut rig);
    let mut longest = 0;
    churn(&mut rig, 0, 600, |rig| longest = longest.max(span(rig)));
    // The bound allows for the segments that are retained until two more checkpoints complete.
    assert!(longest < 50, "{longest} segments");
    assert!(rig.storage.moves.bytes() > 0 && rig.released > 100, "{}", rig.released);
    assert_eq!(idle_records(&mut rig), before);

    let replica = rig.replica().unwrap().clone();
    rig.restart();
    assert_eq!(idle_records(&mut rig), before);
    assert_eq!(rig.replica().unwrap().last(), replica.last());
    churn(&mut rig, 600, 1, |_| ());
}

#[test]
fn the_journal_stays_short_when_logs_are_created_and_deleted() {
    let mut rig = rig(8);
    let mut longest = 0;
    let before = idle_records(&mut rig);
    for partition in (100..200).map(PartitionId) {
        ask(&mut rig, partition, open(), Bytes::new());
        ask(&mut rig, partition, ReplicaRequest::Adopt { chosen: empty_log() }, Bytes::new());
        ask(&mut rig, partition, ReplicaRequest::Join { at: position(Mark::NONE) }, Bytes::new());
        for id in 0..8 {
            ask(&mut rig, partition, testing::append(id, 1, Mark::NONE), run(1, id, 1));
            settle(&mut rig);
        }
        rig.discard(|one| one == partition);
        settle(&mut rig);
        longest = longest.max(span(&rig));
    }
    assert!(longest < 50, "{longest} segments");
    assert_eq!(rig.storage.replicas().count(), 2);
    assert_eq!(idle_records(&mut rig), before);
}

#[test]
fn without_compaction_an_old_record_pins_all_later_segments() {
    let mut rig = rig(1 << 40);
    churn(&mut rig, 0, 600, |_| ());
    assert_eq!((rig.storage.moves.bytes(), rig.released), (0, 1));
}

/// The planted bug releases segments before their live records are moved, which loses those records.
#[cfg(feature = "planted-bugs")]
#[test]
#[should_panic(expected = "nothing is read that was given up")]
fn planted_bug_releases_segments_that_have_live_records() {
    let mut rig = rig_with(1 << 40, Planted::bug(ReplicaBug::GiveUpHeld));
    churn(&mut rig, 0, 600, |_| ());
    assert!(rig.released > 1);
    idle_records(&mut rig);
}

#[test]
fn a_large_trim_reclaims_space_without_further_writes() {
    const RECORDS: u64 = 10_000;
    let mut rig = rig(4);
    for id in (0..RECORDS).step_by(100) {
        let committed = Mark::at(TransactionId(id + 99));
        ask(&mut rig, BUSY, testing::append(id, 100, committed), run(1, id, 100));
        settle(&mut rig);
    }
    let before = span(&rig);
    let start = Mark::at(TransactionId(RECORDS - 1));
    ask(&mut rig, BUSY, ReplicaRequest::Trim { start }, Bytes::new());
    settle(&mut rig);
    assert!(span(&rig) < before / 4, "{} of {before} segments are left", span(&rig));
}

#[test]
fn an_idle_node_stops_compacting_and_checkpointing() {
    let mut rig = rig(0);
    churn(&mut rig, 0, 100, |_| ());
    let before = rig.journal.len();
    rig.sync_all();
    settle(&mut rig);
    assert!(rig.storage.deadline().is_none() && rig.journal.len() == before);
}

#[test]
fn compaction_marks_corrupt_records_as_damaged_and_moves_the_rest() {
    let mut rig = rig(0);
    rig.corrupt(3);
    let mut reports = Vec::new();
    churn(&mut rig, 0, 40, |rig| reports.extend(rig.reports.clone()));
    assert_eq!(rig.replica().unwrap().damaged_records(), 1);
    let moved = |head: &EntryHead| match head {
        EntryHead::Repair { partition: PARTITION, first, .. } => Some(first.0),
        _ => None,
    };
    let moved: Vec<_> = rig.journal.iter().filter_map(|written| moved(&written.head)).collect();
    assert!(moved.contains(&0) && moved.contains(&4) && !moved.contains(&3), "{moved:?}");
}

#[test]
fn compaction_skips_records_that_were_trimmed_during_its_read() {
    let mut rig = rig(0);
    let mut id = 0;
    while rig.storage.moves.deadline().is_some() || rig.storage.moves.bytes() == 0 {
        let committed = Mark::before(TransactionId(id));
        ask(&mut rig, BUSY, testing::append(id, 1, committed), run(1, id, 1));
        rig.sync_all();
        id += 1;
        // Trim the idle log's records while compaction is reading them.
        if rig.reads.front().is_some_and(|(_, places)| places.len() > 1) {
            let start = Mark::at(TransactionId(5));
            ask(&mut rig, PARTITION, ReplicaRequest::Trim { start }, Bytes::new());
            break;
        }
        if !rig.reads.is_empty() {
            rig.finish_read();
        }
    }
    rig.finish_reads();
    let again = |head: &EntryHead| matches!(head, EntryHead::Repair { partition: PARTITION, .. });
    assert!(!rig.journal.iter().any(|written| again(&written.head)));
    rig.sync_all();
    rig.restart();
    assert_eq!(rig.replica().unwrap().last(), Mark::at(TransactionId(5)));
}
