//! Tests duplicate node ids: the later process is refused, and a process without a duplicate never is.

use std::time::Duration;

use waltz_core::id::NodeId;
use waltz_core::node::NodeConfig;

use crate::rig::{Mounted, Rig};

/// The cluster is formed.
const FORMED: Duration = Duration::from_secs(4);
/// Less than a lease lives, and less than anybody is silent before it is given up.
const SOON: Duration = Duration::from_millis(500);

/// Three nodes, and a fourth process with the number of the second; it does not run yet.
fn with_duplicate_id() -> Rig {
    let mut rig = Rig::with(4, 3, |config: &mut NodeConfig| {
        if config.node == NodeId(4) {
            config.node = NodeId(2);
        }
    });
    rig.kill(3);
    rig.run(FORMED);
    rig
}

fn is_told(rig: &Rig, text: &str) -> bool {
    rig.reports.iter().any(|report| report.contains(text))
}

#[test]
fn a_second_process_with_a_number_that_runs_is_refused() {
    let mut rig = with_duplicate_id();
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 10);
    let session = rig.partition().session;
    rig.reports.clear();
    rig.boot(3, 33);
    rig.run(SOON);
    assert!(!rig.is_running(3), "{:?}", rig.reports);
    assert!(
        is_told(
            &rig,
            "node 2 is already running at node-1, and this process, at node-3, has the same"
        ),
        "{:?}",
        rig.reports
    );
    rig.run(FORMED);
    assert!((0..3).all(|index| rig.is_running(index)), "{:?}", rig.reports);
    assert_eq!(rig.partition().session, session, "nobody was disturbed");
}

#[test]
fn a_node_that_is_started_again_elsewhere_comes_up_at_once() {
    let mut rig = with_duplicate_id();
    rig.kill(1);
    rig.boot(3, 33);
    rig.run(SOON);
    assert!(rig.is_running(3), "{:?}", rig.reports);
    let view = rig.status(0).cluster;
    let node = view.nodes.iter().find(|view| view.node == NodeId(2)).unwrap();
    assert_eq!((node.address.0.as_str(), node.live), ("node-3", true));
}
