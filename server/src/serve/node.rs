//! Translates a node's settings into the `NodeConfig` of the core state machine.

use std::net::SocketAddr;
use std::sync::Arc;

use waltz_admin::node::cluster_key;
use waltz_admin::values::Coordinator;
use waltz_core::cluster::{ControllerConfig, Locality};
use waltz_core::id::NodeId;
use waltz_core::io::Address;
use waltz_core::journal::DEFAULT_SEGMENT_BYTES;
use waltz_core::limits::Limits;
use waltz_core::locks::LockWindow;
use waltz_core::node::{CoordinatorAt, NodeConfig, Roles};
use waltz_core::partition::retention::RetentionConfig;
use waltz_core::storage::{SpaceConfig, StorageConfig};

use super::{archiver, coordinator, rates, security, shards};
use crate::config::{
    Keep, LimitSettings, LocalityName, NodeSettings, Role, Settings, StorageSettings,
};

/// The error for settings that are valid individually but conflict with each other.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Conflict(String);

impl Conflict {
    pub(super) fn new(reason: impl std::fmt::Display) -> Self {
        Self(reason.to_string())
    }
}

/// How many reads of the archive a partition has in flight at most.
const ARCHIVE_READS: usize = 4;
/// The least slack of a journal, in bytes.
const LEAST_SLACK: u64 = 8 * DEFAULT_SEGMENT_BYTES as u64;

/// What bounds a node's frames and records.
pub fn limits(settings: &LimitSettings) -> Limits {
    Limits { record: settings.record.0, ..Limits::default() }
}

/// The configuration of a node that listens here.
///
/// # Errors
/// When settings don't go together.
pub fn node_config(settings: &Settings, listen: SocketAddr) -> Result<NodeConfig, Conflict> {
    let node = &settings.node;
    let retention = &settings.retention;
    if node.advertise.is_none() && listen.ip().is_unspecified() {
        return Err(Conflict::new(format_args!(
            "other machines can't connect to {listen}; name an address of this node with --advertise \
             (node.advertise)"
        )));
    }
    security::check(settings, listen)?;
    rates::check(&settings.limits)?;
    coordinator::check(settings)?;
    shards::check(settings)?;
    archiver::check(settings)?;
    let address = node.advertise.as_ref().map_or_else(|| listen.to_string(), |to| to.0.clone());
    let id = NodeId(node.id);
    let cluster = cluster_key(&settings.cluster.name);
    let coordinator = coordinator_at(settings)?;
    let mut config = NodeConfig::new(id, cluster, Address(address), coordinator)
        .with_limits(limits(&settings.limits));
    config.recent_bytes = usize::try_from(settings.limits.recent.0).unwrap_or(usize::MAX);
    config.storage = storage_config(&settings.storage)?;
    config.partition.retention = RetentionConfig {
        bytes: retention.bytes.map(|bytes| bytes.0),
        age: retention.age.map(|age| age.0),
        consumed: retention.consumed,
    };
    config.archives = settings.archive.keep.is_some();
    match settings.archive.keep {
        Some(Keep::Bytes(bytes)) => config.kept_bytes = Some(fit(&mut config.storage, bytes)),
        Some(Keep::Age(age)) => config.partition.retention.age = Some(age),
        Some(Keep::All) | None => {}
    }
    config.log_rates.clone_from(&settings.limits.log_rates.0);
    config.partition.locks = LockWindow {
        records: settings.limits.lock_transactions.get().into(),
        locks: settings.limits.lock_changes.get() as usize,
    };
    if settings.archive.url.is_some() {
        Arc::make_mut(&mut config.partition.mounts).archive_reads = ARCHIVE_READS;
    }
    config.locality = locality(node)?;
    config.heal_after = settings.heal.after.0;
    config.roles =
        Roles { server: has(settings, Role::Server), storage: has(settings, Role::Storage) };
    Ok(config)
}

/// Warns if retention trims transactions that this node can't read back from an archive.
pub(super) fn warn_of_unarchived_retention(settings: &Settings) {
    let retention = &settings.retention;
    if settings.archive.url.is_some() || !has(settings, Role::Server) {
        return;
    }
    if retention.bytes.is_some() || retention.age.is_some() || retention.consumed {
        tracing::warn!(
            "retention is on without --archive (archive.url): once a log is trimmed, a database can no longer be \
             rebuilt from it"
        );
    }
    if retention.consumed {
        tracing::warn!(
            "--trim-consumed (retention.consumed) trims as soon as a partition has any consumer, even a rebuild or a \
             worker; start each service with a SQL database, and register any other reader, first"
        );
    }
}

