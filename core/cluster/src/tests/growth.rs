//! Tests that partitions created with too few replicas get more as nodes join. No replication runs: the tests report
//! the resulting replica sets themselves.

use std::time::Duration;

use waltz_protocol::cluster::{Log, LogSettings, OperatorRefusal, OperatorRequest};
use waltz_protocol::id::{NodeId, PartitionId};

use super::healing::{commit, directory, moves};
use super::network::Network;
use super::operations::operate;
use crate::controller::ControllerConfig;

/// Within this a controller has had recorded what it wants.
const SOON: Duration = Duration::from_secs(5);

/// A cluster of two partitions that one node has made; two more can be started.
fn alone(seed: u64) -> Network {
    let growing = ControllerConfig::growing(2, 1).expect("such a cluster can be");
    let mut network = Network::new(seed, 3, growing);
    [2, 3].into_iter().for_each(|node| network.crash(NodeId(node)));
    network.run(SOON);
    network
}

/// How many replicas each partition has.
fn sizes(network: &Network) -> Vec<usize> {
    directory(network).partitions().map(|(_, meta)| meta.replicas.0.len()).collect()
}

/// Carries out what the controller wants until it wants nothing any more.
fn follow(network: &mut Network) {
    network.run(SOON);
    while let [(partition, meta, wanted), others @ ..] = &moves(network)[..] {
        assert!(others.is_empty(), "one at a time");
        commit(network, *partition, meta, wanted.clone());
        network.run(SOON);
    }
}

fn create(name: &str, replicas: u32) -> OperatorRequest {
    let name = name.to_owned();
    let settings = LogSettings::default();
    OperatorRequest::CreateLog { log: Log { name, partitions: 1, replicas, settings } }
}

#[test]
fn partitions_that_began_with_one_replica_get_three_when_there_are_three_nodes() {
    let mut network = alone(61);
    assert_eq!(operate(&mut network, 1, create("orders", 3)), Ok(()));
    let refusal = OperatorRefusal::TooFewStorages { registered: 1, needed: 2 };
    assert_eq!(operate(&mut network, 1, create("other", 2)), Err(refusal));
    network.run(SOON);
    assert_eq!(sizes(&network), [1, 1, 1]);
    network.boot(NodeId(2));
    follow(&mut network);
    assert_eq!(sizes(&network), [1, 1, 1], "neither of two nodes could be lost");
    network.boot(NodeId(3));
    follow(&mut network);
    assert_eq!(sizes(&network), [3, 3, 3]);
    assert!(directory(&network).entries.growths.is_empty(), "it has come to an end");
}

#[test]
fn a_number_of_replicas_that_an_operator_has_chosen_stays() {
    let mut network = alone(62);
    network.boot(NodeId(2));
    network.run(SOON);
    let nodes = [1, 2].map(NodeId).to_vec();
    let two = OperatorRequest::SetReplicas { partition: PartitionId(0), nodes };
    assert_eq!(operate(&mut network, 1, two), Ok(()));
    follow(&mut network);
    network.boot(NodeId(3));
    follow(&mut network);
    assert_eq!(sizes(&network), [2, 3]);
}
