//! Tests the health reports that clients and nodes attach to `Standing` messages.

use std::time::Duration;

use bytes::Bytes;
use waltz_core::cluster::Sickness;
use waltz_core::diagnostics::measure::HealthMeasurements;
use waltz_core::id::{NodeId, PartitionId};
use waltz_core::node::attachment::{decode, encode};
use waltz_core::wire::{ClientRequest, ServerReply, Version};

use crate::rig::{Mounted, Rig};

/// A health report in format 1.
const GOLDEN: &[u8] =
    &[1, 1, 2, 1, 3, 1, 2, 1, 4, 0, 1, 7, 0, 1, 5, 3, 6, 0, 1, 2, 9, 208, 168, 249, 253, 8];

fn health(rig: &mut Rig, index: usize) -> Option<HealthMeasurements> {
    let conn = rig.dial(index);
    rig.ask(index, conn, ClientRequest::Standing { call: 1 }, Bytes::new());
    let reply = rig.heard.iter().rfind(|(reply, _)| matches!(reply, ServerReply::Standing { .. }));
    decode(&reply.expect("the node answers").1)
}

#[test]
fn the_format_is_stable_and_damage_is_detected() {
    let health: HealthMeasurements = decode(GOLDEN).unwrap();
    assert_eq!((health.sickness, health.disk_wait.as_secs()), (Some(Sickness::Disk), 7));
    assert_eq!(health.nodes[0].probation, Some(Duration::from_secs(4)));
    assert_eq!(health.replica_lags, [(PartitionId(5), NodeId(3), Duration::from_secs(6))]);
    assert_eq!(health.client_reports, [(NodeId(2), 9)]);
    assert_eq!(encode(&health, Some(Version::NEWEST)), GOLDEN);
    for index in 0..GOLDEN.len() {
        let mut damaged = GOLDEN.to_vec();
        damaged[index] ^= 1;
        assert_eq!(decode::<HealthMeasurements>(&damaged), None);
    }
}

#[test]
fn a_client_of_an_older_protocol_version_gets_no_attachment() {
    let mut rig = Rig::new(1);
    rig.client_speaks(Version::STANDING);
    assert_eq!(health(&mut rig, 0), None);
}

#[test]
fn reports_of_a_client_count_once_expire_and_move_nothing() {
    let mut rig = Rig::new(3);
    let owner = Mounted::new(&mut rig).owner;
    let server = NodeId(owner as u32 + 1);
    let other = (owner + 1) % 3;
    let session = rig.partition().session;
    let conn = rig.dial(other);
    for node in [server, NodeId(99)].repeat(10) {
        let report = encode(&node, Some(Version::NEWEST));
        rig.ask(other, conn, ClientRequest::Standing { call: 0 }, report);
        rig.run(Duration::from_secs(1));
    }
    assert_eq!(health(&mut rig, other).unwrap().client_reports, [(server, 1)]);
    assert!(rig.nodes().all(|node| node.measure(rig.now).missing().is_empty()));
    assert_eq!(rig.partition().session, session);
    rig.run(Duration::from_secs(10));
    assert_eq!(health(&mut rig, other), Some(HealthMeasurements::default()));
}
