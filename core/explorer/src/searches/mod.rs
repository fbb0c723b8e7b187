//! Randomized simulation of searches in one replica. Meanwhile the log grows and is truncated, trimmed, moved,
//! corrupted, repaired and reset, and the index is built, stored, merged, damaged and partly evicted. Queries repeat,
//! to exercise the result cache.
//!
//! Checked properties: each page contains exactly the records that a scan of its range finds; a search fails only if
//! the log is corrupt, was trimmed or belongs to another session; no search fails once everything is repaired.

mod log;

use std::collections::BTreeMap;

use bytes::Bytes;
use log::Log;
use waltz_io::index::{TableFile, TableName};
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::log::SetChange;
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::record::parse;
use waltz_protocol::search::{Order, Page, Search};
use waltz_protocol::time::Random;
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest};
use waltz_replica::storage::testing::{PARTITION, Rig, append, member, open, replicas, session};
use waltz_replica::storage::{Replica, StorageReply};

use super::Violation;
use super::draw::Draw;
use super::explore::{Broken, Explore, ensure, explore};

const STEPS: usize = 180;

/// Something that can happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Append,
    /// So many records come that a search waits for the index.
    Flood,
    Sync,
    Search,
    /// A read of the disk ends.
    Read,
    /// A new session cuts what is not known to be committed.
    FailOver,
    /// The log is recovered by force, and goes on without any of its records.
    Fork,
    Trim,
    Corrupt,
    Repair,
    /// Time passes, and old records move.
    Wait,
    /// The process dies, and loses the part of the index that is in memory.
    Restart,
    /// A job on the index's tables ends.
    Job,
    /// A file of a table is corrupted or lost, or writing them begins or ceases to fail.
    HarmTables,
}

const WEIGHTS: [(Action, u64); 14] = [
    (Action::Append, 120),
    (Action::Flood, 1),
    (Action::Sync, 100),
    (Action::Search, 80),
    (Action::Read, 160),
    (Action::FailOver, 12),
    (Action::Fork, 4),
    (Action::Trim, 8),
    (Action::Corrupt, 6),
    (Action::Repair, 12),
    (Action::Wait, 20),
    (Action::Restart, 8),
    (Action::Job, 300),
    (Action::HarmTables, 12),
];

/// One run.
pub(super) fn run(seed: u64, planted: Planted) -> Result<(), Violation> {
    explore(seed, &mut Run::new(seed, planted))
}

/// A search in flight.
struct Asked {
    epoch: u64,
    search: Search,
    /// What it has to find, in its order.
    expected: Vec<Bytes>,
}

struct Run {
    random: Random,
    weights: Vec<(Action, u64)>,
    rig: Rig,
    log: Log,
    epoch: u64,
    asked: BTreeMap<u64, Asked>,
    /// Every query so far. Some are asked again.
    queries: Vec<Query>,
    requests: u64,
    is_corrupted: bool,
    /// The files of the index before each failover. A restart finds them again, as if their removal had failed.
    old_files: BTreeMap<TableFile, Bytes>,
    failures: u64,
    steps: usize,
}

impl Run {
    fn new(seed: u64, planted: Planted) -> Self {
        let mut random = Random::new(seed);
        let weights = random.weather(&WEIGHTS, |action| {
            matches!(action, Action::Append | Action::Sync | Action::Search | Action::Read)
        });
        let mut rig = Rig::of(member(1), planted);
        rig.spacing = 1 << 17;
        rig.config.index_bytes = [1 << 10, 4 << 10, 16 << 10, 1 << 30][random.below(4)];
        rig.config.history_bytes = [0, 8 << 10, 1 << 30, 1 << 30][random.below(4)];
        if random.chance(3) {
            rig.segment_entries = 16;
            rig.config.checkpoints.every_bytes = 64 << 10;
            rig.config.space.segment_bytes = 256 << 10;
            rig.config.space.slack_bytes = 0;
        }
        rig.restart();
        rig.begin(1, &[], Mark::NONE);
        let log = Log::new(&mut random);
        let asked = BTreeMap::new();
        let queries = Vec::new();
        let requests = 0;
        let is_corrupted = false;
        let failures = 0;
        let steps = 0;
        Self {
            random,
            weights,
            rig,
            log,
            epoch: 1,
            old_files: BTreeMap::new(),
            asked,
            queries,
            requests,
            is_corrupted,
            failures,
            steps,
        }
    }

