//! Tests a partition that exceeds its quota: the replica notifies the server, but still accepts every record.

use bytes::Bytes;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest};

use crate::storage::StorageReply;
use crate::storage::testing::{Rig, append, open, run};

/// A replica whose quota is the size of three and a half records.
fn rig() -> Rig {
    let mut rig = Rig::new();
    rig.config.space.quota_bytes = 7 * run(1, 0, 1).len() as u64 / 2;
    rig.restart();
    rig.begin(1, &[1], Mark::NONE);
    rig
}

/// Appends one record and makes it durable. Returns the `is_over` values of the resulting quota notices.
fn append_one(rig: &mut Rig, id: u64) -> Vec<bool> {
    let committed = Mark::before(TransactionId(id));
    let mut replies = rig.ask(1, append(id, 1, committed), run(1, id, 1));
    replies.extend(rig.sync_all());
    let last = Mark::at(TransactionId(id));
    assert!(replies.iter().any(|reply| reply.message.answer == ReplicaAnswer::Acked { last }));
    said(&replies)
}

fn trim(rig: &mut Rig, to: u64) -> Vec<bool> {
    let start = Mark::at(TransactionId(to));
    let mut replies = rig.ask(1, ReplicaRequest::Trim { start }, Bytes::new());
    replies.extend(rig.sync_all());
    said(&replies)
}

fn said(replies: &[StorageReply]) -> Vec<bool> {
    let quota = |reply: &StorageReply| match reply.message.answer {
        ReplicaAnswer::Quota { is_over } => Some(is_over),
        _ => None,
    };
    replies.iter().filter_map(quota).collect()
}

#[test]
fn the_session_is_notified_once_each_time_the_quota_is_crossed() {
    let mut rig = rig();
    assert_eq!(append_one(&mut rig, 1), []);
    assert_eq!(append_one(&mut rig, 2), []);
    assert_eq!(append_one(&mut rig, 3), [true]);
    assert!(rig.storage.measure_replicas()[0].is_over_quota);
    assert_eq!(append_one(&mut rig, 4), [], "what is there is taken, and nothing more is said");
    assert_eq!(trim(&mut rig, 0), [], "four records are left");
    assert_eq!(trim(&mut rig, 3), [false]);
    assert!(!rig.storage.measure_replicas()[0].is_over_quota);
    assert_eq!(append_one(&mut rig, 5), []);
    assert_eq!(append_one(&mut rig, 6), [true]);
}

#[test]
fn a_per_log_quota_overrides_the_node_quota() {
    let mut rig = rig();
    for id in 1..=3 {
        append_one(&mut rig, id);
    }
    assert_eq!(said(&rig.limit_log(Some(u64::MAX))), [false]);
    assert_eq!(append_one(&mut rig, 4), []);
    assert_eq!(said(&rig.limit_log(None)), [true]);
}

#[test]
fn a_new_session_is_notified_of_an_exceeded_quota_after_a_restart() {
    let mut rig = rig();
    for id in 1..=3 {
        append_one(&mut rig, id);
    }
    rig.restart();
    rig.ask(2, open(), Bytes::new());
    let told = rig.ask(2, open(), Bytes::new());
    assert_eq!(said(&told), [true]);
}
