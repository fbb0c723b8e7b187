//! A plain fold over the final log of one partition, which uses none of the client's code for entities.
//!
//! The log is a sequence of *steps*: a call's changes, a repair, or a transaction of another program. A transaction can
//! have several steps, and a step can have several transactions. *Moment* `n` is the time after `n` steps.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use waltz_client::legacy::Batch;
use waltz_client::{Mark, TransactionId};
use waltz_core::record::RecordView;

use super::model::{ACCOUNT, Change, EntityId, Ledger, Memo, Posting, STOCK};
use crate::disk_log::Stored;

/// The event of a transaction that another program appends. Its label `account` has the key whose lock it changes.
pub(super) const FOREIGN: &str = "foreign";
/// The event of a receipt. Its label `call` has the number of its call.
pub(super) const RECEIPT: &str = "receipt";
/// The event of a job.
pub(super) const CREDIT: &str = "credit";

/// Something that a call has appended.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    Post(EntityId, Posting),
    Receipt,
    Repair(EntityId, TransactionId, Vec<Posting>),
}

/// The step of a call.
#[derive(Debug)]
pub(super) struct Commit {
    pub(super) call: usize,
    /// The moment before the step.
    pub(super) moment: usize,
    pub(super) ids: BTreeSet<TransactionId>,
    /// They are sorted.
    pub(super) effects: Vec<Effect>,
}

/// An entity at one moment.
#[derive(Debug, Clone, Copy, Default)]
struct Version {
    state: Ledger,
    /// The first transaction that no release can read or apply. The state ends before it.
    blocked_by: Option<TransactionId>,
    /// The first note before that.
    note: Option<TransactionId>,
}

/// A change, or `None` for a transaction that is unreadable.
type Entry = (TransactionId, Option<Change<u64>>);

impl Version {
    fn after(self, (id, change): &Entry) -> Self {
        if self.blocked_by.is_some() {
            return self;
        }
        let note = self.note.or(matches!(change, Some(Change::Note(_))).then_some(*id));
        match change.as_ref().and_then(|change| self.state.after(change).ok()) {
            Some(state) => Self { state, note, ..self },
            None => Self { blocked_by: Some(*id), ..self },
        }
    }
}

#[derive(Default)]
pub(super) struct Fold {
    /// For each step, the end of its atomic group.
    ends: Vec<Mark>,
    /// For each step, its first transaction.
    starts: Vec<Mark>,
    histories: BTreeMap<EntityId, Vec<Entry>>,
    /// The versions of each entity, each with its first moment.
    versions: BTreeMap<EntityId, Vec<(usize, Version)>>,
    /// The kinds for which a tag is no longer a change.
    declared: BTreeSet<String>,
    pub(super) commits: Vec<Commit>,
    /// The number of partitions in the first layout record of accounts.
    pub(super) layout: Option<u32>,
    pub(super) jobs: Vec<TransactionId>,
    pub(super) snapshots: u64,
    pub(super) repairs: u64,
    pub(super) violations: Vec<String>,
}

impl Fold {
    pub(super) fn of(log: &[Stored]) -> Self {
        let mut fold = Self::default();
        for group in log.split_inclusive(|stored| !stored.record().group_continues()) {
            let end = group[group.len() - 1].record().id().mark();
            let mut commits = Vec::new();
            for record in group.iter().map(Stored::record) {
                if let Err(problem) = fold.read(&record, &mut commits) {
                    fold.violations.push(format!("transaction {} {problem}", record.id()));
                }
            }
            commits.into_iter().for_each(|commit| fold.commit(commit, end));
        }
        fold
    }

    /// The moment after all steps up to a mark.
    pub(super) fn moment(&self, mark: Mark) -> usize {
        self.ends.partition_point(|end| *end <= mark)
    }

    /// What must have been committed for a moment to exist.
    pub(super) fn mark(&self, moment: usize) -> Mark {
        moment.checked_sub(1).map_or(Mark::NONE, |step| self.ends[step])
    }

