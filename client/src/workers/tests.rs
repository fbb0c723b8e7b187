//! Tests the stored format, and rules of the state machines that need an exact order of events.

use std::time::{Duration, SystemTime};

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;

use super::format::{self, CheckpointHead, MemberId, Name, Step};
use super::log_clock::Now;
use super::member::{Demand, Member, Output};
use super::queue::{Checkpoint, Queue};
use super::roster::Roster;
use super::{Timer, WorkerOptions, message};
use crate::{AppendRequest, LockKind, Transaction};

fn new_queue(window: usize) -> Queue {
    let definition = WorkerOptions::new("w").event("order").key("k").definition;
    Queue::new(
        Name::new("w"),
        Checkpoint::empty(definition, Mark::NONE, Mark::NONE),
        window,
        Planted::NONE,
    )
}

/// Commits a transaction, one second after the previous one.
fn commit(queue: &mut Queue, request: AppendRequest) -> Transaction {
    let id = queue.mark.next();
    let transaction = Transaction::new(PartitionId(0), id, request)
        .unwrap()
        .with_time(SystemTime::UNIX_EPOCH + Duration::from_secs(id.0));
    queue.apply(&transaction.view()).unwrap();
    transaction
}

fn progress(member: u64, steps: Vec<Step>) -> AppendRequest {
    Name::new("w").progress(Some(MemberId(member)), steps)
}

fn order(key: &str) -> AppendRequest {
    AppendRequest::new("").event("order").label("k", key)
}

fn take(queue: &mut Queue) -> Option<u64> {
    queue.backlog.take(u64::MAX, queue.scanned).map(|(id, ..)| id.0)
}

#[test]
fn version_1_keeps_its_bytes() {
    let (mut queue, [first, second]) = (new_queue(16), [0, 1].map(TransactionId));
    for request in [
        order("a"),
        order("b"),
        Timer::new("w", "t").after(Duration::ZERO, ""),
        Timer::new("w", "u").after(Duration::from_secs(60), ""),
    ] {
        commit(&mut queue, request);
    }
    let sent = commit(&mut queue, message("w", PartitionId(0), "m", ""));
    commit(&mut queue, Name::new("w").delivery(&sent));
    commit(&mut queue, progress(7, vec![Step::Join]));
    let steps = vec![
        Step::Done(first),
        Step::Failed {
            job: second,
            retry_after: Some(Duration::from_secs(1)),
            error: "no".to_owned(),
        },
        Step::Leave,
        Step::Join,
        Step::RollCall,
        Step::Evict { member: MemberId(7), call: Mark::NONE },
        Step::HandOver(3),
        Step::Delivered { to: PartitionId(1), last: first },
        Step::Retry(first),
        Step::Discard(first),
        Step::Checkpoint(CheckpointHead {
            parts: vec![second],
            partitions: 4,
            ..Default::default()
        }),
    ];
    let stored = [
        commit(&mut queue, progress(8, steps)).data_at_hand(),
        format::encode(&queue.checkpoint()),
    ];
    let hex = stored
        .each_ref()
        .map(|bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>());
    assert_eq!(hex[..], include_str!("golden/version-1.hex").lines().collect::<Vec<_>>());
    let loaded = Queue::new(Name::new("w"), format::decode(&stored[1]).unwrap(), 16, Planted::NONE);
    assert_eq!(loaded.checkpoint(), queue.checkpoint());
    assert!(
        (0..stored[1].len())
            .all(|length| format::decode::<Checkpoint>(&stored[1][..length]).is_err())
    );
    assert!(format::decode::<Checkpoint>(&[2]).unwrap_err().contains("upgrade the client"));
}

#[test]
fn a_timer_waits_for_earlier_events_of_its_key_that_are_not_in_memory() {
    let mut queue = new_queue(1);
    let orders = ["a", "b", "c"].map(|key| commit(&mut queue, order(key)));
    commit(&mut queue, Timer::new("w", "c").after(Duration::ZERO, ""));
    commit(&mut queue, progress(1, vec![Step::Done(TransactionId(1))]));
    assert_eq!([take(&mut queue), take(&mut queue)], [Some(0), None]);
    queue.scan(&orders[1..], queue.mark);
    assert_eq!([take(&mut queue), take(&mut queue)], [Some(2), None]);
    commit(&mut queue, progress(1, vec![Step::Done(TransactionId(2))]));
    assert_eq!(take(&mut queue), Some(3));
}

#[test]
fn a_key_is_a_label_a_tag_or_a_field() {
    let mut queue = new_queue(16);
    let tagged = |tag: &str| AppendRequest::new("").tag(LockKind::Append, &tag.parse().unwrap());
    let fields = [r#"{"k": 7}"#, "\u{feff}{\"k\": \"7\"}\r\n"].map(AppendRequest::new);
    for request in [order("7"), tagged("k=7"), tagged("k:7")].into_iter().chain(fields) {
        let job = commit(&mut queue, request);
        assert_eq!(queue.definition.key_of(&job).unwrap(), "7");
    }
    let job = commit(&mut queue, tagged("kind=7"));
    assert_eq!(queue.definition.key_of(&job).unwrap(), "");
}

#[test]
fn every_slot_has_one_owner_and_shares_are_even() {
    let mut roster = Roster::default();
    for count in 1..70 {
        roster.join(MemberId(count), Mark::NONE);
        for (member, membership) in roster.members.clone() {
            roster.hand_over(member, membership.surplus());
        }
        let owned = || roster.members.values().map(|it| it.owned);
        assert_eq!(owned().fold(0, |all, slots| all | slots), u64::MAX);
        assert_eq!(owned().map(u64::count_ones).sum::<u32>(), 64);
        assert_eq!(owned().map(u64::count_ones).max(), Some(64_u32.div_ceil(count as u32)));
    }
}

#[test]
fn a_member_that_joins_and_is_evicted_between_two_polls_loses_its_job() {
    let (mut member, mut writes, now) =
        (Member::new(new_queue(16), WorkerOptions::new("w"), 1), Vec::new(), Now::default());
    member.poll(now, Demand::Wanted, &mut writes);
    commit(&mut member.queue, writes.remove(0).request);
    let call = commit(&mut member.queue, order("a")).id().mark();
    let (ticket, own) = (
        member.take(now.time).unwrap().ticket,
        *member.queue.roster.members.keys().next().unwrap(),
    );
    commit(&mut member.queue, progress(2, vec![Step::Evict { member: own, call }]));
    member.poll(now, Demand::Wanted, &mut writes);
    assert!(!member.finish(ticket, Ok(Output::default())));
}