    fn replica(&self) -> &Replica {
        self.rig.replica().expect("it was created")
    }

    /// A mark from one up to another.
    fn between(&mut self, first: Mark, last: Mark) -> Mark {
        let further = self.random.below((last.count() - first.count()) as usize + 1);
        Mark::before(TransactionId(first.count() + further as u64))
    }

    /// Where the log starts, and how far it is durable.
    fn readable(&self) -> (Mark, Mark) {
        let start = self.replica().summary().start;
        (start, self.replica().places().last().map_or(start, |(ids, _)| ids.last.mark()))
    }

    fn ask(&mut self, request: ReplicaRequest, payload: Bytes) -> Result<(), Broken> {
        let replies = self.rig.ask(self.epoch, request, payload);
        self.hear(replies)
    }

    fn act(&mut self, action: Action) -> Result<(), Broken> {
        let (start, durable) = self.readable();
        let replies = match action {
            Action::Append => {
                let count =
                    1 + [0, self.random.below(5), self.random.below(80)][self.random.below(3)];
                return self.append(count, 200);
            }
            Action::Flood => return (0..9).try_for_each(|_| self.append(500, 1)),
            Action::Search => {
                let search = self.draw_search(start, durable);
                return self.search(search);
            }
            Action::FailOver | Action::Fork => return self.fail_over(action == Action::Fork),
            Action::Trim => {
                let start = self.between(start, self.replica().low_water());
                return self.ask(ReplicaRequest::Trim { start }, Bytes::new());
            }
            Action::Repair => return self.repair(),
            Action::Restart => {
                self.rig.restart();
                self.asked.clear();
                self.rig.index.files.all.append(&mut self.old_files);
                // What was cut may be back.
                self.log.recover(&self.rig);
                return self.fail_over(false);
            }
            Action::Corrupt if start < durable => {
                let id = self.between(start.next().mark(), durable).count() - 1;
                self.rig.corrupt(id);
                self.is_corrupted = true;
                Vec::new()
            }
            Action::Sync => self.rig.sync(1 + self.random.below(4)),
            Action::Read if !self.rig.reads.is_empty() => self.rig.finish_read(),
            Action::Wait => self.rig.wake(),
            Action::Job if !self.rig.index.jobs.is_empty() => {
                self.rig.finish_job(self.random.below(self.rig.index.jobs.len()))
            }
            Action::HarmTables => {
                self.harm_tables();
                Vec::new()
            }
            Action::Job | Action::Read | Action::Corrupt => Vec::new(),
        };
        self.hear(replies)
    }

    fn harm_tables(&mut self) {
        let files = &mut self.rig.index.files;
        files.is_full = self.random.chance(6);
        match files.all.keys().nth(self.random.below(files.all.len() + 1)).copied() {
            Some(file) if self.random.chance(3) => _ = files.all.remove(&file),
            Some(file) => files.flip(file, self.random.below(8 * files.all[&file].len())),
            None => {}
        }
    }

    fn append(&mut self, count: usize, longest: usize) -> Result<(), Broken> {
        let (start, durable) = self.readable();
        let first = self.log.last().count();
        let committed = self.between(start, durable);
        let run = self.log.grow(&mut self.random, session(self.epoch), count, longest);
        self.ask(append(first, count as u64, committed), run)
    }

    fn fail_over(&mut self, forks: bool) -> Result<(), Broken> {
        self.epoch += 1;
        self.old_files.extend(self.rig.index.files.all.clone());
        self.ask(open(), Bytes::new())?;
        let mut chosen = self.replica().summary().clone();
        let keep = match forks {
            true => chosen.start,
            false => self.between(self.replica().low_water().max(chosen.set().at), chosen.last),
        };
        chosen.cut(chosen.position_at(keep));
        self.log.cut(keep);
        let version = self.replica().summary().set().version.forked(0).expect("there are more");
        let session = Some(session(self.epoch));
        if forks {
            chosen.change(SetChange { version, session, at: keep, replicas: replicas() });
        }
        self.ask(ReplicaRequest::Adopt { chosen: chosen.clone() }, Bytes::new())?;
        for change in &chosen.sets[1..] {
            self.ask(ReplicaRequest::Change(change.clone()), Bytes::new())?;
        }
        // A damaged log can't join.
        self.repair()?;
        self.ask(ReplicaRequest::Join { at: chosen.position() }, Bytes::new())?;
        ensure(self.replica().normal() == session, "the session is not joined")
    }

