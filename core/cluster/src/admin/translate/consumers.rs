//! Translates admin requests about consumers and retention holds into metadata edits. A consumer's position consists of
//! a mark and the identity of the log that the mark refers to.

use waltz_protocol::cluster::{HoldsChange, OperatorRefusal};
use waltz_protocol::id::{CreationId, LogId, Mark, PartitionId};
use waltz_protocol::log::archiving::ARCHIVE_HOLD;

use super::meta;
use crate::metadata::retention::system_consumers;
use crate::metadata::{Directory, Edit};

/// Moves a consumer to a mark of the partition's log. The mark is recorded first: until its log is, too, a
/// consumer that followed another one holds everything back.
pub(super) fn set(
    directory: &Directory,
    (partition, consumer): (PartitionId, String),
    (mark, log): (Mark, Option<CreationId>),
    back_from: Option<Mark>,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    meta(directory, partition)?;
    let lineage = directory.lineage(partition).expect("the partition is known");
    let own = lineage.log();
    // A mark of what the log was before a fork is one of this log, too, if it is not beyond the fork.
    let is_own = |log: CreationId| {
        log == own || lineage.forked_after(log).is_some_and(|shared| mark <= shared)
    };
    if let Some(client) = log.filter(|log| !is_own(*log)) {
        return Err(OperatorRefusal::OtherLog { client, log: own });
    }
    let stored = stored_name(directory, &consumer);
    let applied = directory.consumers(partition).and_then(|all| all.applied(stored));
    let back_from = match (directory.other_log(partition, stored), applied) {
        // It says itself that it follows this log now: its former mark means nothing.
        (Some(_), Some(applied)) if log.is_some() => Some(applied),
        (Some(other), Some(applied)) if back_from != Some(applied) => {
            return Err(OperatorRefusal::ConsumerAt { applied, log: Some(other) });
        }
        _ => back_from,
    };
    let log = Edit::ConsumerLog { partition, consumer: consumer.clone(), log: Some(own) };
    let mark = Edit::SetConsumer { partition, consumer, mark, back_from };
    Ok(vec![vec![mark], vec![log]])
}

/// Removes a consumer. If it is an archive, its log need not be there any more, where that is not registered
/// elsewhere: it may not have come to this partition yet.
pub(super) fn remove(
    directory: &Directory,
    partition: PartitionId,
    consumer: String,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    meta(directory, partition)?;
    let log = partition.log();
    let stored = stored_name(directory, &consumer);
    let is_in =
        |partition| directory.consumers(partition).is_some_and(|all| all.applied(stored).is_some());
    let mut others = directory.partitions().map(|(other, _)| other);
    let is_registered =
        others.any(|other| other != partition && other.log() == log && is_in(other));
    let is_archive = directory.terms().archives(log).contains_key(stored);
    let is_here = is_in(partition) || !is_archive;
    let name = || consumer.clone();
    let mut steps = Vec::new();
    if is_archive {
        let change = HoldsChange::RemoveArchive { log, consumer: stored.to_owned(), is_registered };
        steps.push(vec![Edit::Terms(change)]);
    }
    if is_here {
        steps.push(vec![Edit::RemoveConsumer { partition, consumer: name() }]);
        steps.push(vec![Edit::ConsumerLog { partition, consumer: name(), log: None }]);
    }
    Ok(steps)
}

/// Returns the edits for a change of retention holds.
pub(super) fn change_holds(
    directory: &Directory,
    change: HoldsChange,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    match &change {
        // The metadata chooses the id of a new archive. Once lost, it would accept a second id while the first one is
        // still being written to the store.
        HoldsChange::Archive { .. }
        | HoldsChange::ArchiveNewLogs { .. }
        | HoldsChange::BeginDeletion { .. }
            if directory.cluster().is_none() =>
        {
            Err(OperatorRefusal::NoCluster)
        }
        HoldsChange::ArchiveNewLogs { consumer, archive } if consumer == ARCHIVE_HOLD => {
            system_consumers::claim(directory, *archive)
        }
        // Nothing would ever remove the holds of a log that does not exist.
        HoldsChange::Archive { log, .. } | HoldsChange::BeginDeletion { log, .. }
            if *log != LogId::DEFAULT && directory.logs().get(*log).is_none() =>
        {
            Err(OperatorRefusal::UnknownLog { name: format!("number {}", log.0) })
        }
        _ => Ok(vec![vec![Edit::Terms(change)]]),
    }
}

