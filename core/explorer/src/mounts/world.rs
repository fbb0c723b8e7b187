//! State of the mounts simulation: the mounts of one session, their mocked environment, and the messages that each
//! client has received.

use std::collections::BTreeMap;

use waltz_leader::locks::LockConflict;
use waltz_leader::partition::mounts::{
    MountName, MountRequest, Mounts, MountsConfig, MountsOutputs,
};
use waltz_leader::partition::testing::{SESSION, bundled_run_of};
use waltz_protocol::id::{
    ClientId, CreationId, Generation, Mark, MountId, PartitionId, TransactionId,
};
use waltz_protocol::locks::LockId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::planted::Planted;
use waltz_protocol::record::Run;
use waltz_protocol::wire::FeedMode;

use super::step::Step;
use crate::explore::Broken;

pub(super) const CLIENTS: u64 = 4;
pub(super) const RECORDS: u64 = 60;
pub(super) const READS: usize = 2;
pub(super) const ARCHIVE_READS: usize = 1;
const GENERATION: Generation = Generation(1);
pub(super) const LOG: CreationId = CreationId(7);
const OTHER_LOG: CreationId = CreationId(8);

/// What the model knows of a mount.
#[derive(Debug)]
pub(super) struct Told {
    pub(super) name: MountName,
    pub(super) mode: FeedMode,
    /// Which log its client has named.
    pub(super) log: Option<CreationId>,
    pub(super) after: Mark,
    pub(super) next: TransactionId,
    pub(super) credit: i64,
    /// What its client had numbered when it was made.
    pub(super) numbered: Mark,
    /// How many rounds had begun when it was made.
    rounds_before: u64,
    /// What was committed when a round that began later succeeded.
    pub(super) confirmed: Option<Mark>,
    pub(super) ready: bool,
    /// Its conflicts that it was not told of: its sequence, and the cause.
    pub(super) held: Vec<(u64, TransactionId)>,
}

/// All of it.
pub(super) struct World {
    mounts: Mounts,
    pub(super) log: Run,
    numbered: u64,
    /// The last record numbered for each client.
    last_numbered: BTreeMap<ClientId, Mark>,
    committed: u64,
    /// Everything up to here was trimmed.
    pub(super) start: Mark,
    /// Whether it is in an archive.
    pub(super) has_archive: bool,
    /// Whether the archive has ever said of something that it lacks it.
    pub(super) lacked: bool,
    pub(super) told: BTreeMap<ClientId, Told>,
    /// Reads in flight, and what they are still to be answered with.
    pub(super) reads: BTreeMap<u64, (TransactionId, Mark)>,
    /// Those of the archive, which are answered once each.
    pub(super) archive_reads: BTreeMap<u64, (TransactionId, Mark)>,
    pub(super) rounds: u64,
    pub(super) round_in_flight: bool,
    last_mount: u64,
    sequence: u64,
    /// Mounts that others have taken the place of, on connections that are still open.
    replaced: Vec<MountName>,
}

/// One of some reads.
fn pick(reads: &BTreeMap<u64, (TransactionId, Mark)>, read: usize) -> Option<u64> {
    reads.keys().nth(read % reads.len().max(1)).copied()
}

/// The mark before this id.
pub(super) fn mark(count: u64) -> Mark {
    Mark::before(TransactionId(count))
}

impl World {
    pub(super) fn new(committed: u64, has_archive: bool, planted: Planted) -> Self {
        let config = MountsConfig {
            reads: READS,
            archive_reads: if has_archive { ARCHIVE_READS } else { 0 },
            tail_bytes: 900,
            header_tail_bytes: 700,
            ..Default::default()
        };
        Self {
            mounts: Mounts::new(
                config.into(),
                (PartitionId(0), LOG),
                GENERATION,
                SESSION,
                mark(committed),
            )
            .with_planted(planted),
            log: bundled_run_of(0..RECORDS, |id| id.0 as usize * 7 % 90),
            numbered: committed,
            last_numbered: BTreeMap::new(),
            committed,
            start: Mark::NONE,
            has_archive,
            lacked: false,
            told: BTreeMap::new(),
            reads: BTreeMap::new(),
            archive_reads: BTreeMap::new(),
            rounds: 0,
            round_in_flight: false,
            last_mount: 0,
            sequence: 0,
            replaced: Vec::new(),
        }
    }