    /// Gives the replica all of the log once more; it takes what it can't read.
    fn repair(&mut self) -> Result<(), Broken> {
        if self.replica().is_whole() {
            return Ok(());
        }
        for run in self.log.runs(self.replica().summary().start) {
            let origin = run.session;
            let first = run.first;
            let count = run.count;
            self.ask(ReplicaRequest::Repair { origin, first, count }, run.bytes)?;
        }
        Ok(())
    }

    fn draw_search(&mut self, start: Mark, durable: Mark) -> Search {
        if self.queries.is_empty() || self.random.chance(3) {
            self.queries.push(self.log.draw_query(&mut self.random));
        }
        let mut search = Search::new(self.queries[self.random.below(self.queries.len())].clone());
        search.with_readers = self.random.chance(4);
        search.after = if self.random.chance(2) { start } else { self.between(start, durable) };
        search.upto =
            if self.random.chance(2) { durable } else { self.between(search.after, durable) };
        search.order = [Order::OldestFirst, Order::NewestFirst][self.random.below(2)];
        search.limit = [1, 3, u64::MAX, u64::MAX][self.random.below(4)];
        search
    }

    fn search(&mut self, search: Search) -> Result<(), Broken> {
        let expected = self.log.scan(&search);
        self.go_on(Asked { epoch: self.epoch, search, expected })
    }

    /// Asks for the next page, if there is one.
    fn go_on(&mut self, asked: Asked) -> Result<(), Broken> {
        if asked.search.is_over() {
            return ensure(asked.expected.is_empty(), "a search has left records out");
        }
        if asked.epoch < self.epoch {
            return Ok(());
        }
        self.requests += 1;
        let request = self.requests;
        let search = Box::new(asked.search.clone());
        self.asked.insert(request, asked);
        self.ask(ReplicaRequest::Search { request, search }, Bytes::new())
    }

    fn hear(&mut self, replies: Vec<StorageReply>) -> Result<(), Broken> {
        for StorageReply { message, payload: records, .. } in replies {
            match message.answer {
                ReplicaAnswer::Found { request, reached } => {
                    let mut asked = self.asked.remove(&request).ok_or("nobody has asked")?;
                    let page = Page { reached, records };
                    asked.search.verify(PARTITION, &page)?;
                    let found: Vec<_> =
                        parse(&page.records).flatten().map(|one| one.to_plain()).collect();
                    ensure(asked.expected.starts_with(&found), "a page leaves records out")?;
                    asked.expected.drain(..found.len());
                    asked.search.pass(reached, found.len() as u64);
                    self.go_on(asked)?;
                }
                ReplicaAnswer::ReadFailed { request, reason } => {
                    let asked = self.asked.remove(&request).ok_or("nobody has asked")?;
                    let is_trimmed = asked.search.after < self.replica().summary().start;
                    ensure(self.is_corrupted || is_trimmed, &format!("a search fails: {reason}"))?;
                    self.failures += 1;
                }
                ReplicaAnswer::OutOfPlace { reason } => return Err(reason),
                _ => {}
            }
        }
        Ok(())
    }

    /// Nothing fails any more: all is repaired, and then found.
    fn settle(&mut self) -> Result<(), Broken> {
        for _ in 0..STEPS {
            self.repair()?;
            let replies = self.rig.sync_all();
            self.hear(replies)?;
            let before = self.failures;
            let (after, upto) = self.readable();
            let query = self.log.draw_query(&mut self.random);
            self.search(Search { after, upto, ..Search::new(query) })?;
            while !self.rig.reads.is_empty() || !self.rig.index.jobs.is_empty() {
                self.act(Action::Job)?;
                self.act(Action::Read)?;
            }
            let waits = self.asked.values().any(|asked| asked.epoch == self.epoch);
            ensure(!waits, "a search has no answer")?;
            if self.failures == before {
                let is_needed = |table: TableName| after < table.upto && table.upto <= upto;
                return ensure(
                    self.rig.index.files.all.keys().all(|file| is_needed(file.table)),
                    "a table outlives its records",
                );
            }
        }
        Err("searches fail although all was repaired".to_owned())
    }
}

impl Explore for Run {
    fn whole(&mut self) -> Result<(), Broken> {
        while self.steps < STEPS {
            let action = self.random.weighted(&self.weights);
            self.act(action)?;
            self.rig.storage.assert_sound();
            self.steps += 1;
        }
        self.settle()
    }

    fn steps(&self) -> usize {
        self.steps
    }
}
