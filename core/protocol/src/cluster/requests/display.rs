//! Formats admin requests as imperative phrases, such as "delete log orders", for command output and the audit log.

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
    /// Describes the request as an imperative phrase, with log names from `names`. The request need not be valid, so
    /// every name in it is quoted unless it is a single word.
    pub fn told(&self, names: &LogNames) -> String {
        match self {
            Self::SetReplicas { partition, nodes } => {
                format!(
                    "place the replicas of partition {} on nodes {}",
                    names.partition(*partition),
                    lists::nodes(nodes)
                )
            }
            Self::Recover { partition, survivors, version } => format!(
                "recover partition {} by force from nodes {}, replacing replica set {version}",
                names.partition(*partition),
                lists::nodes(survivors)
            ),
            Self::TrimWith { partition, start, options } if options.dry_run => {
                format!("check a trim of partition {} up to {start}", names.partition(*partition))
            }
            Self::TrimWith { partition, start, options } if options.force => {
                format!("trim partition {} up to {start} by force", names.partition(*partition))
            }
            Self::Trim { partition, start } | Self::TrimWith { partition, start, .. } => {
                format!("trim partition {} up to {start}", names.partition(*partition))
            }
            Self::AdvanceConsumer { partition, consumer, mark } => {
                format!(
                    "advance consumer {consumer:?} of partition {} to {mark}",
                    names.partition(*partition)
                )
            }
            Self::SetConsumer { partition, consumer, mark, .. } => {
                format!(
                    "set consumer {consumer:?} of partition {} to {mark}",
                    names.partition(*partition)
                )
            }
            Self::RemoveConsumer { partition, consumer } => {
                format!(
                    "remove consumer {consumer:?} from partition {}",
                    names.partition(*partition)
                )
            }
            Self::AddPartitions { partitions } => {
                format!("increase the partition count to {partitions}")
            }
            Self::DrainServer { node, drained: true } => {
                format!("drain node {} as a server", node.0)
            }
            Self::DrainServer { node, drained: false } => {
                format!("stop draining node {} as a server", node.0)
            }
            Self::DrainStorage { node, drained: true } => {
                format!("drain node {} as a storage node", node.0)
            }
            Self::DrainStorage { node, drained: false } => {
                format!("stop draining node {} as a storage node", node.0)
            }
            Self::Prefer { node, partitions, preferred } => {
                let partitions = names.ranges(&partitions.iter().copied().collect());
                let verb = if *preferred { "prefer" } else { "stop preferring" };
                format!("{verb} node {} for partitions {partitions}", node.0)
            }
            Self::PreferRegion { partition, region } => {
                let region = region.as_deref().map(|region| Quoted(region).to_string());
                let region = region.as_deref().unwrap_or("any region");
                format!("serve partition {} in {region}", names.partition(*partition))
            }
            Self::CreateCluster { partitions, replicas } => {
                let partitions = counted(*partitions as usize, "partition");
                format!("create a cluster with {partitions} and a replication factor of {replicas}")
            }
            Self::SetLoads { loads } if loads.is_empty() => {
                "balance servers by partition count alone".to_owned()
            }
            Self::SetLoads { loads } => {
                format!("balance servers by the load of {}", counted(loads.len(), "partition"))
            }
            Self::DeleteCluster => "delete the cluster".to_owned(),
            Self::CreateLog { log } => {
                let Log { name, partitions, replicas, .. } = log;
                let name = Quoted(name);
                let partitions = counted(*partitions as usize, "partition");
                format!(
                    "create log {name} with {partitions} and a replication factor of {replicas}"
                )
            }
            Self::AlterLog { name, change } => {
                let rename = change.name.as_ref().map(|name| format!("rename to {}", Quoted(name)));
                let grow = change
                    .partitions
                    .map(|count| format!("increase the partition count to {count}"));
                let settings = change.settings.as_ref().map(|_| "change settings".to_owned());
                let changes: Vec<_> = [rename, grow, settings].into_iter().flatten().collect();
                format!("alter log {} ({})", Quoted(name), changes.join(", "))
            }
            Self::DeleteLog { name, .. } => format!("delete log {}", Quoted(name)),
            Self::Recall { partitions, .. } => {
                format!(
                    "restore the metadata of the logs and of {} from disk",
                    counted(partitions.len(), "partition")
                )
            }
            Self::ChangeTerms { change } => match change {
                HoldsChange::ReleaseName { name, .. } => {
                    format!("release the log name {}", Quoted(name))
                }
                HoldsChange::BeginDeletion { log, .. } => {
                    format!("stop the appends of log {} for its deletion", names.log(*log))
                }
                HoldsChange::CancelDeletion { log, .. } => {
                    format!("cancel the deletion of log {}", names.log(*log))
                }
                HoldsChange::Archive { log, consumer, hold } => format!(
                    "retain log {} until it is in archive {} ({})",
                    names.log(*log),
                    hold.archive,
                    Quoted(consumer)
                ),
                HoldsChange::ArchiveNewLogs { consumer, archive } => {
                    let consumer = Quoted(consumer);
                    format!("retain new logs until they are in archive {archive} ({consumer})")
                }
                HoldsChange::RemoveArchive { log, consumer, .. } => {
                    let log = names.log(*log);
                    let consumer = Quoted(consumer);
                    format!("stop retaining log {log} for archive {consumer}")
                }
                HoldsChange::SuspendTrimming { logs } => {
                    format!(
                        "suspend trimming of {} until the settings are confirmed",
                        counted(logs.len(), "log")
                    )
                }
                HoldsChange::Merge { .. } => "restore the retention holds from disk".to_owned(),
                HoldsChange::Confirm { log } => {
                    format!("confirm the retention settings of log {}", names.log(*log))
                }
                HoldsChange::Exempt { log, is_exempt } => {
                    let how = if *is_exempt { "disable" } else { "enable" };
                    format!("{how} archiving of log {} by the nodes", names.log(*log))
                }
                HoldsChange::Forget { log } => {
                    format!("remove the retention holds of log {}", names.log(*log))
                }
            },
            Self::Copy { step } => match step {
                CopyStep::Begin { archive } => {
                    format!("start copying archive {archive} into the cluster")
                }
                CopyStep::Log { name, partitions, .. } => {
                    let partitions = counted(*partitions as usize, "partition");
                    format!("create log {} as a copy with {partitions}", Quoted(name))
                }
                CopyStep::Partition { partition, original, .. } => {
                    let partition = names.partition(*partition);
                    format!("mark partition {partition} as a copy of log {}", original.log())
                }
                CopyStep::Records { partition, after, .. } => {
                    format!(
                        "copy the records after {after} into partition {}",
                        names.partition(*partition)
                    )
                }
                CopyStep::End { .. } => "finish copying the archive and accept appends".to_owned(),
                CopyStep::Stage { name, .. } => {
                    format!("create staging log {} for a restore", Quoted(name))
                }
                CopyStep::Publish { name, .. } => format!("publish restored log {}", Quoted(name)),
            },
            Self::ChangeGroup { change } => format!(
                "change the offsets of group {} in log {}",
                Quoted(&change.group),
                Quoted(&change.topic)
            ),
            Self::Seal { sealed: true } => "seal the cluster against appends".to_owned(),
            Self::Seal { sealed: false } => "unseal the cluster".to_owned(),
            Self::Upgrade { to, finish: true, .. } => {
                format!("finish the upgrade to protocol version {to}")
            }
            Self::Upgrade { node, to, finish: false } => {
                format!("check the upgrade of node {} to protocol version {to}", node.0)
            }
            Self::RecoverCluster { survivors } => {
                format!(
                    "recover the cluster metadata by force from nodes {}",
                    lists::nodes(survivors)
                )
            }
            Self::ForgetNode { node } => format!("forget node {}", node.0),
            Self::RestoreCluster { replicas, partitions } => format!(
                "restore the cluster with {} and a replication factor of {replicas} for new \
                 partitions",
                counted(partitions.len(), "partition")
            ),
        }
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
