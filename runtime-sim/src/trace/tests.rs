//! Tests that hashes cover what happens, and that notes change nothing.

use bytes::Bytes;
use waltz_core::id::{PartitionId, TransactionId};
use waltz_core::io::Address;
use waltz_core::time::Time;
use waltz_core::wire::Message;
use waltz_trace_viewer::{Filter, Kind};

use super::{Event, Trace};

const P0: PartitionId = PartitionId(0);

fn host(name: &str) -> Address {
    Address(name.to_owned())
}

fn hash_of(texts: &[&str]) -> u64 {
    let trace = Trace::new();
    texts.iter().for_each(|text| trace.record(Time(5), Event::world(format_args!("{text}"))));
    trace.hash()
}

#[test]
fn the_hash_depends_on_every_event_and_on_their_order() {
    assert_eq!(hash_of(&["a", "b"]), hash_of(&["a", "b"]));
    assert_ne!(hash_of(&["a", "b"]), hash_of(&["b", "a"]));
    assert_ne!(hash_of(&["ab"]), hash_of(&["a", "b"]));
    assert_ne!(hash_of(&["long enough for two words"]), hash_of(&["long enough for two wordz"]));
}

#[test]
fn the_hash_depends_on_time_host_and_subject() {
    let n1 = host("n1");
    let n2 = host("n2");
    let text = format_args!("x");
    let events = [
        (1, Event::on(&n1, text)),
        (2, Event::on(&n1, text)),
        (1, Event::on(&n2, text)),
        (1, Event::between(&n1, &n2, text)),
        (1, Event::on(&n1, text).of(P0)),
        (1, Event::on(&n1, text).of_transaction(P0, TransactionId(0))),
    ];
    let hashes: std::collections::BTreeSet<u64> = events
        .into_iter()
        .map(|(at, event)| {
            let trace = Trace::new();
            trace.record(Time(at), event);
            trace.hash()
        })
        .collect();
    assert_eq!(hashes.len(), 6);
}

#[test]
fn notes_are_kept_only_when_asked_for_and_do_not_change_the_hash() {
    let silent = Trace::new();
    let kept = Trace::new();
    kept.keep_notes();
    for trace in [&silent, &kept] {
        let host = host("node 1");
        let words = format_args!("loses power");
        let event = Event::on(&host, format_args!("y")).kind(Kind::Crash).told_as(words);
        trace.record(Time(1_000_001_009), event);
        trace.note(|notes| notes.accuse(Time(1_000_002_009), "promise 2: lost"));
    }
    assert_eq!(silent.hash(), kept.hash());
    assert!(silent.take_notes().is_none());
    let notes = kept.take_notes().expect("they were asked for");
    let lines = notes.finish().lines(&Filter::default());
    assert_eq!(lines, ["1.000001 n1 loses power", "1.000002 BROKEN promise 2: lost"]);
}

#[test]
fn a_message_is_told_with_both_ends() {
    let trace = Trace::new();
    trace.keep_notes();
    let frame = Message::Leaving.with(Bytes::new());
    trace.record(Time(0), Event::received(3, (&host("node 2"), &host("service-1")), &frame));
    let lines = trace.take_notes().expect("they are kept").finish().lines(&Filter::default());
    assert_eq!(lines, ["0.000000 service-1 < n2 #3 leaves"]);
}