/// What the node uses its disk for.
fn storage_config(settings: &StorageSettings) -> Result<StorageConfig, Conflict> {
    let slack_bytes = settings.slack.0;
    if slack_bytes < LEAST_SLACK {
        return Err(Conflict::new(format_args!(
            "storage.slack is {slack_bytes} bytes; at least {LEAST_SLACK} are needed, eight segments"
        )));
    }
    let every_bytes = settings.checkpoint_every.0;
    if every_bytes < u64::from(DEFAULT_SEGMENT_BYTES) {
        return Err(Conflict::new(format_args!(
            "storage.checkpoint_every is {every_bytes} bytes; at least {DEFAULT_SEGMENT_BYTES} are \
             needed, a segment"
        )));
    }
    let bytes_per_second = u32::try_from(settings.moved_bytes_per_second.0).unwrap_or(u32::MAX);
    if bytes_per_second == 0 {
        return Err(Conflict::new(
            "storage.moved_bytes_per_second is 0, so old segments could not be removed; increase it",
        ));
    }
    let index_bytes = settings.index_memory.0;
    let history_bytes = settings.history_memory.0;
    let mut config = StorageConfig { index_bytes, history_bytes, ..Default::default() };
    config.checkpoints.every_bytes = every_bytes;
    let quota_bytes = settings.partition_quota.map_or(u64::MAX, |quota| quota.0);
    if quota_bytes == 0 {
        return Err(Conflict::new(
            "storage.partition_quota is 0, so no partition could take appends; increase it or leave it out",
        ));
    }
    let segment_bytes = DEFAULT_SEGMENT_BYTES;
    config.space = SpaceConfig { segment_bytes, slack_bytes, bytes_per_second, quota_bytes };
    Ok(config)
}

/// Has a journal take no more than so many bytes, and tells how many of them are for records. It takes up to twice
/// their bytes, its slack, three times the distance of checkpoints, and four segments that are ready.
fn fit(config: &mut StorageConfig, bytes: u64) -> u64 {
    let segment = u64::from(config.space.segment_bytes);
    let slack = &mut config.space.slack_bytes;
    let every = &mut config.checkpoints.every_bytes;
    *slack = (*slack).min(bytes / 4).max(LEAST_SLACK);
    *every = (*every).min(bytes / 32).max(segment);
    // A size that no journal can keep to still says how much is kept.
    (bytes.saturating_sub(*slack + 3 * *every + 4 * segment) / 2).max(bytes / 4)
}

/// Where the node stands.
fn locality(settings: &NodeSettings) -> Result<Locality, Conflict> {
    let name = |name: &Option<LocalityName>| name.as_ref().map(|name| name.0.clone());
    let region = name(&settings.region);
    let zone = name(&settings.zone);
    let capacity = settings.capacity.map(|bytes| bytes.0);
    let locality = Locality { region, zone, capacity };
    match locality.check() {
        Ok(()) => Ok(locality),
        Err(error) => Err(Conflict::new(format_args!("{error}; see [node] in the configuration"))),
    }
}

/// Whether a node has a role: by its list, or because there is none.
fn has(settings: &Settings, role: Role) -> bool {
    let roles = &settings.node.roles.0;
    match roles.is_empty() {
        true => role != Role::Coordinator || settings.cluster.coordinator.is_none(),
        false => roles.contains(&role),
    }
}

fn coordinator_at(settings: &Settings) -> Result<CoordinatorAt, Conflict> {
    let cluster = &settings.cluster;
    match (&cluster.coordinator, has(settings, Role::Coordinator)) {
        (Some(_), true) => Err(Conflict::new(
            "--roles (node.roles) makes this node the coordinator, and --coordinator \
             (cluster.coordinator) names another one; leave out one of them",
        )),
        (None, false) => Err(Conflict::new(
            "--roles (node.roles) lacks the role coordinator; name the cluster's coordinator with \
             --coordinator (cluster.coordinator)",
        )),
        (Some(Coordinator::Nodes(addresses)), false) => {
            Ok(CoordinatorAt::Remote(addresses.iter().cloned().map(Address).collect()))
        }
        (Some(Coordinator::Outside(_)), false) => {
            let is_told = cluster.partitions.is_some() || cluster.replicas.is_some();
            let bootstrap = is_told.then(|| new_cluster(settings)).transpose()?;
            Ok(CoordinatorAt::Outside { bootstrap })
        }
        (None, true) => Ok(CoordinatorAt::Here(new_cluster(settings)?)),
    }
}

/// The cluster to make, if there is none yet.
fn new_cluster(Settings { cluster, node, .. }: &Settings) -> Result<ControllerConfig, Conflict> {
    let partitions = cluster.partitions.unwrap_or(1);
    let config = match cluster.replicas {
        Some(replicas) => {
            let storages = cluster.storages.unwrap_or(replicas);
            ControllerConfig::new(partitions, replicas, storages)
        }
        None => ControllerConfig::growing(partitions, cluster.storages.unwrap_or(1)),
    };
    let config = config.map_err(Conflict::new)?;
    Ok(config.with_shards(node.shards.get()))
}
