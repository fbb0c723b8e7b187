//! Admin requests that restore one log into a running cluster, by way of a staging log.
//!
//! Only its name makes a log a staging log. So one metadata write both gives it its final name and admits appends.

use waltz_protocol::cluster::{Log, LogChange, LogSettings, OperatorRefusal};
use waltz_protocol::id::{LogId, Mark, PartitionId};

use super::logs;
use crate::metadata::{Directory, Edit};

pub(super) fn stage(directory: &Directory, log: Log) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    if directory.source().is_some() {
        let reason =
            "the cluster is a copy of an archive: let that restore end, or take over first";
        return Err(OperatorRefusal::Refused { reason: reason.to_owned() });
    }
    logs::create(directory, log.clone())?;
    Ok(vec![vec![Edit::StageLog(log)]])
}

/// The ends are recorded first, so that readers of the original are told where the log forked from the start.
pub(super) fn publish(
    directory: &Directory,
    id: LogId,
    (name, settings): (String, LogSettings),
    ends: Vec<Mark>,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    let log = directory.logs().get(id).ok_or(OperatorRefusal::NoCopy)?;
    if log.name == name {
        // The request is sent again if its answer got lost.
        return Ok(Vec::new());
    }
    let partitions = (0..log.partitions).map(|number| PartitionId::of(id, number));
    let is_filled = partitions.clone().all(|partition| directory.descent(partition).is_some());
    if !log.is_staging() || !is_filled || ends.len() != log.partitions as usize {
        return Err(OperatorRefusal::NoCopy);
    }
    let change = LogChange { name: Some(name), partitions: None, settings: Some(settings) };
    directory.logs().clone().alter(&log.name, &change)?;
    let copied = partitions.zip(ends).map(|(partition, end)| Edit::Copied { partition, end });
    Ok(vec![copied.collect(), vec![Edit::AlterLog { name: log.name.clone(), change }]])
}