    /// Returns an entity's state at a moment, or the transaction that blocks it for a release.
    pub(super) fn state(
        &self,
        entity: EntityId,
        moment: usize,
        reads_notes: bool,
    ) -> Result<Ledger, TransactionId> {
        let Version { state, blocked_by, note } = self.version(entity, moment);
        note.filter(|_| !reads_notes).or(blocked_by).map_or(Ok(state), Err)
    }

    /// Whether an entity was changed or repaired after a mark, and before a moment.
    pub(super) fn is_changed(&self, entity: EntityId, after: Mark, moment: usize) -> bool {
        let mut versions = self.versions.get(&entity).into_iter().flatten();
        versions.any(|(first, _)| *first <= moment && self.starts[first - 1] > after)
    }

    fn version(&self, entity: EntityId, moment: usize) -> Version {
        let versions = self.versions.get(&entity).map_or(&[][..], Vec::as_slice);
        let earlier = &versions[..versions.partition_point(|(first, _)| *first <= moment)];
        earlier.last().map(|(_, version)| *version).unwrap_or_default()
    }

    /// Reads one transaction of a group, and adds what calls have appended in it to their commits.
    fn read(&mut self, record: &RecordView<'_>, commits: &mut Vec<Commit>) -> Result<(), String> {
        let id = record.id();
        let mut add = |call, effect| {
            let index = commits.iter().position(|it| it.call == call).unwrap_or_else(|| {
                commits.push(Commit { call, moment: 0, ids: BTreeSet::new(), effects: Vec::new() });
                commits.len() - 1
            });
            commits[index].ids.insert(id);
            commits[index].effects.push(effect);
        };
        match record.labels().event() {
            Some(kind @ (ACCOUNT | STOCK)) => {
                if !self.declared.contains(kind) {
                    return Err(format!("changes a {kind} before changes are declared"));
                }
                for (header, data) in batch(record)? {
                    let posting = posting(&data)?;
                    let call = posting.call.ok_or("has a change without a call")?;
                    add(
                        call,
                        Effect::Post(entity(record, kind, &format!("key.{header}"))?, posting),
                    );
                }
            }
            Some(RECEIPT) => add(number(record, "call")?, Effect::Receipt),
            Some("waltz-repair") => {
                let records = batch(record)?;
                let ((_, reason), changes) = records.split_first().ok_or("has no reason")?;
                let reason = String::from_utf8_lossy(reason);
                let call = reason.rsplit(' ').next().and_then(|call| call.parse().ok());
                let changes: Result<_, _> = changes.iter().map(|(_, data)| posting(data)).collect();
                let replaced = TransactionId(number(record, "replaces")?);
                let repair = Effect::Repair(entity(record, ACCOUNT, "key.0")?, replaced, changes?);
                add(call.ok_or("has a reason without a call")?, repair);
                self.repairs += 1;
            }
            Some(FOREIGN) => self.read_foreign(record)?,
            Some("waltz-snapshot") => self.check_snapshot(record)?,
            Some("waltz-layout") => {
                let kind = label(record, "kind")?;
                if kind == ACCOUNT && self.layout.is_none() {
                    self.layout = Some(number(record, "partitions")?);
                }
                if record.labels().get("changes") == Some("declared") {
                    self.declared.insert(kind.to_owned());
                }
            }
            Some(CREDIT) => self.jobs.push(id),
            _ => {}
        }
        Ok(())
    }

    fn read_foreign(&mut self, record: &RecordView<'_>) -> Result<(), String> {
        let entity = entity(record, ACCOUNT, "account")?;
        let is_change = record.labels().get("key.0").is_some() || !self.declared.contains(ACCOUNT);
        if is_change || record.labels().tags().next().is_none() {
            let change = serde_json::from_slice(record.data()).ok().filter(|_| is_change);
            // Once changes are declared, a field that one release lacks stops that release, as a note does.
            let change = change.map(|change| match change {
                Change::Memo(Memo { author: Some(_), .. }) if self.declared.contains(ACCOUNT) => {
                    Change::Note(0)
                }
                other => other,
            });
            self.push(entity, (record.id(), change));
            self.starts.push(record.id().mark());
            self.ends.push(record.id().mark());
        }
        Ok(())
    }

