//! Tests that rolled-back disks are detected, and that intact disks are never mistaken for them.

use std::time::Duration;

use waltz_protocol::id::NodeId;

use super::network::Network;
use super::{SETTLED, settled, three_nodes};
use crate::agent::AgentEvent;
use crate::metadata::DiskGeneration;

const NODE: NodeId = NodeId(2);

/// What is on the node's disk.
fn generations(network: &Network) -> Option<Vec<DiskGeneration>> {
    network.peers[&NODE].config.stamps.clone()
}

/// Starts the node, and says whether its disk is found to be set back or known; neither if nobody can tell.
fn start(network: &mut Network) -> Option<bool> {
    let before = network.peers[&NODE].events.len();
    network.boot(NODE);
    network.run(Duration::from_secs(5));
    network.peers[&NODE].events[before..].iter().find_map(|event| match event {
        AgentEvent::DiskSetBack => Some(true),
        AgentEvent::DiskKnown => Some(false),
        _ => None,
    })
}

#[test]
fn a_disk_that_was_set_back_to_before_its_last_start_is_noticed_at_every_start() {
    let mut network = three_nodes(51);
    network.crash(NODE);
    let snapshot = generations(&network);
    assert_eq!(start(&mut network), Some(false));
    network.crash(NODE);
    network.peers.get_mut(&NODE).expect("known").config.stamps = snapshot;
    for _ in 0..4 {
        assert_eq!(start(&mut network), Some(true));
        network.crash(NODE);
    }
    // Another disk has disk generations of its own.
    let config = &mut network.peers.get_mut(&NODE).expect("known").config;
    config.storage = Some(waltz_protocol::id::StorageId(7));
    config.stamps = Some(Vec::new());
    assert_eq!(start(&mut network), Some(false));
}

#[test]
fn a_disk_in_use_takes_a_new_generation_every_minute_and_an_idle_one_none() {
    let mut network = three_nodes(52);
    let minute = Duration::from_secs(61);
    let first = generations(&network);
    network.run(2 * minute);
    assert_eq!(generations(&network), first);
    network.keep(NODE);
    network.run(Duration::from_secs(1));
    let snapshot = generations(&network);
    assert_ne!(snapshot, first, "the last one is old");
    network.keep(NODE);
    network.run(minute);
    assert_ne!(generations(&network), snapshot);
    network.crash(NODE);
    network.peers.get_mut(&NODE).expect("known").config.stamps = snapshot;
    assert_eq!(start(&mut network), Some(true));
}

/// Whatever is lost on the way, the metadata included.
#[test]
fn a_valid_disk_is_never_taken_for_a_rolled_back_one() {
    for seed in 0..60 {
        let mut network = three_nodes(1_000 + seed);
        for _ in 0..30 {
            let pause = network.random.between(Duration::ZERO, Duration::from_millis(300));
            network.run(pause);
            match network.random.bits() % 8 {
                0 => network.wipe(),
                1 if network.is_up(NODE) => network.part(NODE, pause),
                _ if network.is_up(NODE) => network.crash(NODE),
                _ => network.boot(NODE),
            }
        }
        if !network.is_up(NODE) {
            network.boot(NODE);
        }
        network.run_until(SETTLED, settled);
        network.run(Duration::from_secs(5));
        let events = &network.peers[&NODE].events;
        assert!(!events.contains(&AgentEvent::DiskSetBack), "seed {seed}");
        assert!(network.agent(NODE).is_disk_known(), "seed {seed}");
    }
}
