//! Tests how logs share a node's time for searches: by the order and the amount of work, on a simulated clock.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use waltz_protocol::id::{LogId, Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;
use waltz_protocol::search::Search;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest, ToReplica};

use crate::storage::StorageReply;
use crate::storage::testing::{
    CREATION, PARTITION, Rig, append, caller, empty_log, open, position, run, session,
};

/// The number of records that a large page and a small page read.
const LARGE: u64 = 400;
const SMALL: u64 = 5;
/// The number of records in a run of about 200 KB. One read for an index takes two such runs.
const RUN: u64 = 2000;
const MS: Duration = Duration::from_millis(1);

/// A storage node with one partition in each of three logs, numbered from 0.
struct Node {
    rig: Rig,
    /// How many records each log has.
    lengths: [u64; 3],
    /// The logs of the pages that were found, in order.
    found: Vec<usize>,
    /// How many searches of each log were refused.
    refused: BTreeMap<usize, usize>,
}

fn partition(log: usize) -> PartitionId {
    PartitionId::of(LogId(log as u32), PARTITION.0)
}

impl Node {
    /// Each log has the records of a large page, and an index.
    fn new() -> Self {
        let mut node = Self::empty();
        for log in 0..3 {
            node.append(log, SMALL);
            node.append(log, LARGE - SMALL);
            node.ask(log, ReplicaRequest::Index, Bytes::new());
        }
        node.finish_reads();
        node.rig.now = node.rig.now + 5000 * MS;
        node
    }

    fn empty() -> Self {
        let mut rig = Rig::new();
        rig.spacing = 1 << 20;
        rig.now = Time::ZERO + 5000 * MS;
        // A cached history would need no read.
        rig.config.history_bytes = 0;
        rig.restart();
        let mut node = Self { rig, lengths: [0; 3], found: Vec::new(), refused: BTreeMap::new() };
        for log in 0..3 {
            let adopt = ReplicaRequest::Adopt { chosen: empty_log() };
            for request in [open(), adopt, ReplicaRequest::Join { at: position(Mark::NONE) }] {
                node.ask(log, request, Bytes::new());
            }
        }
        node
    }

    fn ask(&mut self, log: usize, request: ReplicaRequest, payload: Bytes) {
        let partition = partition(log);
        let session = session(1);
        let request = ToReplica { partition, creation: CREATION, session, request };
        let replies = self.rig.send(caller(1), request, payload);
        self.hear(replies);
    }

    fn hear(&mut self, replies: Vec<StorageReply>) {
        for StorageReply { message, .. } in replies {
            let log = message.partition.log().0 as usize;
            match message.answer {
                ReplicaAnswer::Found { .. } => self.found.push(log),
                ReplicaAnswer::ReadFailed { .. } => *self.refused.entry(log).or_default() += 1,
                ReplicaAnswer::OutOfPlace { reason } => panic!("{reason}"),
                _ => {}
            }
        }
    }

    fn append(&mut self, log: usize, count: u64) {
        let first = self.lengths[log];
        self.lengths[log] += count;
        self.ask(log, append(first, count, Mark::NONE), run(1, first, count));
        let replies = self.rig.sync_all();
        self.hear(replies);
    }

    /// Sends `count` searches, each over the log's first `records` records.
    fn search(&mut self, log: usize, count: u64, records: u64) {
        let upto = Mark::before(TransactionId(records));
        for request in 0..count {
            let search = Box::new(Search { upto, ..Search::new(Query::new()) });
            self.ask(log, ReplicaRequest::Search { request, search }, Bytes::new());
        }
    }

    /// Does all that can be done without time passing.
    fn finish_reads(&mut self) {
        while !self.rig.reads.is_empty() {
            let replies = self.rig.finish_read();
            self.hear(replies);
            self.rig.storage.assert_sound();
        }
    }

    /// Advances the clock by `milliseconds`, and calls `each` at the start of every millisecond.
    fn run(&mut self, milliseconds: u32, mut each: impl FnMut(&mut Self)) {
        for _ in 0..milliseconds {
            each(self);
            self.finish_reads();
            self.rig.now = self.rig.now + MS;
            if self.rig.storage.deadline().is_some_and(|deadline| deadline <= self.rig.now) {
                let replies = self.rig.wake();
                self.hear(replies);
            }
        }
        self.finish_reads();
    }

