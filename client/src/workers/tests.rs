//! Tests the stored format, and rules of the state machines that need an exact order of events.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;

use super::checkpoint::Checkpoint;
use super::claims::{Note, Watch};
use super::definitions::{Definitions, Relation};
use super::format::{CheckpointHead, MemberId, Name, Progress, Step};
use super::log_clock::Now;
use super::member::{Demand, Member, Outcome};
use super::queue::Queue;
use super::roster::{Priority, Roster};
use super::{Timer, WorkerOptions, message};
use crate::connection::watches::FeedPlace;
use crate::{AppendRequest, LockKind, Transaction};

fn options() -> WorkerOptions {
    WorkerOptions::new("w").event("order").key("k")
}

/// The queue of a worker that version 0.1.2 has created.
fn new_queue(window: usize) -> Queue {
    queue_of(options(), window)
}

fn queue_of(options: WorkerOptions, window: usize) -> Queue {
    let definitions = Definitions { original: options.definition, changes: Vec::new() };
    Queue::new(
        Name::new("w"),
        Checkpoint::empty(definitions, Mark::NONE, Mark::NONE),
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
    queue.backlog.take(u64::MAX, queue.startable(), queue.mark).map(|(id, ..)| id.0)
}

#[test]
fn version_1_keeps_its_bytes() {
    let mut queue = new_queue(16);
    let [first, second] = [0, 1].map(TransactionId);
    for request in [
        order("a"),
        order("b"),
        Timer::new("w", "t").after(Duration::ZERO, ""),
        Timer::new("w", "u").after(Duration::from_secs(60), ""),
    ] {
        commit(&mut queue, request);
    }
    let sent = commit(&mut queue, message("w", PartitionId(0), "m", ""));
    commit(&mut queue, Name::new("w").delivery(&sent, false));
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
    let stored =
        [commit(&mut queue, progress(8, steps)).data_at_hand(), queue.checkpoint().encode()];
    assert_eq!(hex(&stored), include_str!("golden/version-1.hex"));
    assert_eq!(load(&stored[1]).checkpoint(), queue.checkpoint());
    assert!((0..stored[1].len()).all(|length| Checkpoint::decode(&stored[1][..length]).is_err()));
    assert!(Checkpoint::decode(&[3]).unwrap_err().contains("upgrade the client"));
}

fn hex(records: &[Bytes]) -> String {
    let line =
        |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n";
    records.iter().map(line).collect()
}

fn load(checkpoint: &[u8]) -> Queue {
    Queue::new(Name::new("w"), Checkpoint::decode(checkpoint).unwrap(), 16, Planted::NONE)
}

fn define(options: WorkerOptions) -> AppendRequest {
    Name::new("w").progress(None, vec![Step::Define(options.definition)])
}

#[test]
fn a_checkpoint_of_format_1_is_upgraded_and_format_2_keeps_its_bytes() {
    let golden = include_str!("golden/version-1.hex").lines().nth(1).unwrap();
    let byte = |index| u8::from_str_radix(&golden[index..index + 2], 16).unwrap();
    let mut queue = load(&(0..golden.len()).step_by(2).map(byte).collect::<Vec<_>>());
    let before = queue.checkpoint().base;
    let mut stored =
        vec![commit(&mut queue, define(options().event("refund").version(3))).data_at_hand()];
    let after = queue.checkpoint().base;
    assert_eq!(
        (after.jobs, after.pending, after.outbox),
        (before.jobs, before.pending, before.outbox)
    );

    let sent = commit(&mut queue, message("w", PartitionId(0), "m", ""));
    let late = commit(&mut queue, Name::new("w").delivery(&sent, true)).id();
    let divert = Step::Divert { message: sent.id(), to: PartitionId(0), key: 5 };
    let steps = vec![Step::Join, Step::Prioritize(Priority::Outdated), divert];
    let notes =
        vec![Note::Released(late), Note::Started(late, Watch::Alone), Note::Suspected(sent.id())];
    let record = Name::new("w").progress_with(Some(MemberId(9)), steps, notes);
    stored.extend([commit(&mut queue, record).data_at_hand(), queue.checkpoint().encode()]);
    assert_eq!(hex(&stored), include_str!("golden/version-2.hex"));
    assert_eq!(load(&stored[2]).checkpoint(), queue.checkpoint());
}

#[test]
fn claims_only_extend_a_record_of_format_1() {
    let name = Name::new("w");
    let member = Some(MemberId(1));
    let notes = vec![Note::Released(TransactionId(0))];
    let plain = name.progress(member, vec![Step::Join]).draft.data;
    let extended = name.progress_with(member, vec![Step::Join], notes).draft.data;
    assert!(extended.len() > plain.len() && extended.starts_with(&plain));
    // This is how version 0.1.2 decodes it.
    let decoded: Progress = postcard::from_bytes(&extended[1..]).unwrap();
    assert_eq!((extended[0], decoded.steps), (1, vec![Step::Join]));
}

#[test]
fn only_added_events_or_a_higher_version_change_a_definition() {
    let mut queue = new_queue(16);
    commit(&mut queue, define(options().event("refund")));
    for (options, relation) in [
        (options(), Relation::Outdated),
        (options().event("refund"), Relation::Current),
        (options().event("refund").event("third"), Relation::Newer),
        (options().version(1), Relation::Newer),
        (options().event("third"), Relation::Conflicting),
        (options().event("refund").key("other"), Relation::Conflicting),
    ] {
        assert_eq!(queue.definitions.relation_of(&options.definition), relation, "{options:?}");
    }
}

#[test]
fn nested_keys_begin_at_the_upgrade_and_wait_for_earlier_events() {
    let mut queue = queue_of(options().key("customer.id"), 16);
    let order = || AppendRequest::new(r#"{"customer": {"id": 7}}"#).event("order");
    let before = commit(&mut queue, order());
    commit(&mut queue, define(options().key("customer.id")));
    let after = commit(&mut queue, order());
    assert_eq!([&before, &after].map(|job| queue.definitions.key_of(job).unwrap()), ["", "7"]);
    assert_eq!([take(&mut queue), take(&mut queue)], [Some(0), None]);
    commit(&mut queue, progress(1, vec![Step::Done(before.id())]));
    assert_eq!(take(&mut queue), Some(2));
}

#[test]
fn a_timer_waits_for_earlier_events_of_its_key_that_are_not_in_memory() {
    let mut queue = new_queue(1);
    let orders = ["a", "b", "c"].map(|key| commit(&mut queue, order(key)));
    commit(&mut queue, Timer::new("w", "c").after(Duration::ZERO, ""));
    commit(&mut queue, progress(1, vec![Step::Done(TransactionId(1))]));
    assert_eq!([take(&mut queue), take(&mut queue)], [Some(0), None]);
    queue.scan(orders[1..].to_vec(), queue.mark);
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
        assert_eq!(queue.definitions.key_of(&job).unwrap(), "7");
    }
    let job = commit(&mut queue, tagged("kind=7"));
    assert_eq!(queue.definitions.key_of(&job).unwrap(), "");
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
    let mut member = Member::new(new_queue(16), &options(), false, 1);
    let mut writes = Vec::new();
    let now = Now::default();
    member.observe(
        FeedPlace { applied: Some(TransactionId(9).mark()), ..FeedPlace::default() },
        now.time,
    );
    member.poll(now, Demand::Wanted, &mut writes);
    commit(&mut member.queue, writes.remove(0).request);
    let call = commit(&mut member.queue, order("a")).id().mark();
    let ticket = member.take(options().policy, now.time).unwrap().ticket;
    let own = *member.queue.roster.members.keys().next().unwrap();
    commit(&mut member.queue, progress(2, vec![Step::Evict { member: own, call }]));
    member.poll(now, Demand::Wanted, &mut writes);
    assert!(!member.finish(ticket, Outcome::Done(Box::default()), now.time));
}
