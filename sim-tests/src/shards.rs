//! Simulates processes with two shards, which start and crash together, and checks that a process has at most one
//! replica of a partition.
//!
//! Node indexes start at 0. The second shard's index is the first one's plus `SHARD_NUMBERS`, as with node ids.

use std::time::Duration;

use madsim::time::sleep;
use waltz_core::cluster::Processes;
use waltz_core::id::{NodeId, PartitionId, SHARD_NUMBERS};
use waltz_core::io::Address;

use crate::cluster::{Cluster, host_of};
use crate::plan::Plan;

/// How long a replica may be on its way from one shard to another, in virtual seconds.
const SHIFT_SECONDS: u32 = 60;

/// The shards of a node's process.
pub(crate) fn of_process(plan: &Plan, index: u32) -> impl Iterator<Item = u32> + use<> {
    let first = index % SHARD_NUMBERS;
    // The disaster scenario mixes processes with one shard and with two.
    let shards = if plan.shards && (plan.disasters.is_none() || first < 2) { 2 } else { 1 };
    (0..shards).map(move |shard| first + shard * SHARD_NUMBERS)
}

/// The partitions with two replicas in one process, if they stay so.
pub(crate) async fn shared(cluster: &Cluster, plan: &Plan) -> Vec<String> {
    let addresses: Vec<(NodeId, Address)> =
        cluster.shards().map(|index| NodeId(index + 1)).map(|node| (node, host_of(node))).collect();
    let processes = Processes::at(addresses.iter().map(|(node, address)| (*node, address)));
    let mut found = Vec::new();
    for _ in 0..SHIFT_SECONDS {
        let sets = (0..plan.shape.partitions).map(PartitionId);
        let sets = sets.filter_map(|one| Some((one, cluster.recorded(one)?.replicas)));
        let shared = sets.filter(|(_, set)| !processes.are_apart(set.nodes()));
        found = shared.map(|(one, set)| format!("{one} is twice in a process: {set:?}")).collect();
        if found.is_empty() {
            break;
        }
        sleep(Duration::from_secs(1)).await;
    }
    found
}
