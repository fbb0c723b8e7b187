//! Tests the removal of replicas whose log was deleted or that were moved to another disk.

use std::time::Duration;

use bytes::Bytes;
use waltz_protocol::id::{
    CreationId, Mark, PartitionId, ReplicaSet, SessionId, SetVersion, TransactionId,
};
use waltz_protocol::log::SetChange;
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest};

use crate::storage::checkpoint::ReplicaState;
use crate::storage::testing::{CREATION, PARTITION, Rig, append, member, open, run, session};
use crate::storage::{CheckpointConfig, Replica, SpaceConfig};

/// A node whose log has three runs.
fn rig() -> Rig {
    let mut rig = Rig::new();
    rig.segment_entries = 4;
    rig.config.checkpoints =
        CheckpointConfig { every_bytes: u64::MAX, ..CheckpointConfig::default() };
    rig.config.space = SpaceConfig { segment_bytes: 1000, ..SpaceConfig::default() };
    rig.restart();
    rig.begin(1, &[3, 1, 2], Mark::at(TransactionId(5)));
    rig
}

fn settle(rig: &mut Rig) {
    while rig.durable < rig.journal.len() || !rig.reads.is_empty() {
        rig.sync_all();
        rig.finish_reads();
    }
}

/// A replica set of this version on these nodes.
fn set(version: u64, nodes: &[u32]) -> SetChange {
    let replicas = ReplicaSet(nodes.iter().copied().map(member).collect());
    SetChange::initial(SetVersion(version), replicas)
}

fn open_in(set: &SetChange, learns: bool) -> ReplicaRequest {
    let learner = learns.then(|| member(1));
    ReplicaRequest::Open { version: set.version, replicas: set.replicas.clone(), learner }
}

#[test]
fn deleting_a_log_removes_its_replica_and_reclaims_its_space() {
    let mut rig = rig();
    rig.discard(|partition| partition == PartitionId(1));
    assert!(rig.replica().is_some(), "another one was deleted");
    rig.discard(|partition| partition == PARTITION);
    assert!(rig.replica().is_none());
    let mut crashed = rig.clone();
    settle(&mut rig);
    assert!(rig.storage.checkpoints.begun() == 2 && rig.released > 1, "its space is given back");
    rig.restart();
    assert!(rig.replica().is_none(), "no checkpoint tells of it");

    // A crash before the checkpoint brings the replica back empty, and it is removed again.
    crashed.sync_all();
    crashed.restart();
    assert_eq!(crashed.replica().map(|replica| replica.places().count()), Some(0));
    crashed.discard(|partition| partition == PARTITION);
    assert!(crashed.replica().is_none());
}

#[test]
fn a_deleted_replica_is_removed_only_after_its_reads_and_writes_complete() {
    let mut rig = rig();
    let first = TransactionId(0);
    let to = Mark::at(TransactionId(5));
    rig.ask(1, ReplicaRequest::Read { request: 1, first, to, max_bytes: 1000 }, Bytes::new());
    rig.ask(1, append(6, 1, to), run(1, 6, 1));
    rig.discard(|_| true);
    assert!(rig.replica().is_some());
    rig.sync_all();
    assert!(rig.replica().is_some(), "it is still being read");
    settle(&mut rig);
    assert!(rig.replica().is_none());
}

#[test]
fn a_moved_replica_is_emptied_after_a_period_without_requests() {
    let mut rig = rig();
    let elsewhere = set(3, &[2, 3, 4]);
    rig.compare_sets(|_| Some((CREATION, set(3, &[2, 3, 4]))));
    rig.now = rig.now + Duration::from_secs(9);
    rig.ask(1, ReplicaRequest::Commit { committed: Mark::NONE }, Bytes::new());
    rig.now = rig.now + Duration::from_secs(9);
    rig.empty_departed(true);
    assert_eq!(rig.replica().unwrap().places().count(), 3, "a session has asked for it");
    rig.now = rig.now + Duration::from_secs(9);
    rig.empty_departed(false);
    rig.empty_departed(true);
    assert_eq!(
        rig.replica().unwrap().places().count(),
        3,
        "the record may say something else by now"
    );
    rig.now = rig.now + Duration::from_secs(10);
    rig.empty_departed(true);
    settle(&mut rig);
    for _ in 0..2 {
        let replica = rig.replica().unwrap();
        assert_eq!((replica.places().count(), replica.stored_bytes()), (0, 0));
        assert_eq!(replica.summary().set(), &elsewhere, "what a restored record goes by");
        assert_eq!(rig.storage.measure_replicas(), []);
        rig.restart();
    }
    // A server with the outdated set gets no vote. A server that adds the replica again finds it empty.
    let answer = |rig: &mut Rig, request| first_answer(rig, 2, request);
    assert_eq!(answer(&mut rig, open()), ReplicaAnswer::Unknown);
    assert_eq!(answer(&mut rig, open_in(&elsewhere, false)), ReplicaAnswer::Unknown);
    let opened = answer(&mut rig, open_in(&elsewhere, true));
    let ReplicaAnswer::Opened { normal, log, .. } = opened else { panic!("{opened:?}") };
    assert_eq!((normal, log.last), (Some(SessionId::emptied(elsewhere.version)), Mark::NONE));
    let state = rig.replica().cloned();
    rig.restart();
    assert_eq!(rig.replica(), state.as_ref(), "it can be replayed");
}

