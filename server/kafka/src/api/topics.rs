//! Describes brokers and topics: Metadata and DescribeConfigs.

use std::collections::BTreeSet;

use waltz_client::Address;
use waltz_client::errors::ClientError;
use waltz_client::operator::NodeId;
use waltz_core::cluster::kafka::{Selection, Topic, TopicPartition};
use waltz_core::id::SHARD_NUMBERS;

use super::OPERATIONS_OMITTED;
use crate::caller::{Topics, including};
use crate::epoch::Epochs;
use crate::error::ErrorCode;
use crate::group::choose;
use crate::wire::Writer;
use crate::wire::request::Resource;
use crate::{Broker, Caller};

const TOPIC_RESOURCE: i8 = 2;

pub(super) async fn metadata(
    broker: &Broker,
    caller: &Caller,
    names: Option<BTreeSet<String>>,
    w: &mut Writer,
) -> Result<(), ClientError> {
    let mut view =
        caller.view(names.as_ref().map_or(Selection::All, including), Selection::Nothing).await?;
    let topics = Topics::take_from(&mut view);
    let mut brokers = view.brokers;
    let own = broker.config.node;
    // A listener serves reads even while it can't register itself.
    brokers.retain(|(node, _)| *node != own);
    brokers.push((own, broker.config.advertised.clone()));
    brokers.sort_by_key(|(node, _)| *node);
    let cluster = caller.client.cluster_key().map(|key| format!("waltz-{key}"));
    let rack = None;
    let controller = brokers[0].0;
    w.throttle(3).array(&brokers, |w, one| w.broker(one).since(1, |w| w.nullable_string(rack)));
    w.since(2, |w| w.nullable_string(cluster.as_deref())).since(1, |w| w.i32(controller.0 as i32));
    let names =
        names.unwrap_or_else(|| topics.readable().map(|topic| topic.name.clone()).collect());
    w.array(names, |w, name| {
        let topic = topics.get(&name).and_then(|topic| match topic.partitions.is_empty() {
            true => Err(ErrorCode::LeaderNotAvailable),
            false => Ok(topic),
        });
        let is_internal = false;
        w.error(topic.err()).string(&name).since(1, |w| w.bool(is_internal));
        match topic {
            Err(_) => w.empty_array(),
            Ok(topic) => w.array(topic.partitions.iter().enumerate(), |w, (number, partition)| {
                let leader = leader(&brokers, partition).unwrap_or(own);
                let epoch = Epochs { log: topic.log, lineage: &partition.lineage }.current();
                w.error(None).i32(number as i32).i32(leader.0 as i32).since(7, |w| w.i32(epoch));
                // Replicas, in-sync replicas and offline replicas. Storage nodes need not be brokers.
                w.one_node(leader).one_node(leader).since(5, Writer::empty_array)
            }),
        }
        .since(8, |w| w.i32(OPERATIONS_OMITTED))
    });
    w.since(8, |w| w.i32(OPERATIONS_OMITTED));
    Ok(())
}

/// Any listener can read any partition. The one in the server's process saves a hop over the network.
fn leader(brokers: &[(NodeId, Address)], partition: &TopicPartition) -> Option<NodeId> {
    let mut local =
        partition.server.into_iter().flat_map(|node| [node, NodeId(node.0 % SHARD_NUMBERS)]);
    let local = local.find(|node| brokers.iter().any(|(broker, _)| broker == node));
    local.or_else(|| Some(choose(brokers, &partition.lineage.log().0.to_le_bytes())?.0))
}

pub(super) async fn configs(
    caller: &Caller,
    resources: Vec<(Resource, Option<Vec<String>>)>,
    w: &mut Writer,
) -> Result<(), ClientError> {
    let topics = caller.topics(including(resources.iter().map(|((_, name), _)| name))).await?;
    w.throttle(0).array(resources, |w, ((kind, name), keys)| {
        let settings =
            if kind == TOPIC_RESOURCE { topics.get(&name).map(settings) } else { Ok(Vec::new()) };
        w.error(settings.as_ref().err().copied()).nullable_string(None).i8(kind).string(&name);
        let mut settings = settings.unwrap_or_default();
        let keys = keys.unwrap_or_default();
        settings.retain(|(key, _)| keys.is_empty() || keys.iter().any(|wanted| wanted == key));
        w.array(settings, |w, (key, value)| {
            // Version 0 says "not a default" where later versions say "set for this topic".
            let is_read_only = true;
            let source = i8::from(w.version > 0);
            let is_sensitive = false;
            w.string(key).string(&value).bool(is_read_only).i8(source).bool(is_sensitive);
            w.since(1, Writer::empty_array)
        })
    });
    Ok(())
}

fn settings(Topic { settings, .. }: &Topic) -> Vec<(&'static str, String)> {
    let mut all = vec![("cleanup.policy", "delete".to_owned())];
    all.extend(settings.retain_bytes.map(|bytes| ("retention.bytes", bytes.to_string())));
    all.extend(settings.retain_age.map(|age| ("retention.ms", age.as_millis().to_string())));
    all
}
