//! Tracks which fork of which log each acknowledged transaction belongs to, for the final check.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use waltz_client::operator::LogId;
use waltz_client::{CreationId, Mark, PartitionId, TransactionId};

use super::database::Decision;
use crate::history::Identity;

/// A transaction that its author heard to be committed.
#[derive(Debug, Clone)]
struct Acknowledged {
    id: TransactionId,
    decision: Decision,
}

/// A log at the end of a run.
#[derive(Debug, Clone, Default)]
pub(super) struct Read {
    /// Its name.
    pub(super) log: Option<CreationId>,
    /// All its records.
    pub(super) records: BTreeMap<TransactionId, Decision>,
    /// Up to where logs that it was before are the same.
    pub(super) shared: BTreeMap<CreationId, Mark>,
}

#[derive(Debug, Default)]
struct State {
    acknowledged: Vec<Acknowledged>,
    /// Each log that a record was applied in, with the one that it was decided in.
    applied: BTreeSet<(CreationId, CreationId)>,
    violations: Vec<String>,
}

/// What all services say; clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Register(Arc<Mutex<State>>);

impl Register {
    /// A service has heard that its decision is committed.
    pub(super) fn acknowledge(&self, id: TransactionId, decision: Decision) {
        self.lock().acknowledged.push(Acknowledged { id, decision });
    }

    /// How many services have had a decision committed.
    pub(super) fn deciders(&self) -> usize {
        let state = self.lock();
        let authors = state.acknowledged.iter().map(|one| one.decision.author.split('.').next());
        authors.collect::<BTreeSet<_>>().len()
    }

    /// A service that follows `log` has applied a decision made in another one, or the same.
    pub(super) fn apply(&self, log: CreationId, decided_in: CreationId) {
        self.lock().applied.insert((log, decided_in));
    }

    /// Something contradicts what was told before.
    pub(super) fn accuse(&self, text: String) {
        self.lock().violations.push(text);
    }

    /// What was.
    pub(super) fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }

    /// How many transactions were acknowledged.
    pub(super) fn acknowledged(&self) -> u64 {
        self.lock().acknowledged.len() as u64
    }

    /// The logs that acknowledged transactions were decided in, each with the last of these.
    pub(super) fn decided_in(&self) -> BTreeMap<CreationId, TransactionId> {
        let mut last = BTreeMap::new();
        for Acknowledged { id, decision } in &self.lock().acknowledged {
            let last = last.entry(decision.log).or_insert(*id);
            *last = (*last).max(*id);
        }
        last
    }

    /// Says what does not belong where it is, and what is missing although nobody gave it up.
    pub(super) fn judge(
        &self,
        logs: &BTreeMap<PartitionId, Read>,
        identities: &BTreeMap<CreationId, Identity>,
        deleted: &BTreeSet<LogId>,
    ) -> Vec<String> {
        let state = self.lock();
        let mut violations = Vec::new();
        for (log, decided_in) in &state.applied {
            let [of, from] = [log, decided_in].map(|one| identities.get(one));
            let is_continued = of.zip(from).is_some_and(|(of, from)| {
                of.partition == from.partition
                    && of.creation == from.creation
                    && from.fork <= of.fork
            });
            if !is_continued {
                violations.push(format!("log {log} has records that were decided in {decided_in}"));
            }
        }
        for Acknowledged { id, decision } in &state.acknowledged {
            let Some(from) = identities.get(&decision.log) else {
                violations.push(format!("{decision} is in a log that no disk knows"));
                continue;
            };
            let read = logs.get(&from.partition);
            let Some((read, log)) = read.and_then(|read| Some((read, read.log?))) else {
                if !deleted.contains(&from.partition.log()) {
                    violations.push(format!("{decision} is lost with {}", from.partition));
                }
                continue;
            };
            let is_kept = log == decision.log
                || read.shared.get(&decision.log).is_some_and(|shared| shared.includes(*id));
            let is_forked = identities
                .get(&log)
                .is_some_and(|now| now.creation == from.creation && now.fork > from.fork);
            if read.records.get(id) != Some(decision) && (is_kept || !is_forked) {
                violations.push(format!(
                    "{id} of {} was {decision} and is lost: the log is {log} now, and {:?}",
                    from.partition, read.shared
                ));
            }
        }
        violations
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
