//! Translates admin requests that create, alter or delete a named log into metadata edits.

use waltz_protocol::cluster::{HoldsChange, Log, LogChange, OperatorRefusal, check_size, unknown};
use waltz_protocol::id::LogId;

use crate::metadata::{Directory, Edit};
use crate::placement::growth;

pub(super) fn create(directory: &Directory, log: Log) -> Result<Edit, OperatorRefusal> {
    let cluster = directory.cluster().ok_or(OperatorRefusal::NoCluster)?;
    let others = cluster.partitions + directory.logs().partitions();
    check_size(log.partitions, log.replicas, others)?;
    let storages = directory.placement();
    let processes = directory.processes();
    let known = growth::nodes_for(directory, &processes, log.replicas);
    let takers = storages.iter().filter(|storage| storage.takes);
    let takers = processes.count(takers.map(|storage| storage.node));
    let needed = log.replicas as usize;
    // Like the cluster's other partitions, its own may wait for a minority of their nodes, or for nodes to join.
    let may_wait = 2 * takers > needed || takers > 0 && known < needed;
    if takers < needed && !(log.replicas == cluster.replicas && may_wait) {
        let registered = u32::try_from(takers).unwrap_or(u32::MAX);
        return Err(OperatorRefusal::TooFewStorages { registered, needed: log.replicas });
    }
    Ok(Edit::CreateLog(log))
}

/// The steps of a change. That a name was given up is recorded before another log can have it.
pub(super) fn alter(
    directory: &Directory,
    name: String,
    change: LogChange,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    let cluster = directory.cluster().ok_or(OperatorRefusal::NoCluster)?;
    let (id, log) = directory.logs().find(&name).ok_or_else(|| unknown(&name))?;
    if log.is_staging() {
        let reason =
            "the log is only partly restored: run `waltz restore --log` again, or delete the log";
        return Err(OperatorRefusal::Refused { reason: reason.to_owned() });
    }
    let others = cluster.partitions + directory.logs().partitions() - log.partitions;
    check_size(change.partitions.unwrap_or(log.partitions), log.replicas, others)?;
    directory.logs().clone().alter(&name, &change)?;
    let gives_up = change.name.as_ref().is_some_and(|new| *new != name);
    let given_up = gives_up.then(|| vec![give_up(&name, id)]);
    Ok(given_up.into_iter().chain([vec![Edit::AlterLog { name, change }]]).collect())
}

/// The steps of a deletion, the first of which records that the name was given up. The log's retention holds go last.
pub(super) fn delete(
    directory: &Directory,
    name: String,
    id: LogId,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    directory.cluster().ok_or(OperatorRefusal::NoCluster)?;
    match directory.logs().find(&name) {
        Some((found, _)) if found == id => {
            let given_up = vec![give_up(&name, id)];
            let has_holds = directory.terms().of(id).is_some();
            let forgotten = has_holds.then_some(Edit::Terms(HoldsChange::Forget { log: id }));
            let deleted = vec![Edit::DeleteLog { name, id }];
            Ok(vec![given_up, deleted, forgotten.into_iter().collect()])
        }
        _ => Err(unknown(&name)),
    }
}

fn give_up(name: &str, log: LogId) -> Edit {
    Edit::Terms(HoldsChange::ReleaseName { name: name.to_owned(), log })
}
