//! Derives the settings of each shard from the settings of the process. Every shard is a separate node in the cluster.
//!
//! The first shard has the configured node id and data directory, so the number of shards can change at any restart. A
//! surplus shard keeps running until its replicas have moved to other shards.

use std::net::SocketAddr;

use anyhow::Context;
use waltz_admin::node::data_directory::{SHARDS_DIRECTORY, left_over};
use waltz_admin::values::Coordinator;
use waltz_core::id::{NodeId, SHARD_NUMBERS};
use waltz_core::io::Address;
use waltz_core::limits::MAX_SHARDS;

use super::Conflict;
use crate::config::{
    Address as Advertised, Bytes, Keep, Loaded, MemoryLimit, Role, Roles, Settings,
};

/// One shard.
#[derive(Debug, Clone)]
pub(super) struct Shard {
    /// Counted from 0.
    pub(super) number: u32,
    pub(super) settings: Settings,
    /// There are to be fewer shards: this one gives away what it keeps.
    pub(super) is_leaving: bool,
}

/// Makes sure that there can be so many shards.
///
/// # Errors
/// When there can't.
pub(super) fn check(settings: &Settings) -> Result<(), Conflict> {
    let shards = settings.node.shards.get();
    let node = settings.node.id;
    if shards > MAX_SHARDS {
        return Err(Conflict::new(format_args!(
            "--shards (node.shards) is {shards}; a node can have {MAX_SHARDS} at most"
        )));
    }
    if shards > 1 && node >= SHARD_NUMBERS {
        return Err(Conflict::new(format_args!(
            "node {node} can't have --shards {shards} (node.shards): the node ids of shards are \
             {SHARD_NUMBERS} apart, so a node with several shards needs an id below \
             {SHARD_NUMBERS}"
        )));
    }
    let Roles(roles) = &settings.node.roles;
    if shards > 1 && !roles.is_empty() && further_roles(roles).is_empty() {
        return Err(Conflict::new(
            "--roles (node.roles) makes this node a coordinator and nothing else, which takes one \
             shard; leave --shards (node.shards) out",
        ));
    }
    Ok(())
}

/// All shards of the process that listens here: as many as there are to be, and those that still have data.
///
/// # Errors
/// When there can't be so many, or the data directory can't be read.
pub(super) fn of(settings: &Settings, listen: SocketAddr) -> anyhow::Result<Vec<Shard>> {
    check(settings)?;
    let wanted = settings.node.shards.get();
    let directory = settings.node.data.join(SHARDS_DIRECTORY);
    let leaving = match settings.node.id < SHARD_NUMBERS {
        true => left_over(&directory, wanted)
            .with_context(|| format!("could not read {}", directory.display()))?,
        false => Vec::new(),
    };
    Ok(with_leaving(settings, listen, leaving))
}

/// The configured shards, followed by the shards with the numbers in `leaving`.
pub(super) fn with_leaving(
    settings: &Settings,
    listen: SocketAddr,
    leaving: Vec<u32>,
) -> Vec<Shard> {
    let wanted = settings.node.shards.get();
    let advertised = settings.node.advertise.as_ref().map(|address| address.0.clone());
    let address = Address(advertised.unwrap_or_else(|| listen.to_string()));
    let shared = shared(settings, wanted + leaving.len() as u32);
    let further = |number: u32, is_leaving| {
        let mut settings = further(&shared, &address, number);
        if is_leaving {
            settings.node.roles = Roles(vec![Role::Storage]);
        }
        Shard { number, settings, is_leaving }
    };
    let first = Shard { number: 0, settings: shared.clone(), is_leaving: false };
    let stay = (1..wanted).map(|number| further(number, false));
    let leave = leaving.into_iter().map(|number| further(number, true));
    [first].into_iter().chain(stay).chain(leave).collect()
}

/// Lowers the default sizes of caches and buffers so that all shards together fit the memory limit of this process.
/// Shards that are leaving count, too.
pub fn fit_memory(loaded: &mut Loaded) {
    let Some(limit) = MemoryLimit::of_this_process() else { return };
    let node = &loaded.settings.node;
    let wanted = node.shards.get();
    // A node reports a data directory that it can't read when it opens the shards.
    let leaving =
        left_over(&node.data.join(SHARDS_DIRECTORY), wanted).map_or(0, |shards| shards.len());
    loaded.fit_memory(limit, u64::from(wanted) + leaving as u64);
}

/// The settings, with what is for the whole process divided among its shards.
fn shared(settings: &Settings, shards: u32) -> Settings {
    let mut settings = settings.clone();
    let limits = &mut settings.limits;
    let shares = [&mut limits.incoming, &mut limits.recent].into_iter();
    let shares = shares.chain(&mut settings.node.capacity).map(|Bytes(bytes)| bytes);
    let kept = match &mut settings.archive.keep {
        Some(Keep::Bytes(bytes)) => Some(bytes),
        _ => None,
    };
    for bytes in shares.chain(kept) {
        *bytes = (*bytes / u64::from(shards)).max(1);
    }
    settings
}

/// The settings of a further shard.
fn further(settings: &Settings, first: &Address, number: u32) -> Settings {
    let mut settings = settings.clone();
    let node = &mut settings.node;
    let cluster = &mut settings.cluster;
    node.id = NodeId(node.id).of_shard(number).0;
    node.shards = std::num::NonZeroU32::MIN;
    node.advertise = Some(Advertised(first.of_shard(number).0));
    node.data = node.data.join(SHARDS_DIRECTORY).join(number.to_string());
    node.roles = Roles(further_roles(&node.roles.0));
    // Only the first shard creates a cluster and stores its metadata.
    cluster.partitions = None;
    cluster.replicas = None;
    cluster.storages = None;
    cluster.coordinator = match cluster.coordinator.take() {
        Some(Coordinator::Outside(address)) => Some(Coordinator::Outside(address)),
        Some(Coordinator::Nodes(others)) => {
            Some(Coordinator::Nodes([first.0.clone()].into_iter().chain(others).collect()))
        }
        None => Some(Coordinator::Nodes(vec![first.0.clone()])),
    };
    settings
}

fn further_roles(roles: &[Role]) -> Vec<Role> {
    roles.iter().copied().filter(|role| *role != Role::Coordinator).collect()
}