    /// What is committed.
    pub(super) fn committed(&self) -> Mark {
        mark(self.committed)
    }

    fn part(&self, from: u64, to: u64) -> Option<Run> {
        self.log.slice(TransactionId(from), mark(to))
    }

    fn name(&self, client: u64) -> Option<MountName> {
        self.told.get(&ClientId(client)).map(|told| told.name)
    }

    /// Something happens, if it can; and what the mounts say to it is checked.
    pub(super) fn step(&mut self, step: Step) -> Result<(), Broken> {
        let mut out = MountsOutputs::new();
        match step {
            Step::Mount { client, after, headers, credit } => {
                self.mount(client, after, headers, credit, &mut out);
            }
            Step::Credit { client, bytes } => {
                if let Some(told) = self.told.get_mut(&ClientId(client)) {
                    told.credit += i64::from(bytes);
                    self.mounts.credit(told.name, bytes, &mut out);
                }
            }
            Step::Unmount { client } => {
                if let Some(name) = self.name(client) {
                    self.mounts.unmount(name, &mut out);
                }
            }
            Step::Close { client } => {
                if let Some(told) = self.told.remove(&ClientId(client)) {
                    self.mounts.closed(told.name.conn);
                }
            }
            Step::Number { client, records } => self.number(ClientId(client), records),
            Step::Commit { records } => {
                let to = self.numbered.min(self.committed + records);
                if let Some(run) = self.part(self.committed, to) {
                    self.committed = to;
                    self.mounts.committed(&run, &mut out);
                }
            }
            Step::Answer { read, records, done } => self.answer(read, records, done, &mut out),
            Step::Trim { to } => {
                let start = mark(to).min(self.committed());
                self.start = self.start.max(start);
                self.mounts.trimmed(start, &mut out);
            }
            Step::Lack { read } => {
                if let Some(request) = pick(&self.archive_reads, read) {
                    self.archive_reads.remove(&request);
                    self.lacked = true;
                    self.mounts.not_archived(request, &mut out);
                }
            }
            Step::Fail { read } => {
                if let Some(request) = self.pick(read) {
                    self.reads.remove(&request);
                    self.archive_reads.remove(&request);
                    self.mounts.read_failed(request, "failed", &mut out);
                }
            }
            Step::Retry => {
                self.mounts.retry(&mut out);
                self.mounts.retry_archive(&mut out);
            }
            Step::Confirm => self.confirm(&mut out),
            Step::Conflict { client, id } => self.conflict(client, id, &mut out)?,
        }
        self.mounts.assert_sound();
        out.letters.into_iter().try_for_each(|message| self.check_message(message))?;
        out.news.into_iter().try_for_each(|output| self.check(output))?;
        match self.replaced.iter().find(|name| self.mounts.admits(**name, SESSION)) {
            None => Ok(()),
            Some(name) => Err(format!("an earlier mount may append: {name:?}")),
        }
    }

    fn mount(
        &mut self,
        client: u64,
        after: u64,
        headers: bool,
        credit: u32,
        out: &mut MountsOutputs,
    ) {
        self.last_mount += 1;
        let name = MountName {
            conn: ConnectionId::accepted(self.last_mount),
            client: ClientId(client),
            mount: MountId(self.last_mount),
        };
        // Now and then ahead of the log, mostly not.
        let after = mark(after % (self.committed + 3));
        let mode = if headers { FeedMode::Headers } else { FeedMode::Records };
        let log = match self.last_mount % 10 {
            0 => Some(OTHER_LOG),
            1..6 => None,
            _ => Some(LOG),
        };
        let told = Told {
            name,
            mode,
            log,
            after,
            next: after.next(),
            credit: credit.into(),
            numbered: self.last_numbered.get(&name.client).copied().unwrap_or(Mark::NONE),
            rounds_before: self.rounds,
            confirmed: None,
            ready: false,
            held: Vec::new(),
        };
        self.replaced.extend(self.told.insert(name.client, told).map(|former| former.name));
        let request = MountRequest { name, generation: GENERATION, after, mode, credit, log };
        self.mounts.mount(request, out);
    }

