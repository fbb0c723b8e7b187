//! Takes one node out of a healthy cluster, and checks that every partition soon accepts appends.

use std::time::Duration;

use madsim::time::{sleep, timeout};
use waltz_client::PartitionId;
use waltz_client::operator::NodeId;
use waltz_core::io::Address;
use waltz_runtime_sim::{Crash, Event};

use super::app::State;
use super::drive::submit_last;
use super::instance::Instance;
use super::{Stage, TIMEOUT, hosts};
use crate::cluster::address;
use crate::operations::Ending;
use crate::shards::of_process;

/// How long partitions may stand still.
const BOUND: Duration = Duration::from_secs(5);

/// How a node is lost.
#[derive(Debug, Clone, Copy)]
enum Manner {
    Killed,
    Halted,
    CutOff,
    /// It reaches the coordinator and nobody else, where that is none of the nodes.
    Alone,
}

/// Loses some node that the cluster can do without, has every partition take a record meanwhile, and gives
/// the node back. Says what did not go on in time.
pub(super) async fn survive<S: State>(stage: &Stage, instance: &Instance<S>) -> Vec<String> {
    let Stage { world, cluster, plan, .. } = stage;
    // What does not settle is told of where the storm ends.
    let operator = match timeout(3 * TIMEOUT, stage.recovery.wait()).await {
        Ok(Some(operator)) if plan.calm.is_none() && plan.quota_bytes().is_none() => operator,
        _ => return Vec::new(),
    };
    let mut random = world.random();
    let index = (random.bits() % u64::from(plan.shape.nodes)) as u32;
    let is_spare = of_process(plan, index).all(|shard| operator.can_do_without(shard));
    if !is_spare || !operator.can_serve_without(index) {
        return Vec::new();
    }
    let manners = [Manner::Killed, Manner::Halted, Manner::CutOff, Manner::Alone];
    let manners = &manners[..3 + usize::from(plan.outside)];
    let manner = manners[(random.bits() % manners.len() as u64) as usize];
    let lost = address(index);
    let others = cluster.addresses().into_iter().chain(hosts(plan)).filter(|host| *host != lost);
    let others: Vec<Address> = others.collect();
    world.trace().record(world.now(), Event::on(&lost, format_args!("the last loss: {manner:?}")));
    let lost_at = world.now();
    match manner {
        Manner::Killed => cluster.crash(index, Crash::Process),
        Manner::Halted => world.pause(&lost),
        Manner::CutOff | Manner::Alone => {
            world.network().partition(&[std::slice::from_ref(&lost), &others]);
            let outside = cluster.outside().filter(|_| matches!(manner, Manner::CutOff));
            outside.into_iter().for_each(|outside| outside.cut(index, true));
        }
    }
    let mut late = Vec::new();
    for partition in (0..plan.shape.partitions).map(PartitionId) {
        let left = BOUND.saturating_sub(world.now().since(lost_at));
        match timeout(left, submit_last(instance, partition)).await {
            Ok(Ending::Committed(_)) => {}
            other => late.push(format!("{partition} after {lost} was lost, {manner:?}: {other:?}")),
        }
    }
    if let (Manner::Alone, Some(outside)) = (manner, cluster.outside()) {
        // It may not get back what it can do nothing for. If it was just starting, it may have to find that out.
        sleep(BOUND.saturating_sub(world.now().since(lost_at))).await;
        for _ in 0..20 {
            sleep(BOUND / 20).await;
            let is_given =
                |partition: &PartitionId| outside.server(*partition) == Some(NodeId(index + 1));
            if let Some(partition) = (0..plan.shape.partitions).map(PartitionId).find(is_given) {
                late.push(format!("{partition} is given to {lost}, which reaches no other node"));
                break;
            }
        }
    }
    match manner {
        Manner::Killed => cluster.boot(index),
        Manner::Halted => world.resume(&lost),
        Manner::CutOff | Manner::Alone => {
            cluster.outside().into_iter().for_each(|outside| outside.cut(index, false));
            for other in &others {
                world.network().heal(&lost, other);
                world.network().heal(other, &lost);
            }
        }
    }
    late
}