fn stored_name<'a>(directory: &Directory, consumer: &'a str) -> &'a str {
    if consumer == ARCHIVE_HOLD { directory.terms().archive_hold() } else { consumer }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::cluster::PartitionMeta;
    use waltz_protocol::id::{ReplicaSet, SetVersion, TransactionId};

    use super::*;
    use crate::metadata::Consumers;

    const P: PartitionId = PartitionId(0);
    const LOG: CreationId = CreationId(1);
    const FORMER: CreationId = CreationId(9);

    fn mark(id: u64) -> Mark {
        TransactionId(id).mark()
    }

    /// "audit" is at 3000 of a former log, "search" at 5 of one that nobody knows.
    fn directory() -> Directory {
        let mut directory = Directory::default();
        let version = SetVersion::FIRST;
        let replicas = ReplicaSet(Vec::new());
        directory.entries.partitions.insert(P, PartitionMeta { creation: LOG, version, replicas });
        let mut consumers = Consumers::default();
        consumers.advance("audit", mark(3000)).expect("there is room");
        consumers.advance("search", mark(5)).expect("there is room");
        directory.entries.consumers.insert(P, consumers);
        directory.entries.consumer_logs.insert(P, [("audit".to_owned(), FORMER)].into());
        directory
    }

    /// What all consumers have applied.
    fn slowest(directory: &Directory) -> Option<Mark> {
        directory.consumed(P).map(|(_, mark)| mark).min()
    }

    /// How the edits leave a consumer, and whether what follows another log still holds all back.
    fn after(
        consumer: &str,
        at: (u64, Option<CreationId>),
        back_from: Option<Mark>,
    ) -> Result<(Option<Mark>, Option<Mark>), OperatorRefusal> {
        let mut directory = directory();
        let at = (mark(at.0), at.1);
        for edit in set(&directory, (P, consumer.to_owned()), at, back_from)?.concat() {
            edit.apply(&mut directory.entries)?;
        }
        let applied = directory.consumers(P).and_then(|all| all.applied(consumer));
        Ok((applied, slowest(&directory)))
    }

    #[test]
    fn who_follows_another_log_has_applied_nothing_of_this_one() {
        assert_eq!(slowest(&directory()), Some(Mark::NONE));
        let applied = mark(3000);
        let elsewhere = Err(OperatorRefusal::ConsumerAt { applied, log: Some(FORMER) });
        assert_eq!(
            after("audit", (4000, None), None),
            elsewhere,
            "its log has not grown that long"
        );
        let foreign = Err(OperatorRefusal::OtherLog { client: FORMER, log: LOG });
        assert_eq!(after("audit", (4000, Some(FORMER)), None), foreign);
        let moved = Ok((Some(mark(7)), Some(mark(5))));
        assert_eq!(after("audit", (7, Some(LOG)), None), moved, "it says that it follows this one");
        assert_eq!(after("audit", (7, None), Some(applied)), moved, "an operator says so");
    }

    #[test]
    fn a_consumer_whose_log_is_not_known_follows_the_one_that_it_advances_in() {
        assert_eq!(after("search", (8, None), None), Ok((Some(mark(8)), Some(Mark::NONE))));
        assert_eq!(
            after("search", (2, Some(LOG)), None),
            Err(OperatorRefusal::ConsumerAt { applied: mark(5), log: None })
        );
    }
}
