//! Tests that nodes of a release without the metadata quorum do not become voters during an upgrade.

use std::time::Duration;

use waltz_core::wire::Version;

use crate::rig::Rig;

const SETTLED: Duration = Duration::from_secs(10);
/// Less than the leases of stopped nodes last.
const SOON: Duration = Duration::from_secs(1);

fn upgrade(rig: &mut Rig, index: usize) {
    rig.kill(index);
    rig.hold_back(index, Version::NEWEST);
    rig.restart(index);
}

fn has_new_voters(rig: &Rig) -> bool {
    rig.reports.iter().any(|report| report.contains("the metadata voters are now"))
}

#[test]
fn older_nodes_that_connect_late_become_voters_only_after_their_upgrade() {
    let mut rig = Rig::with(3, 3, |config| config.newest = Version::RELEASED);
    rig.run(SETTLED);
    rig.kill(1);
    rig.kill(2);
    upgrade(&mut rig, 0);
    rig.run(SOON);
    rig.restart(1);
    rig.restart(2);
    rig.run(SETTLED);
    assert!(!has_new_voters(&rig), "{:?}", rig.reports);

    for index in [1, 2] {
        upgrade(&mut rig, index);
        rig.run(SETTLED);
    }
    assert!(has_new_voters(&rig), "{:?}", rig.reports);
}