    fn pages_of(&self, log: usize) -> usize {
        self.found.iter().filter(|found| **found == log).count()
    }
}

#[test]
fn a_small_search_overtakes_the_large_searches_of_another_log() {
    let mut node = Node::new();
    node.search(0, 64, LARGE);
    assert!(node.rig.reads.len() <= 8, "{} reads are queued", node.rig.reads.len());
    node.search(1, 1, SMALL);
    node.finish_reads();
    let position = node.found.iter().position(|log| *log == 1);
    assert!(position.is_some_and(|position| position <= 8), "{:?}", node.found);
}

#[test]
fn searches_pause_for_the_appends_of_another_log_and_still_end() {
    let mut node = Node::new();
    node.append(1, 1);
    node.search(0, 64, LARGE);
    node.run(100, |node| node.append(1, 1));
    assert!((10..32).contains(&node.pages_of(0)), "{} pages in 100 ms", node.pages_of(0));
    node.run(400, |node| node.append(1, 1));
    assert_eq!(node.pages_of(0), 64);
}

#[test]
fn searches_pause_for_the_small_searches_of_another_log_which_never_pause() {
    let mut node = Node::new();
    node.search(1, 1, SMALL);
    node.run(1, |_| {});
    node.search(0, 64, LARGE);
    node.run(100, |node| {
        let before = node.pages_of(1);
        node.search(1, 3, SMALL);
        node.finish_reads();
        assert_eq!(node.pages_of(1), before + 3);
    });
    assert!((10..32).contains(&node.pages_of(0)), "{} pages in 100 ms", node.pages_of(0));
}

#[test]
fn searches_do_not_pause_unless_another_log_is_in_use() {
    let mut node = Node::new();
    node.append(1, 1);
    node.run(1000, |_| {});
    node.append(0, 1);
    node.search(0, 64, LARGE);
    node.finish_reads();
    assert_eq!((node.pages_of(0), node.rig.storage.deadline()), (64, None));
}

#[test]
fn logs_that_only_search_share_the_node_by_work_without_pauses() {
    let mut node = Node::new();
    node.search(0, 40, LARGE);
    node.search(1, 40, LARGE);
    node.finish_reads();
    assert_eq!(node.found.len(), 80);
    let of_second_log = node.found[..40].iter().filter(|log| **log == 1).count();
    assert!((15..=25).contains(&of_second_log), "{:?}", node.found);
}

#[test]
fn two_paced_logs_divide_one_share() {
    let pages = |logs: usize| {
        let mut node = Node::new();
        node.append(2, 1);
        (0..logs).for_each(|log| node.search(log, 64, LARGE));
        node.run(200, |node| node.append(2, 1));
        [node.pages_of(0), node.pages_of(1)]
    };
    let [alone, _] = pages(1);
    let [first, second] = pages(2);
    assert!(first.abs_diff(second) <= 2, "{first} and {second} pages");
    assert!(first + second <= alone + 10, "{first} and {second} pages, and {alone} alone");
}

#[test]
fn a_log_that_fills_the_queue_does_not_lock_out_another() {
    let mut node = Node::empty();
    (0..2).for_each(|log| node.append(log, SMALL));
    node.search(0, 16_500, SMALL);
    node.search(1, 64, SMALL);
    assert_eq!(node.refused.keys().collect::<Vec<_>>(), [&0]);
}

/// A node whose log 0 needs several reads for its index, and has a search that waits for them.
fn indexing_beside_appends() -> Node {
    let mut node = Node::empty();
    (0..3).for_each(|_| node.append(0, RUN));
    node.search(0, 1, 3 * RUN);
    node.append(1, 1);
    node.finish_reads();
    assert_eq!(node.pages_of(0), 0, "the index is not built at once");
    node
}

#[test]
fn index_building_pauses_for_the_appends_of_another_log_and_still_ends() {
    let mut node = indexing_beside_appends();
    node.run(50, |node| node.append(1, 1));
    assert_eq!(node.pages_of(0), 1);
}

#[test]
fn a_paced_index_catches_up_with_a_log_that_grows_faster_than_the_pace() {
    let mut node = indexing_beside_appends();
    node.run(15, |node| {
        node.append(0, RUN);
        node.append(1, 1);
    });
    assert_eq!(node.rig.storage.deadline(), None, "no read is held");
}