/// Empties the replica, because the cluster metadata has this set.
fn empty(rig: &mut Rig, recorded: &SetChange) {
    rig.compare_sets(|_| Some((CREATION, recorded.clone())));
    rig.now = rig.now + Duration::from_secs(10);
    rig.empty_departed(true);
    settle(rig);
}

fn first_answer(rig: &mut Rig, epoch: u64, request: ReplicaRequest) -> ReplicaAnswer {
    let mut replies = rig.ask(epoch, request, Bytes::new());
    replies.extend(rig.sync_all());
    replies.remove(0).message.answer
}

#[test]
fn an_emptied_replica_keeps_its_promise_and_its_flag_wherever_a_crash_interrupts_its_return() {
    let mut rig = rig();
    let elsewhere = set(3, &[2, 3, 4]);
    first_answer(&mut rig, 5, open());
    empty(&mut rig, &elsewhere);
    rig.ask(5, open_in(&elsewhere, true), Bytes::new());
    for durable in rig.durable..=rig.journal.len() {
        let mut crashed = rig.clone();
        crashed.durable = durable;
        crashed.restart();
        let answer = first_answer(&mut crashed, 4, open_in(&elsewhere, true));
        assert_eq!(answer, ReplicaAnswer::Fenced { promise: session(5) });
        assert_eq!(crashed.replica().unwrap().emptied_at(), Some(elsewhere.version));
    }
}

#[test]
fn a_replica_that_an_earlier_version_has_emptied_is_flagged_when_it_returns() {
    let mut rig = rig();
    let elsewhere = set(3, &[2, 3, 4]);
    empty(&mut rig, &elsewhere);
    // The checkpoints of versions up to 0.1.2 have the last session that the replica had joined.
    let replica = &mut rig.storage.hosted.get_mut(&PARTITION).unwrap().replica;
    *replica = Replica::restored(ReplicaState { normal: Some(session(1)), ..replica.state() });

    assert_eq!(first_answer(&mut rig, 2, open()), ReplicaAnswer::Unknown);
    let opened = first_answer(&mut rig, 2, open_in(&elsewhere, true));
    let ReplicaAnswer::Opened { normal, .. } = opened else { panic!("{opened:?}") };
    assert_eq!(normal, Some(SessionId::emptied(elsewhere.version)));
}

#[test]
fn an_emptied_replica_refuses_a_delayed_adopt_from_before_its_removal() {
    let mut rig = rig();
    let chosen = rig.replica().unwrap().summary().base();
    empty(&mut rig, &set(3, &[2, 3, 4]));
    let emptied = rig.replica().cloned();
    first_answer(&mut rig, 1, ReplicaRequest::Adopt { chosen });
    assert_eq!(rig.replica(), emptied.as_ref());
}

#[test]
fn a_replica_that_stores_a_newer_set_during_its_quiet_period_keeps_its_records() {
    let mut rig = rig();
    rig.compare_sets(|_| Some((CREATION, set(0, &[2]))));
    rig.ask(1, ReplicaRequest::Change(changed(&rig)), Bytes::new());
    rig.now = rig.now + Duration::from_secs(100);
    rig.empty_departed(true);
    assert_eq!(rig.replica().unwrap().places().count(), 3);
}

#[test]
fn a_replica_of_an_empty_log_still_votes_after_it_has_stored_its_own_removal() {
    let mut rig = Rig::new();
    rig.begin(1, &[], Mark::NONE);
    let removal = SetChange { replicas: set(0, &[2, 3]).replicas, ..changed(&rig) };
    rig.ask(1, ReplicaRequest::Change(removal.clone()), Bytes::new());
    rig.sync_all();

    let answer = first_answer(&mut rig, 2, open());
    let ReplicaAnswer::Opened { log, .. } = answer else { panic!("{answer:?}") };
    assert_eq!(log.set(), &removal);
}

#[test]
fn replicas_that_may_be_needed_keep_their_records() {
    let forked = SetVersion(3).forked(0).expect("it can fork");
    let cases = [
        ("it is named, or wanted", None),
        ("it knows of a newer set", Some((CREATION, set(0, &[2])))),
        (
            "it was given up by force",
            Some((CREATION, SetChange { version: forked, ..set(3, &[2]) })),
        ),
        ("it is of another log", Some((CreationId(1), set(3, &[2])))),
    ];
    for (why, recorded) in cases {
        let mut rig = rig();
        rig.ask(1, ReplicaRequest::Change(changed(&rig)), Bytes::new());
        rig.compare_sets(|_| recorded.clone());
        rig.now = rig.now + Duration::from_secs(100);
        rig.empty_departed(true);
        assert_eq!(rig.replica().unwrap().places().count(), 3, "{why}");
    }
}

/// The next change of the replica set, made by the joined session.
fn changed(rig: &Rig) -> SetChange {
    let own = rig.replica().unwrap().summary();
    let session = Some(session(1));
    SetChange { session, at: own.last, ..set(own.set().version.next().0, &[1, 2]) }
}
