//! The test oracle that checks the safety properties of the replication protocol.
//!
//! The oracle derives each disk's log from its durable entries, and remembers every record that a session reported as
//! committed. After each step it checks that: a committed id always names the same record; a quorum of the replica
//! set's disks stores that record or has trimmed it; no session commits a record that a higher open session lacks; a
//! low-water mark covers only committed records; each membership change waits until the previous one is committed; a
//! mark reported as current is not stale; and no alarm is raised without an injected fault that explains it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use waltz_io::journal::EntryHead;
use waltz_leader::sequencer::SequencerOutput;
use waltz_protocol::id::{Mark, Member, ReplicaSet, SessionId, SetVersion, TransactionId};
use waltz_protocol::log::SetChange;
use waltz_protocol::record::Run;
use waltz_protocol::report::{Level, Report};
use waltz_replica::storage::testing::Rig;

use super::cluster::Cluster;
use super::event::Event;
use super::shared::Shared;
use crate::explore::{Broken, ensure};

/// The session that numbered a record, and its bytes.
type Numbered = (SessionId, Bytes);

/// One disk, as its durable entries say.
#[derive(Debug, Clone, Default)]
struct Disk {
    entries: usize,
    log: Vec<Numbered>,
    /// Everything before was trimmed; the log keeps its place.
    start: usize,
    /// The replica sets of this log.
    sets: Vec<SetChange>,
    low_water: Mark,
    /// How much of what it knows to be committed was compared.
    compared: usize,
    /// The disk lost entries. What it held then counts as lost by that, and what it holds from now
    /// on as nothing.
    is_lost: bool,
}

impl Disk {
    /// Takes in what became durable. Whether anything was cut.
    fn catch_up(&mut self, rig: &Rig, committed: &[Numbered]) -> Result<bool, Broken> {
        let newly = &rig.journal[self.entries..rig.durable];
        self.entries = rig.durable;
        let mut was_cut = false;
        for written in newly {
            let head = &written.head;
            let body = written.intact();
            match head {
                EntryHead::Records { session, first, count, low_water, .. } => {
                    assert_eq!(first.0 as usize, self.log.len());
                    let body = body.clone();
                    let run = Run::verify(*session, *first, *count, body);
                    self.log.extend(records(&run.expect("valid records are written")));
                    self.low_water = *low_water;
                }
                EntryHead::Cut { keep, .. } => {
                    self.log.truncate(keep.last.count() as usize);
                    self.sets.retain(|set| set.version <= keep.version);
                    was_cut = true;
                }
                EntryHead::Create { set, .. } => self.sets = vec![set.clone()],
                EntryHead::Change { change, .. } => self.sets.push(change.clone()),
                EntryHead::Repair { session, first, count, .. } => {
                    let body = body.clone();
                    let run = Run::verify(*session, *first, *count, body);
                    let run = run.expect("valid records are written");
                    for (id, record) in (first.0 as usize..).zip(records(&run)) {
                        if let Some(held) = self.log.get_mut(id) {
                            *held = record;
                        }
                    }
                    was_cut = true;
                }
                EntryHead::Trim { start, .. } => {
                    self.start = start.count() as usize;
                    if self.start > committed.len() {
                        return Err(format!("{} trims what is not committed", rig.member.node));
                    }
                }
                EntryHead::Reset { base, .. } => {
                    // Only what is committed is trimmed, so that is what it starts over after.
                    self.start = base.start.count() as usize;
                    self.log = committed[..self.start].to_vec();
                    self.low_water = base.start;
                    self.sets.clone_from(&base.sets);
                    was_cut = true;
                }
                EntryHead::LowWater { mark, .. } => self.low_water = *mark,
                _ => {}
            }
        }
        Ok(was_cut)
    }
}

/// The records of a run, in order.
fn records(run: &Run) -> impl Iterator<Item = Numbered> {
    run.records().map(|record| (run.session, record.to_plain()))
}

/// Every record names its session and its id: one that does not was mixed up on its way.
fn check_names(head: &EntryHead, body: &Bytes) -> Result<(), Broken> {
    let (EntryHead::Records { session, first, count, .. }
    | EntryHead::Repair { session, first, count, .. }) = head
    else {
        return Ok(());
    };
    let run = Run::verify(*session, *first, *count, body.clone()).map_err(|it| it.to_string())?;
    let mut names = run.records().map(|record| (record.req_id(), record.id()));
    let is_right = names.all(|(it, id)| (it.client.0, it.sequence) == (session.epoch.0, id.0 + 1));
    ensure(is_right, &format!("other records are written than {session} numbered from {first}"))
}

/// What is known of one session.
#[derive(Debug, Clone, Hash, Default)]
struct Known {
    /// The prefix it opened with; none before.
    prefix: Option<Mark>,
    /// What it said to be committed.
    committed: Mark,
    /// What the whole cluster had committed when a round was asked for.
    rounds: BTreeMap<u64, Mark>,
}

#[derive(Debug, Clone)]
pub(crate) struct Oracle {
    /// The newest replica set that any session said to be committed.
    set: SetChange,
    disks: BTreeMap<Member, Shared<Disk>>,
    committed: Vec<Numbered>,
    sessions: BTreeMap<SessionId, Known>,
    /// What reports may speak of: faults that there were.
    excused: BTreeSet<&'static str>,
}