    fn number(&mut self, client: ClientId, records: u64) {
        let before = self.numbered;
        self.numbered = RECORDS.min(before + records);
        let admits = |told: &Told| self.mounts.admits(told.name, SESSION);
        if self.numbered > before && self.told.get(&client).is_some_and(admits) {
            self.last_numbered.insert(client, mark(self.numbered));
            self.mounts.numbered(client, mark(self.numbered));
        }
    }

    fn pick(&self, read: usize) -> Option<u64> {
        match read % 2 {
            0 => pick(&self.reads, read / 2).or_else(|| pick(&self.archive_reads, read / 2)),
            _ => pick(&self.archive_reads, read / 2).or_else(|| pick(&self.reads, read / 2)),
        }
    }

    fn answer_archived(&mut self, request: u64, records: u64, out: &mut MountsOutputs) {
        let Some((first, to)) = self.archive_reads.remove(&request) else { return };
        match self.part(first.0, to.count().min(first.0 + records)) {
            Some(run) => self.mounts.records(request, &run, true, out),
            None => self.mounts.read_failed(request, "nothing came", out),
        }
    }

    fn answer(&mut self, read: usize, records: u64, done: bool, out: &mut MountsOutputs) {
        let Some(request) = self.pick(read) else {
            return;
        };
        let Some(&(first, to)) = self.reads.get(&request) else {
            return self.answer_archived(request, records, out);
        };
        let end = to.count().min(first.0 + records);
        match self.part(first.0, end) {
            Some(run) => {
                self.reads.insert(request, (TransactionId(end), to));
                let done = done || end == to.count();
                if done {
                    self.reads.remove(&request);
                }
                self.mounts.records(request, &run, done, out);
            }
            None => {
                self.reads.remove(&request);
                self.mounts.read_failed(request, "nothing came", out);
            }
        }
    }

    fn confirm(&mut self, out: &mut MountsOutputs) {
        if !self.round_in_flight {
            return;
        }
        self.round_in_flight = false;
        let waiting = self.told.values_mut().filter(|told| told.confirmed.is_none());
        for told in waiting.filter(|told| told.rounds_before < self.rounds) {
            told.confirmed = Some(mark(self.committed));
        }
        self.mounts.confirmed(self.rounds, mark(self.committed), out);
    }

    fn conflict(&mut self, client: u64, id: u64, out: &mut MountsOutputs) -> Result<(), Broken> {
        let Some(told) = self.told.get_mut(&ClientId(client)).filter(|_| id < self.numbered) else {
            return Ok(());
        };
        if self.mounts.admits(told.name, SESSION) {
            if !told.ready {
                return Err(format!("{:?} may append before it is ready", told.name));
            }
            self.sequence += 1;
            told.held.push((self.sequence, TransactionId(id)));
            let conflict = LockConflict { id: TransactionId(id), lock: LockId(1), exact: true };
            self.mounts.conflict(told.name, self.sequence, conflict, out);
        }
        Ok(())
    }

    /// Faults end: everything numbered is committed, reads and rounds succeed, credit flows. Then
    /// everybody knows everything.
    pub(super) fn settle(&mut self) -> Result<(), Broken> {
        self.step(Step::Commit { records: RECORDS })?;
        for _ in 0..10 * RECORDS {
            if self.is_settled() {
                return Ok(());
            }
            self.step(Step::Retry)?;
            self.step(Step::Confirm)?;
            self.step(Step::Answer { read: 0, records: RECORDS, done: true })?;
            for client in 1..=CLIENTS {
                self.step(Step::Credit { client, bytes: 100 })?;
            }
        }
        let reads = &self.reads;
        let mounted = self.mounts.mounted();
        Err(format!("it does not end: reads {reads:?}, {mounted} mounted of {:?}", self.told))
    }

    fn is_settled(&self) -> bool {
        let knows_all = |told: &Told| {
            Mark::before(told.next) == self.committed() && told.ready && told.held.is_empty()
        };
        self.reads.is_empty()
            && self.archive_reads.is_empty()
            && !self.round_in_flight
            && self.mounts.mounted() == self.told.len()
            && self.told.values().all(knows_all)
    }
}
