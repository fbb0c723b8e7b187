//! Requests of operators in words.

use std::fmt;

use super::OperatorRequest;
use crate::cluster::{CopyStep, HoldsChange, Log};
use crate::text::escape::Quoted;
use crate::text::lists;
use crate::text::lists::LogNames;

impl fmt::Display for OperatorRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.told(&LogNames::default()))
    }
}

impl OperatorRequest {
    /// The request in words, by the names that logs have. The request need not be valid, so every name in it
    /// is quoted unless it is a single word.
    pub fn told(&self, names: &LogNames) -> String {
        match self {
            Self::SetReplicas { partition, nodes } => {
                format!(
                    "partition {}: replicas on nodes {}",
                    names.partition(*partition),
                    lists::nodes(nodes)
                )
            }
            Self::Recover { partition, survivors, version } => format!(
                "partition {}: recovery with what is left on nodes {}, over set {version}",
                names.partition(*partition),
                lists::nodes(survivors)
            ),
            Self::Trim { partition, start } => {
                format!(
                    "partition {}: everything up to {start} trimmed",
                    names.partition(*partition)
                )
            }
            Self::AdvanceConsumer { partition, consumer, mark } => {
                format!(
                    "partition {}: consumer {consumer:?} at {mark}",
                    names.partition(*partition)
                )
            }
            Self::SetConsumer { partition, consumer, mark, .. } => {
                format!(
                    "partition {}: consumer {consumer:?} set to {mark}",
                    names.partition(*partition)
                )
            }
            Self::RemoveConsumer { partition, consumer } => {
                format!("partition {}: consumer {consumer:?} removed", names.partition(*partition))
            }
            Self::AddPartitions { partitions } => {
                format!("cluster: {partitions} partitions in all")
            }
            Self::DrainServer { node, drained: true } => {
                format!("node {}: drained as a server", node.0)
            }
            Self::DrainServer { node, drained: false } => {
                format!("node {}: a server as usual", node.0)
            }
            Self::DrainStorage { node, drained: true } => {
                format!("node {}: drained as a storage", node.0)
            }
            Self::DrainStorage { node, drained: false } => {
                format!("node {}: a storage as usual", node.0)
            }
            Self::Prefer { node, partitions, preferred } => {
                let partitions = names.ranges(&partitions.iter().copied().collect());
                let verb = if *preferred { "preferred" } else { "preferred no longer" };
                format!("node {}: {verb} for partitions {partitions}", node.0)
            }
            Self::PreferRegion { partition, region } => {
                let region = region.as_deref().map(|region| Quoted(region).to_string());
                let region = region.as_deref().unwrap_or("any region");
                format!("partition {}: served in {region}", names.partition(*partition))
            }
            Self::CreateCluster { partitions, replicas } => {
                format!("cluster: made, of {partitions} partitions with {replicas} replicas each")
            }
            Self::SetLoads { loads } if loads.is_empty() => {
                "cluster: servers balanced by the number of partitions alone".to_owned()
            }
            Self::SetLoads { loads } => {
                format!("cluster: servers balanced by the load of {} partitions", loads.len())
            }
            Self::DeleteCluster => "cluster: deleted".to_owned(),
            Self::CreateLog { log } => {
                let Log { name, partitions, replicas, .. } = log;
                let name = Quoted(name);
                format!(
                    "log {name}: made, of {partitions} partitions with {replicas} replicas each"
                )
            }
            Self::AlterLog { name, change } => {
                let rename = change.name.as_ref().map(|name| format!("called {}", Quoted(name)));
                let grow = change.partitions.map(|count| format!("{count} partitions in all"));
                let settings = change.settings.as_ref().map(|_| "other settings".to_owned());
                let changes: Vec<_> = [rename, grow, settings].into_iter().flatten().collect();
                format!("log {}: {}", Quoted(name), changes.join(", "))
            }
            Self::DeleteLog { name, .. } => format!("log {}: deleted", Quoted(name)),
            Self::Recall { partitions, .. } => {
                format!("cluster: {} partitions and the logs as disks know them", partitions.len())
            }
            Self::ChangeTerms { change } => match change {
                HoldsChange::GiveUpName { name, .. } => {
                    format!("log {}: gives up its name", Quoted(name))
                }
                HoldsChange::Archive { log, consumer, terms } => format!(
                    "log {}: trimmed only once it is in archive {} ({})",
                    names.log(*log),
                    terms.archive,
                    Quoted(consumer)
                ),
                HoldsChange::ArchiveNewLogs { consumer, archive } => {
                    let consumer = Quoted(consumer);
                    format!(
                        "new logs: trimmed only once they are in archive {archive} ({consumer})"
                    )
                }
                HoldsChange::NoArchive { log, consumer, .. } => {
                    let (log, consumer) = (names.log(*log), Quoted(consumer));
                    format!("log {log}: trimmed whether or not it is in archive {consumer}")
                }
                HoldsChange::Hold { logs } => {
                    format!("{} logs: kept whole until they are confirmed", logs.len())
                }
                HoldsChange::Recall { .. } => "logs: kept on the terms that disks know".to_owned(),
                HoldsChange::Confirm { log } => {
                    format!("log {}: trimmed by its settings", names.log(*log))
                }
                HoldsChange::Exempt { log, is_exempt } => {
                    let how = if *is_exempt { "left out of" } else { "written to" };
                    format!("log {}: {how} the nodes' archive", names.log(*log))
                }
                HoldsChange::Forget { log } => {
                    format!("log {}: its terms forgotten", names.log(*log))
                }
            },
            Self::Copy { step } => match step {
                CopyStep::Begin { archive } => format!("cluster: a copy of archive {archive}"),
                CopyStep::Log { name, partitions, .. } => {
                    format!("log {}: made as a copy, of {partitions} partitions", Quoted(name))
                }
                CopyStep::Partition { partition, original, .. } => {
                    let partition = names.partition(*partition);
                    format!("partition {partition}: a copy of log {}", original.log())
                }
                CopyStep::Records { partition, after, .. } => {
                    format!(
                        "partition {}: copied records after {after}",
                        names.partition(*partition)
                    )
                }
                CopyStep::End { .. } => "cluster: its copy ends, and it takes appends".to_owned(),
                CopyStep::Stage { name, .. } => {
                    format!("log {}: created for a restore", Quoted(name))
                }
                CopyStep::Publish { name, .. } => format!("log {}: restored", Quoted(name)),
            },
            Self::Seal { sealed: true } => "cluster: refuses appends".to_owned(),
            Self::Seal { sealed: false } => "cluster: takes appends again".to_owned(),
            Self::Upgrade { node, to, restart } => {
                let action = if *restart { "restarts with" } else { "is checked for" };
                format!("node {}: {action} protocol version {to}", node.0)
            }
            Self::RecoverCluster { survivors } => {
                format!("cluster: its record goes on as node {} has it", lists::nodes(survivors))
            }
            Self::ForgetNode { node } => format!("node {}: forgotten", node.0),
            Self::RestoreCluster { replicas, partitions } => format!(
                "cluster: restored, of {} partitions, {replicas} replicas for each new one",
                partitions.len()
            ),
        }
    }
}