    fn check_snapshot(&mut self, record: &RecordView<'_>) -> Result<(), String> {
        self.snapshots += 1;
        let key = label(record, "of")?.rsplit('/').next().unwrap_or_default();
        let entity = EntityId::parse(ACCOUNT, key).ok_or("is a snapshot of no account")?;
        // The last change may be in the middle of a group, if the group's later calls name other entities.
        let last = Mark::before(TransactionId(number(record, "next")?));
        let steps_before = self.ends.partition_point(|end| *end < last);
        let group_end = self.ends.get(steps_before).copied().unwrap_or(last);
        let stored = serde_json::from_slice(record.data()).ok();
        let is_state = |mark| self.state(entity, self.moment(mark), true).ok() == stored;
        match stored.is_some() && (is_state(last) || is_state(group_end)) {
            true => Ok(()),
            false => Err(format!("is a snapshot of {key} with {stored:?}, unlike its history")),
        }
    }

    fn commit(&mut self, mut commit: Commit, end: Mark) {
        commit.moment = self.ends.len();
        commit.effects.sort();
        let id = *commit.ids.first().expect("a commit has an effect");
        for effect in &commit.effects {
            match effect {
                Effect::Post(entity, posting) => self.push(*entity, entry(id, posting)),
                Effect::Receipt => {}
                Effect::Repair(entity, replaced, changes) => {
                    let mut history = self.histories.remove(entity).unwrap_or_default();
                    let start = history.partition_point(|(id, _)| id < replaced);
                    let end = history.partition_point(|(id, _)| id <= replaced);
                    history.splice(start..end, changes.iter().map(|it| entry(*replaced, it)));
                    self.set(*entity, history.iter().fold(Version::default(), Version::after));
                    self.histories.insert(*entity, history);
                }
            }
        }
        self.starts.push(id.mark());
        self.ends.push(end);
        self.commits.push(commit);
    }

    /// Adds to an entity's history in the current step.
    fn push(&mut self, entity: EntityId, entry: Entry) {
        self.set(entity, self.version(entity, usize::MAX).after(&entry));
        self.histories.entry(entity).or_default().push(entry);
    }

    fn set(&mut self, entity: EntityId, version: Version) {
        self.versions.entry(entity).or_default().push((self.ends.len() + 1, version));
    }
}

fn entry(id: TransactionId, posting: &Posting) -> Entry {
    (id, Some(Change::Post(posting.clone(), String::new())))
}

fn batch(record: &RecordView<'_>) -> Result<Vec<(u32, Bytes)>, String> {
    let records = Batch::read(&Bytes::copy_from_slice(record.data()));
    let records = records.map_err(|error| format!("is unreadable: {error}"))?;
    Ok(records.into_iter().map(|record| (record.header, record.data)).collect())
}

fn posting(data: &[u8]) -> Result<Posting, String> {
    match serde_json::from_slice::<Change<u64>>(data) {
        Ok(Change::Post(posting, _)) => Ok(posting),
        other => Err(format!("has the change {other:?}")),
    }
}

fn label<'a>(record: &RecordView<'a>, name: &str) -> Result<&'a str, String> {
    record.labels().get(name).ok_or_else(|| format!("lacks the label {name}"))
}

fn number<T: std::str::FromStr>(record: &RecordView<'_>, name: &str) -> Result<T, String> {
    label(record, name)?.parse().map_err(|_| format!("has no number in its label {name}"))
}

fn entity(record: &RecordView<'_>, kind: &str, name: &str) -> Result<EntityId, String> {
    let entity = EntityId::parse(kind, label(record, name)?);
    entity.ok_or_else(|| format!("has an unknown key in its label {name}"))
}