/// What was promised; the rest follows from the cluster.
impl Hash for Oracle {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.committed, &self.sessions, &self.set).hash(state);
    }
}

impl Oracle {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let set = SetChange::initial(SetVersion::FIRST, cluster.set.clone());
        Self {
            set,
            disks: BTreeMap::new(),
            committed: Vec::new(),
            sessions: BTreeMap::new(),
            excused: BTreeSet::new(),
        }
    }

    /// The newest replica set that is committed.
    pub(crate) fn set(&self) -> &SetChange {
        &self.set
    }

    /// The highest id anyone said to be committed.
    pub(crate) fn committed(&self) -> Mark {
        Mark::before(TransactionId(self.committed.len() as u64))
    }

    /// Whether this disk has a committed record as it should be.
    pub(crate) fn is_held_by(&self, member: Member, id: TransactionId) -> bool {
        let record = self.committed.get(id.0 as usize);
        let log = self.disks.get(&member).map(|disk| &disk.log);
        record.is_some() && log.and_then(|log| log.get(id.0 as usize)) == record
    }

    /// A disk is about to lose entries.
    pub(crate) fn lose(&mut self, member: Member) {
        self.disks.entry(member).or_default().is_lost = true;
    }

    /// Whether a disk lost entries.
    pub(crate) fn is_lost(&self, member: Member) -> bool {
        self.disks.get(&member).is_some_and(|disk| disk.is_lost)
    }

    /// From now on reports with one of these words alarm nobody.
    pub(crate) fn excuse(&mut self, words: [&'static str; 2]) {
        self.excused.extend(words);
    }

    /// A session is asked to confirm that it is current.
    pub(crate) fn asked(&mut self, session: SessionId, round: u64) {
        let committed = self.committed();
        self.sessions.entry(session).or_default().rounds.insert(round, committed);
    }

    /// Checks what happened in a step, by the cluster's events, and what it left.
    pub(crate) fn check(&mut self, cluster: &Cluster) -> Result<(), Broken> {
        let mut was_cut = false;
        let mut wrote = BTreeSet::new();
        for rig in cluster.nodes.values() {
            let disk = self.disks.entry(rig.member).or_default();
            if disk.entries < rig.durable && !disk.is_lost {
                was_cut |= disk.catch_up(rig, &self.committed)?;
            }
        }
        for event in &cluster.events {
            match event {
                Event::Said { session, output } => self.on_said(*session, output)?,
                Event::Reported { node, report } if self.is_alarming(report) => {
                    return Err(format!("{node} reports: {}", report.text));
                }
                Event::Wrote { node, head, body } => {
                    check_names(head, body)?;
                    wrote.insert(*node);
                }
                _ => {}
            }
        }
        if was_cut {
            (0..self.committed.len()).try_for_each(|id| self.check_held(id))?;
        }
        wrote.iter().try_for_each(|node| self.check_memory(&cluster.nodes[node]))?;
        self.check_low_water()
    }

    fn on_said(&mut self, session: SessionId, output: &SequencerOutput) -> Result<(), Broken> {
        match output {
            SequencerOutput::Opened { committed } => self.on_opened(session, *committed),
            SequencerOutput::Committed(run) => self.on_committed(session, run),
            SequencerOutput::Confirmed { round, committed } => {
                let known = self.sessions.entry(session).or_default();
                let before = known.rounds.get(round).copied().ok_or("a round nobody asked for")?;
                match *committed >= before {
                    true => Ok(()),
                    false => Err(format!("{session} confirms {committed}, {before} was committed")),
                }
            }
            SequencerOutput::Records { run, .. } => {
                let ids = (run.first.0 as usize..).zip(records(run));
                let mut ids = ids.filter(|(id, record)| self.committed.get(*id) != Some(record));
                match ids.next() {
                    None => Ok(()),
                    Some((id, _)) => Err(format!("{session} reads another record {id}")),
                }
            }
            SequencerOutput::SetCommitted(change) => self.on_set(session, change),
            SequencerOutput::Over { reason, .. } if reason.contains("compare the two disks") => {
                Err(format!("{session} is over: {reason}"))
            }
            _ => Ok(()),
        }
    }

    fn on_opened(&mut self, session: SessionId, prefix: Mark) -> Result<(), Broken> {
        let lacks = |(_, known): &(&SessionId, &Known)| known.committed > prefix;
        if let Some((before, known)) = self.sessions.range(..session).find(lacks) {
            let committed = known.committed;
            return Err(format!("{session} opens at {prefix}, {before} committed {committed}"));
        }
        let known = self.sessions.entry(session).or_default();
        known.prefix = Some(prefix);
        known.committed = prefix;
        for id in 0..prefix.count() as usize {
            if id == self.committed.len() {
                let record = self.most_held(id).ok_or(format!("no disk holds {id}"))?;
                self.committed.push(record);
            }
            self.check_held(id)?;
        }
        Ok(())
    }

    fn on_committed(&mut self, session: SessionId, run: &Run) -> Result<(), Broken> {
        let known = self.sessions.entry(session).or_default();
        if known.prefix.is_none() || run.first != known.committed.next() || run.session != session {
            return Err(format!("{session} commits {} after {}", run.first, known.committed));
        }
        known.committed = run.last();
        let lacks = |(later, known): &(&SessionId, &Known)| {
            **later > session && known.prefix.is_some_and(|prefix| prefix < run.last())
        };
        if let Some((later, _)) = self.sessions.iter().find(lacks) {
            return Err(format!("{session} commits to {}, which {later} lacks", run.last()));
        }
        for (id, record) in (run.first.0 as usize..).zip(records(run)) {
            if id == self.committed.len() {
                self.committed.push(record.clone());
            }
            if self.committed[id] != record {
                return Err(format!("{session} commits another record {id}"));
            }
            self.check_held(id)?;
        }
        Ok(())
    }

    /// The set is committed: it is on a quorum of its own disks, and changes the one before by one
    /// replica. A later session may say so again.
    fn on_set(&mut self, session: SessionId, change: &SetChange) -> Result<(), Broken> {
        if change.version < self.set.version {
            return Ok(());
        }
        if change.version == self.set.version {
            return match *change == self.set {
                true => Ok(()),
                false => Err(format!("{session} commits another set {}", change.version)),
            };
        }
        let before = &self.set.replicas.0;
        let after = &change.replicas.0;
        let gone = before.iter().filter(|member| !after.contains(member)).count();
        let new = after.iter().filter(|member| !before.contains(member)).count();
        if change.version != self.set.version.next() || gone + new != 1 {
            return Err(format!("{session} changes {:?} to {change:?}", self.set));
        }
        let has = |disk: &Shared<Disk>| disk.sets.contains(change);
        let holders = after.iter().filter(|member| self.disks.get(member).is_some_and(has));
        if holders.count() < change.replicas.quorum() {
            return Err(format!("{session} commits a set that no quorum has: {change:?}"));
        }
        self.set = change.clone();
        Ok(())
    }

    /// The record that most disks of the replica set hold at an id.
    fn most_held(&self, id: usize) -> Option<Numbered> {
        let disks = self.set.replicas.0.iter().filter_map(|member| self.disks.get(member));
        let held: Vec<_> = disks.filter_map(|disk| disk.log.get(id)).collect();
        let copies = |record: &&&Numbered| held.iter().filter(|other| other == record).count();
        held.iter().max_by_key(copies).map(|record| (*record).clone())
    }

    /// A quorum of the replica set holds a committed record; of the newest one that is committed,
    /// or of one that follows it and is not committed yet.
    fn check_held(&self, id: usize) -> Result<(), Broken> {
        let record = &self.committed[id];
        let holds = |disk: &Shared<Disk>| id < disk.start || disk.log.get(id) == Some(record);
        let held = |set: &ReplicaSet| {
            let holders = set.0.iter().filter(|member| self.disks.get(member).is_some_and(holds));
            holders.count() >= set.quorum()
        };
        let next = self.set.version.next();
        let mut pending = self.disks.values().flat_map(|disk| &disk.sets);
        if held(&self.set.replicas) || pending.any(|set| set.version == next && held(&set.replicas))
        {
            return Ok(());
        }
        let holders: Vec<_> = self.disks.iter().filter(|(_, disk)| holds(disk)).collect();
        let holders: Vec<_> = holders.iter().map(|(member, _)| member.node).collect();
        Err(format!("committed record {id} is on {holders:?} of {:?}", self.set.replicas))
    }

    /// What a replica knows to be committed is in its log, if only in memory.
    fn check_memory(&self, rig: &Rig) -> Result<(), Broken> {
        let Some(replica) = rig.replica().filter(|_| !self.is_lost(rig.member)) else {
            return Ok(());
        };
        let log = replica.summary();
        let known = replica.low_water();
        let numbered = |id: u64| self.committed.get(id as usize).map(|(session, _)| *session);
        let mut ids = log.start.count()..known.count();
        let is_so = ids
            .all(|id| numbered(id).is_some_and(|it| log.session_at(TransactionId(id)) == Some(it)));
        ensure(is_so, &format!("{} believes {known} to be committed", rig.member.node))
    }

    fn check_low_water(&mut self) -> Result<(), Broken> {
        for (member, disk) in self.disks.iter_mut().filter(|(_, disk)| !disk.is_lost) {
            let node = member.node;
            let to = disk.low_water.count() as usize;
            if to > disk.log.len() {
                return Err(format!("{node} lacks what it knows to be committed"));
            }
            let from = disk.compared.min(to);
            let committed = self.committed.get(from..to);
            if committed != Some(&disk.log[from..to]) {
                return Err(format!("{node} believes {} to be committed", disk.low_water));
            }
            if to != disk.compared {
                disk.compared = to;
            }
        }
        Ok(())
    }

    /// Whether no fault is the reason.
    fn is_alarming(&self, report: &Report) -> bool {
        let is_excused = self.excused.iter().any(|words| report.text.contains(words));
        report.level > Level::Info && !is_excused
    }
}
