//! Tests when a node calls itself sick, given the reports of its peers.

use std::time::Duration;

use waltz_protocol::id::{NodeId, StorageId};
use waltz_protocol::planted::Planted;

use crate::health::{HealthMonitor, HealthSample, SAMPLE_INTERVAL};
use crate::metadata::mirror::Mirror;
use crate::metadata::{HealthReport, NodeRecord, Sickness};

const HERE: NodeId = NodeId(1);
const PEERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// Passes on one sample, while both peers report this percentage of pauses, or nothing.
fn sample(monitor: &mut HealthMonitor, elapsed: Duration, paused: Duration, of_peers: Option<u8>) {
    let sample = HealthSample { elapsed, paused, disk_wait: Duration::ZERO, peers: [].into() };
    pass_on(monitor, &sample, of_peers);
}

fn pass_on(monitor: &mut HealthMonitor, sample: &HealthSample, of_peers: Option<u8>) {
    let mut mirror = Mirror::default();
    let entries = &mut mirror.directory.entries;
    let record = NodeRecord {
        address: None,
        storage: Some(StorageId(1)),
        server: true,
        preferred: [].into(),
    };
    entries.nodes.extend(PEERS.into_iter().chain([HERE]).map(|node| (node, record.clone())));
    entries.health.insert(HERE, monitor.report().clone());
    if let Some(paused_percent) = of_peers {
        let report = HealthReport { paused_percent, ..HealthReport::default() };
        entries.health.extend(PEERS.map(|node| (node, report.clone())));
    }
    monitor.observe(&mirror, HERE, sample);
    monitor.judge(&mirror.directory, HERE, sample.elapsed, Planted::NONE);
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
fn a_hung_disk_stays_sick_while_all_nodes_are_starved() {
    let monitor = &mut HealthMonitor::default();
    let elapsed = SAMPLE_INTERVAL;
    for percent in [0, 90] {
        let paused = elapsed * u32::from(percent) / 100;
        let sample = HealthSample { elapsed, paused, disk_wait: Duration::MAX, peers: [].into() };
        (0..40).for_each(|_| pass_on(monitor, &sample, Some(percent)));
        assert_eq!(monitor.report().verdict, Some(Sickness::Disk), "{percent}% paused");
    }
}

#[test]
fn one_long_pause_is_no_symptom() {
    let monitor = &mut HealthMonitor::default();
    let pause = Duration::from_secs(60);
    verdict(monitor, 0, Some(0));
    sample(monitor, pause, pause, Some(0));
    assert_eq!(*monitor.report(), HealthReport::default());
}

#[test]
fn pauses_of_most_of_a_second_are_a_symptom_within_four_seconds() {
    let monitor = &mut HealthMonitor::default();
    let elapsed = Duration::from_millis(950);
    let paused = Duration::from_millis(700);
    verdict(monitor, 0, Some(0));
    (0..4).for_each(|_| sample(monitor, elapsed, paused, Some(0)));
    assert!(monitor.report().has_symptom(), "{:?}", monitor.report());
}
