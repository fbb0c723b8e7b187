//! Tests the stored format, and the rules of the fold that need an exact order of records.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use waltz_protocol::id::{ClientId, Generation, Mark, PartitionId, ReqId, TransactionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::locks::LockKind;
use waltz_protocol::planted::Planted;
use waltz_protocol::record::{NewRecord, RecordView, append_with_id};
use waltz_protocol::time::WallTime;

use super::Queue;
use super::checkpoint::{Base, Checkpoint, Extension};
use super::claims::{Note, Watch};
use super::definitions::{Definition, Definitions, Relation, Selection};
use super::envelope::Envelope;
use super::format::{CheckpointHead, MemberId, Name, Step};
use super::roster::{Priority, Roster};
use crate::record::{Record, Request};

fn definition(events: &[&str], key: &str, version: u32) -> Definition {
    let events = events.iter().map(|event| event.to_string()).collect();
    Definition { selection: Selection { events, key: Some(key.to_owned()) }, version }
}

/// The queue of a worker that version 0.1.2 has created.
fn new_queue(window: usize) -> Queue {
    queue_of(definition(&["order"], "k", 0), window)
}

fn queue_of(original: Definition, window: usize) -> Queue {
    let definitions = Definitions { original, ..Definitions::default() };
    let checkpoint = Checkpoint::empty(definitions, Mark::NONE, Mark::NONE);
    Queue::new(Name::new("w"), checkpoint, window, Planted::NONE)
}

fn timer(key: &str, delay: Duration) -> Request {
    Envelope::timer_after("w", key, delay).with_data("")
}

fn message() -> Request {
    Envelope::message("w", PartitionId(0), "m".to_owned()).with_data("")
}

/// Commits a transaction, one second after the previous one.
fn commit(queue: &mut Queue, request: Request) -> Record {
    let id = queue.mark.next();
    let draft = request.draft;
    let record = NewRecord {
        req_id: ReqId {
            client: ClientId(0),
            generation: Generation(0),
            partition: PartitionId(0),
            sequence: id.0,
        },
        header: draft.header,
        computed_at: queue.mark,
        locks: &draft.locks,
        labels: &draft.labels,
        data: &draft.data,
    };
    let mut sent = BytesMut::new();
    record.encode(&Limits::default(), &mut sent).unwrap();
    let mut committed = BytesMut::new();
    let time = WallTime(id.0 * 1_000_000);
    append_with_id(&RecordView::parse(&sent).unwrap().0, id, Some(time), &mut committed);
    let transaction = Record::copy_of(&RecordView::parse(&committed).unwrap().0);
    queue.apply(&transaction.view()).unwrap();
    transaction
}

fn progress(member: u64, steps: Vec<Step>) -> Request {
    Name::new("w").progress(Some(MemberId(member)), steps)
}

fn order(key: &str) -> Request {
    Request::new("").event("order").label("k", key)
}

fn take(queue: &mut Queue) -> Option<u64> {
    queue.backlog.take(u64::MAX, queue.startable(), queue.mark).map(|(id, ..)| id.0)
}

#[test]
fn version_1_keeps_its_bytes() {
    let mut queue = new_queue(16);
    let [first, second] = [0, 1].map(TransactionId);
    for request in
        [order("a"), order("b"), timer("t", Duration::ZERO), timer("u", Duration::from_secs(60))]
    {
        commit(&mut queue, request);
    }
    let sent = commit(&mut queue, message());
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
    let stored = [commit(&mut queue, progress(8, steps)).data(), queue.checkpoint().encode()];
    assert_eq!(hex(&stored), include_str!("golden/version-1.hex"));
    assert_eq!(load(&stored[1]).checkpoint(), queue.checkpoint());
    assert!((0..stored[1].len()).all(|length| Checkpoint::decode(&stored[1][..length]).is_err()));
    assert!(Checkpoint::decode(&[4]).unwrap_err().contains("upgrade the client"));
}

fn hex(records: &[Bytes]) -> String {
    records.iter().map(|record| hex::encode(record) + "\n").collect()
}

fn load(checkpoint: &[u8]) -> Queue {
    Queue::new(Name::new("w"), Checkpoint::decode(checkpoint).unwrap(), 16, Planted::NONE)
}

