//! Translates the steps of restoring an archive into a new cluster into metadata edits.
//!
//! Invariant: no edit of a restore is written after the cluster has started to accept appends. A compare-and-set covers
//! only one key, so [`CopyStep::End`] fences other restores in three steps:
//!
//! 1. It records where the partitions end. A node that has seen this refuses the edits of restores.
//! 2. It rewrites the keys that restores change. A write by a node that has not seen step 1 then fails its
//!    compare-and-set, and the node checks the edit again before it retries.
//! 3. It enables appends.

use waltz_protocol::cluster::{CopyStep, Log, LogSettings, OperatorRefusal, OperatorRequest};
use waltz_protocol::id::ArchiveId;

use super::{edits_of, logs, meta, staging};
use crate::metadata::{Directory, Edit, Name};

/// As [`edits_of`], for a request of a restore: its edits are made only while the cluster is being copied.
pub fn edits_of_restore(
    directory: &Directory,
    request: OperatorRequest,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    if let OperatorRequest::Copy { step } = request {
        return steps(directory, step);
    }
    if !directory.entries.is_copying() {
        return Err(OperatorRefusal::NoCopy);
    }
    let guard = |step: Vec<Edit>| step.into_iter().map(while_copying).collect();
    Ok(edits_of(directory, request)?.into_iter().map(guard).collect())
}

fn while_copying(edit: Edit) -> Edit {
    Edit::WhileCopying(Box::new(edit))
}

/// Appends are let in last, in all partitions by one write.
pub(super) fn steps(
    directory: &Directory,
    step: CopyStep,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    let cluster = directory.cluster().ok_or(OperatorRefusal::NoCluster)?;
    let empty_log = |name, partitions| Log {
        name,
        partitions,
        replicas: cluster.replicas,
        settings: LogSettings::default(),
    };
    let edit = match step {
        CopyStep::Begin { archive } => return begin(directory, archive),
        CopyStep::Stage { name, partitions } => {
            return staging::stage(directory, empty_log(name, partitions));
        }
        CopyStep::Publish { log, name, settings, ends } => {
            return staging::publish(directory, log, (name, settings), ends);
        }
        CopyStep::Partition { partition, original, start }
            if directory.is_staging(partition.log()) =>
        {
            meta(directory, partition)?;
            return Ok(vec![vec![Edit::Descend { partition, original, start }]]);
        }
        _ if directory.source().is_none() => return Err(OperatorRefusal::NoCopy),
        CopyStep::Log { id, name, partitions } => {
            let log = empty_log(name, partitions);
            logs::create(directory, log.clone())?;
            Edit::CopyLog { id, log }
        }
        CopyStep::Partition { partition, original, start } => {
            meta(directory, partition)?;
            Edit::Descend { partition, original, start }
        }
        CopyStep::Records { .. } => return Err(OperatorRefusal::NotOwner),
        CopyStep::End { ends } => {
            let copied = ends.into_iter().map(|(partition, end)| Edit::Copied { partition, end });
            let consumers = directory.entries.consumers.keys().copied().map(Name::Consumers);
            let consumers =
                consumers.chain(directory.entries.groups.keys().copied().map(Name::Group));
            let changed = [Name::Cluster, Name::Logs, Name::Terms].into_iter().chain(consumers);
            let fences = changed.map(Edit::Fence).collect();
            return Ok(vec![copied.collect(), fences, vec![Edit::Delete(Name::Source)]]);
        }
    };
    Ok(vec![vec![while_copying(edit)]])
}

/// A cluster is a copy only once: a restore that starts late must not stop its appends again.
fn begin(directory: &Directory, archive: ArchiveId) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    let reason = match (directory.source(), directory.entries.has_copy_end()) {
        (Some(source), false) if source == archive => return Ok(Vec::new()),
        (_, false) => return Ok(vec![vec![Edit::Source(archive)]]),
        (None, true) => "the cluster was restored before: restore into new, empty nodes",
        (Some(_), true) => {
            "another restore has copied everything and is opening the cluster; if it was interrupted, \
             finish it with `waltz restore --take-over --without-archive`"
        }
    };
    Err(OperatorRefusal::Refused { reason: reason.to_owned() })
}

#[cfg(test)]
mod tests {
    use waltz_protocol::cluster::Cluster;
    use waltz_protocol::id::{CreationId, LogId, Mark, PartitionId};
    use waltz_protocol::log::lineage::{Descent, Lineage};

    use super::*;
    use crate::metadata::edit_queue::{Edits, Folded};

    const ARCHIVE: ArchiveId = ArchiveId(7);
    const FIRST: PartitionId = PartitionId(0);

    /// A copy with the log `orders`.
    fn copy() -> Directory {
        let mut directory = Directory::default();
        let entries = &mut directory.entries;
        entries.cluster.insert((), Cluster { partitions: 1, replicas: 1 });
        entries.source.insert((), ARCHIVE);
        let original = Lineage::unforked(CreationId(1));
        entries.descents.insert(FIRST, Descent { original, start: Mark::NONE, end: None });
        let name = "orders".to_owned();
        let settings = LogSettings::default();
        let log = Log { name, partitions: 1, replicas: 1, settings };
        Edit::CopyLog { id: LogId(1), log }.apply(entries).unwrap();
        directory
    }

    fn delete() -> OperatorRequest {
        OperatorRequest::DeleteLog { name: "orders".to_owned(), id: LogId(1) }
    }

    fn end(directory: &Directory) -> Vec<Vec<Edit>> {
        steps(directory, CopyStep::End { ends: vec![(FIRST, Mark::NONE)] }).unwrap()
    }

    fn fold_logs(edits: &[Edit], directory: &Directory) -> Folded {
        let mut queue = Edits::default();
        for edit in edits {
            queue.add(edit.clone(), None).unwrap();
        }
        queue.fold(Name::Logs, &directory.entries)
    }

    #[test]
    fn an_edit_that_was_accepted_before_a_takeover_is_refused_from_its_first_step_on() {
        let mut directory = copy();
        let accepted = edits_of_restore(&directory, delete()).unwrap().concat();
        assert!(fold_logs(&accepted, &directory).write.is_some());
        for step in end(&directory) {
            step.iter().for_each(|edit| edit.apply(&mut directory.entries).unwrap());
            let Folded { write, refused, .. } = fold_logs(&accepted, &directory);
            assert_eq!((write, &refused[0].1), (None, &OperatorRefusal::NoCopy));
            assert_eq!(edits_of_restore(&directory, delete()), Err(OperatorRefusal::NoCopy));
            assert!(steps(&directory, CopyStep::Begin { archive: ARCHIVE }).is_err());
        }
        assert!(edits_of(&directory, delete()).is_ok(), "operators can still delete the log");
    }

    #[test]
    fn a_takeover_rewrites_the_logs_before_it_lets_appends_in() {
        let directory = copy();
        let steps = end(&directory);
        assert!(fold_logs(&steps[1], &directory).write.is_some());
        assert_eq!(steps[2], [Edit::Delete(Name::Source)]);
    }
}
