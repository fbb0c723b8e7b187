//! Tests the scrub, the background scan for corruption.

use std::time::Duration;

use bytes::Bytes;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::time::Time;
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest};

use crate::storage::ScrubConfig;
use crate::storage::testing::{Rig, run, session};

const INTERVAL: Duration = Duration::from_secs(100);

/// A node that scrubs, with joined session 1 and a durable run for each of the counts.
fn rig(bytes_per_second: u32, counts: &[u64]) -> Rig {
    let mut rig = Rig::new();
    rig.begin(1, counts, Mark::NONE);
    rig.config.scrub = ScrubConfig { bytes_per_second, interval: INTERVAL };
    rig.restart();
    rig.ask(1, ReplicaRequest::Resume, Bytes::new());
    rig
}

/// Scrubs for so long; how many bytes were read, and in how many reads.
fn scrub(rig: &mut Rig, time: Duration) -> (u64, usize) {
    let end = rig.now + time;
    let mut bytes = 0;
    let mut reads = 0;
    loop {
        assert!(rig.reads.len() <= 1, "one read in flight");
        if let Some((_, places)) = rig.reads.front() {
            bytes += places.iter().map(|place| u64::from(place.length)).sum::<u64>();
            reads += 1;
            rig.finish_read();
            continue;
        }
        match rig.storage.deadline().filter(|deadline| *deadline <= end) {
            Some(_) => rig.wake(),
            None => break,
        };
    }
    rig.now = end;
    (bytes, reads)
}

fn bytes(counts: &[u64]) -> u64 {
    run(1, 0, counts.iter().sum()).len() as u64
}

#[test]
fn a_round_reads_everything_once_and_the_next_begins_after_the_interval() {
    let counts = [3, 4, 5];
    let all = bytes(&counts);
    let mut rig = rig(1 << 20, &counts);
    assert_eq!(scrub(&mut rig, INTERVAL / 2), (all, 1));
    assert!(rig.storage.deadline().is_some_and(|next| next > rig.now));
    assert_eq!(scrub(&mut rig, INTERVAL / 4), (0, 0));
    assert_eq!(scrub(&mut rig, INTERVAL), (all, 1));
}

#[test]
fn the_scrub_obeys_its_rate_limit() {
    let counts = [3000; 8];
    let all = bytes(&counts);
    let rate = all as u32 / 10;
    let mut rig = rig(rate, &counts);
    let (half, _) = scrub(&mut rig, Duration::from_secs(5));
    let one_read = all / 8 + u64::from(rate) + (256 << 10);
    assert!(half > all / 4 && half <= all / 2 + one_read, "{half} of {all}");
    let (rest, _) = scrub(&mut rig, Duration::from_secs(20));
    assert_eq!(half + rest, all);
}

#[test]
fn a_rate_of_zero_disables_the_scrub() {
    let mut rig = rig(0, &[3]);
    assert_eq!((rig.storage.deadline(), rig.reads.len()), (None, 0));
    rig.wake();
    assert_eq!((rig.now, rig.reads.len()), (Time::ZERO, 0));
}

#[test]
fn the_scrub_reports_corruption_to_the_server_only_once() {
    let mut rig = rig(1 << 20, &[3, 4]);
    rig.corrupt(5);
    let replies = rig.finish_read();
    let [reply] = &replies[..] else { panic!("{replies:?}") };
    let ReplicaAnswer::Damaged { ranges } = &reply.message.answer else { panic!("{reply:?}") };
    assert_eq!(ranges.len(), 1);
    assert_eq!((ranges[0].first, ranges[0].last), (TransactionId(5), TransactionId(5)));
    assert!(rig.reports[0].text.contains("5..=5 can't be read here"), "{:?}", rig.reports);

    scrub(&mut rig, INTERVAL * 3 / 2);
    assert!(rig.reports.is_empty());
    let repair = ReplicaRequest::Repair { origin: session(1), first: TransactionId(4), count: 3 };
    rig.ask(1, repair, run(1, 4, 3));
    rig.sync_all();
    assert!(rig.replica().unwrap().is_whole());
    scrub(&mut rig, INTERVAL * 3 / 2);
    assert!(rig.replica().unwrap().is_whole());
}