fn define(definition: Definition) -> Request {
    Name::new("w").progress(None, vec![Step::Define(definition)])
}

#[test]
fn a_checkpoint_of_format_1_is_upgraded_and_format_2_keeps_its_bytes() {
    let golden = include_str!("golden/version-1.hex").lines().nth(1).unwrap();
    let mut queue = load(&hex::decode(golden).unwrap());
    let before = queue.checkpoint().base;
    let mut stored =
        vec![commit(&mut queue, define(definition(&["order", "refund"], "k", 3))).data()];
    let after = queue.checkpoint().base;
    assert_eq!(
        (after.jobs, after.pending, after.outbox),
        (before.jobs, before.pending, before.outbox)
    );

    let sent = commit(&mut queue, message());
    let late = commit(&mut queue, Name::new("w").delivery(&sent, true)).id();
    let divert = Step::Divert { message: sent.id(), to: PartitionId(0), key: 5 };
    let steps = vec![Step::Join, Step::Prioritize(Priority::Outdated), divert];
    let notes =
        vec![Note::Released(late), Note::Started(late, Watch::Alone), Note::Suspected(sent.id())];
    let record = Name::new("w").progress_with(Some(MemberId(9)), steps, notes);
    stored.extend([commit(&mut queue, record).data(), queue.checkpoint().encode()]);
    assert_eq!(hex(&stored), include_str!("golden/version-2.hex"));
    assert_eq!(load(&stored[2]).checkpoint(), queue.checkpoint());
}

#[test]
fn a_checkpoint_of_format_2_is_upgraded_and_format_3_keeps_its_bytes() {
    let golden = include_str!("golden/version-2.hex").lines().nth(2).unwrap();
    let mut queue = load(&hex::decode(golden).unwrap());
    let before = queue.checkpoint();
    let record = commit(&mut queue, exact_keys());
    let after = queue.checkpoint();
    assert_eq!((&after.base.jobs, &after.extension), (&before.base.jobs, &before.extension));
    let stored = [record.data(), after.encode()];
    assert_eq!(hex(&stored), include_str!("golden/version-3.hex"));
    assert_eq!(load(&stored[1]).checkpoint(), after);
    assert_eq!(after.exact_keys_after, Some(record.id().mark()));
}

#[test]
fn a_job_waits_for_each_of_its_entities_also_after_a_checkpoint_that_keeps_its_bytes() {
    let mut queue = queue_of(definition(&["order"], "key.0", 0), 16);
    commit(&mut queue, define(definition(&["order"], "key.0", 0)));
    let change = |keys: &[&str]| {
        let labels = keys.iter().enumerate().map(|(index, key)| (format!("key.{index}"), key));
        labels.fold(Request::new("").event("order"), |it, (name, key)| it.label(name, *key))
    };
    for keys in [&["employer", "ada"][..], &["ada", "landlord"], &["landlord"], &["bo"]] {
        commit(&mut queue, change(keys));
    }
    let stored = queue.checkpoint().encode();
    assert_eq!(hex(std::slice::from_ref(&stored)), include_str!("golden/other-keys.hex"));
    // This is how 0.2.0 reads it.
    let (base, _): (Base, Extension) = super::format::decode(&stored).unwrap();
    assert_eq!(base, queue.checkpoint().base);
    for mut queue in [load(&stored), queue] {
        assert_eq!([(); 3].map(|()| take(&mut queue)), [Some(1), Some(4), None]);
        for job in 1..3 {
            commit(&mut queue, progress(1, vec![Step::Done(TransactionId(job))]));
            assert_eq!([(); 2].map(|()| take(&mut queue)), [Some(job + 1), None]);
        }
    }
}

fn exact_keys() -> Request {
    Name::new("w").progress(None, vec![Step::ExactKeys])
}

