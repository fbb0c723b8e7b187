//! Tests the reports of clients about nodes that they can't reach.

use std::time::Duration;

use bytes::Bytes;
use waltz_core::id::NodeId;
use waltz_core::wire::{ClientRequest, HealthMeasurements, ServerReply};

use crate::rig::{Mounted, Rig};

fn health(rig: &mut Rig, index: usize) -> HealthMeasurements {
    let conn = rig.dial(index);
    rig.ask(index, conn, ClientRequest::Standing { call: 1 }, Bytes::new());
    match rig.heard.pop() {
        Some((ServerReply::Standing { standing, .. }, _)) => standing.health,
        other => panic!("{other:?}"),
    }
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
        rig.ask(other, conn, ClientRequest::ReportUnreachable(node), Bytes::new());
        rig.run(Duration::from_secs(1));
    }
    assert_eq!(health(&mut rig, other).client_reports, [(server, 1)]);
    assert!(rig.nodes().all(|node| node.measure(rig.now).missing().is_empty()));
    assert_eq!(rig.partition().session, session);
    rig.run(Duration::from_secs(10));
    assert_eq!(health(&mut rig, other), HealthMeasurements::default());
}
