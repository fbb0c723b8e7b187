//! Tests when a node calls itself sick, given the reports of its peers.

use std::time::Duration;

use waltz_protocol::id::NodeId;
use waltz_protocol::planted::Planted;

use crate::health::{HealthMonitor, HealthSample, SAMPLE_INTERVAL};
use crate::metadata::mirror::Mirror;
use crate::metadata::{HealthReport, NodeRecord, Sickness};

const HERE: NodeId = NodeId(1);
const PEERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// Passes on one sample, while both peers report this percentage of pauses, or nothing.
fn sample(monitor: &mut HealthMonitor, elapsed: Duration, paused: Duration, of_peers: Option<u8>) {
    let mut mirror = Mirror::default();
    let entries = &mut mirror.directory.entries;
    let record = NodeRecord { address: None, storage: None, server: true, preferred: [].into() };
    entries.nodes.extend(PEERS.into_iter().chain([HERE]).map(|node| (node, record.clone())));
    entries.health.insert(HERE, monitor.report().clone());
    if let Some(paused_percent) = of_peers {
        let report = HealthReport { paused_percent, ..HealthReport::default() };
        entries.health.extend(PEERS.map(|node| (node, report.clone())));
    }
    let sample = HealthSample { elapsed, paused, disk_wait: Duration::ZERO, peers: [].into() };
    monitor.observe(&mirror, HERE, &sample);
    monitor.judge(&mirror.directory, HERE, elapsed, Planted::NONE);
}

/// The verdict after ten seconds with this percentage of pauses.
fn verdict(monitor: &mut HealthMonitor, own: u32, of_peers: Option<u8>) -> Option<Sickness> {
    (0..40).for_each(|_| sample(monitor, SAMPLE_INTERVAL, SAMPLE_INTERVAL * own / 100, of_peers));
    monitor.report().verdict
}

#[test]
fn peers_that_publish_no_report_do_not_count_as_healthy() {
    let monitor = &mut HealthMonitor::default();
    assert_eq!(verdict(monitor, 80, None), None);
    assert_eq!(verdict(monitor, 80, Some(0)), Some(Sickness::Paused));
}

#[test]
fn a_verdict_ends_when_most_nodes_are_about_as_slow() {
    let monitor = &mut HealthMonitor::default();
    assert_eq!(verdict(monitor, 80, Some(30)), None);
    assert_eq!(verdict(monitor, 80, Some(10)), Some(Sickness::Paused));
    assert_eq!(verdict(monitor, 80, Some(30)), Some(Sickness::Paused));
    assert_eq!(verdict(monitor, 40, Some(30)), None);
}

#[test]
fn one_long_pause_is_no_symptom() {
    let (monitor, pause) = (&mut HealthMonitor::default(), Duration::from_secs(60));
    verdict(monitor, 0, Some(0));
    sample(monitor, pause, pause, Some(0));
    assert_eq!(*monitor.report(), HealthReport::default());
}