#[test]
fn exact_keys_begin_at_their_first_record_and_wait_for_jobs_with_the_inexact_key() {
    let mut queue = new_queue(16);
    commit(&mut queue, define(definition(&["order"], "k", 0)));
    let orders = |queue: &mut Queue| {
        [r#"{"k": 12345678901234567890123}"#, r#"{"k": 7, "x": NaN}"#, r#"{"k": NaN}"#]
            .map(|data| commit(queue, Request::new(data).event("order")))
    };
    let before = orders(&mut queue);
    commit(&mut queue, exact_keys());
    let after = orders(&mut queue);
    commit(&mut queue, exact_keys());

    let mut queue = load(&queue.checkpoint().encode());
    let key = |job: &Record| queue.definitions.key_of(&job.view()).map(String::from);
    let [rounded, lost, _] = before.each_ref().map(|job| key(job).unwrap());
    assert!(rounded.starts_with("1.2345678901234568e") && lost.is_empty());
    let exact = [Some("12345678901234567890123".to_owned()), Some("7".to_owned()), None];
    assert_eq!(after.each_ref().map(key), exact);
    assert!(!queue.has_unreadable_key(&before[2].view()));
    assert!(queue.has_unreadable_key(&after[2].view()));

    assert!(queue.follows_job_with_inexact_key(&after[0].view()));
    commit(&mut queue, progress(1, vec![Step::Done(before[0].id())]));
    assert!(!queue.follows_job_with_inexact_key(&after[0].view()));
}

#[test]
fn a_new_checkpoint_leaves_out_the_error_that_an_earlier_release_has_stored() {
    let golden = include_str!("golden/version-1.hex").lines().nth(1).unwrap();
    let queue = load(&hex::decode(golden).unwrap());
    let error = |checkpoint: Checkpoint| checkpoint.base.failures[&TransactionId(1)].error.clone();
    assert_eq!(error(queue.checkpoint()), "no");
    assert!(error(queue.checkpoint().without_error_texts()).contains("an earlier release"));
}

#[test]
fn only_added_events_or_a_higher_version_change_a_definition() {
    let mut queue = new_queue(16);
    commit(&mut queue, define(definition(&["order", "refund"], "k", 0)));
    for (own, relation) in [
        (definition(&["order"], "k", 0), Relation::Outdated),
        (definition(&["order", "refund"], "k", 0), Relation::Current),
        (definition(&["order", "refund", "third"], "k", 0), Relation::Newer),
        (definition(&["order"], "k", 1), Relation::Newer),
        (definition(&["order", "third"], "k", 0), Relation::Conflicting),
        (definition(&["order", "refund"], "other", 0), Relation::Conflicting),
    ] {
        assert_eq!(queue.definitions.relation_of(&own), relation, "{own:?}");
    }
}

#[test]
fn nested_keys_begin_at_the_upgrade_and_wait_for_earlier_events() {
    let mut queue = queue_of(definition(&["order"], "customer.id", 0), 16);
    let order = || Request::new(r#"{"customer": {"id": 7}}"#).event("order");
    let before = commit(&mut queue, order());
    commit(&mut queue, define(definition(&["order"], "customer.id", 0)));
    let after = commit(&mut queue, order());
    assert_eq!(
        [&before, &after].map(|job| queue.definitions.key_of(&job.view()).unwrap()),
        ["", "7"]
    );
    assert_eq!([take(&mut queue), take(&mut queue)], [Some(0), None]);
    commit(&mut queue, progress(1, vec![Step::Done(before.id())]));
    assert_eq!(take(&mut queue), Some(2));
}

#[test]
fn a_timer_waits_for_earlier_events_of_its_key_that_are_not_in_memory() {
    let mut queue = new_queue(1);
    let orders = ["a", "b", "c"].map(|key| commit(&mut queue, order(key)));
    commit(&mut queue, timer("c", Duration::ZERO));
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
    let tagged = |tag: &str| {
        let mut request = Request::new("");
        request.draft.add_tag(LockKind::Append, &tag.parse().unwrap());
        request
    };
    let fields = [r#"{"k": 7}"#, "\u{feff}{\"k\": \"7\"}\r\n"].map(Request::new);
    for request in [order("7"), tagged("k=7"), tagged("k:7")].into_iter().chain(fields) {
        let job = commit(&mut queue, request);
        assert_eq!(queue.definitions.key_of(&job.view()).unwrap(), "7");
    }
    let job = commit(&mut queue, tagged("kind=7"));
    assert_eq!(queue.definitions.key_of(&job.view()).unwrap(), "");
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
