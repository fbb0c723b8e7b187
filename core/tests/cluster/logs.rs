//! Tests named logs that the cluster no longer knows.

use std::time::Duration;

use waltz_core::cluster::{Log, LogSettings};
use waltz_core::id::LogId;
use waltz_core::wire::OperatorRequest;

use super::rig::Rig;

/// The node asserts that no deadline stays due.
#[test]
fn a_node_rests_when_its_cluster_is_deleted_while_a_name_is_kept_back() {
    let mut rig = Rig::new(3);
    rig.run(Duration::from_secs(5));
    let name = "orders".to_owned();
    let settings = LogSettings::default();
    let log = Log { name: name.clone(), partitions: 1, replicas: 3, settings };
    for request in [
        OperatorRequest::CreateLog { log },
        OperatorRequest::DeleteLog { name, id: LogId(1) },
        OperatorRequest::DeleteCluster,
    ] {
        assert_eq!(rig.operate(0, request), Ok(()));
    }
    rig.run(Duration::from_secs(10));
    assert_eq!(rig.inspect(0).cluster, None);
}

#[test]
fn a_clock_jump_does_not_free_a_name_early() {
    let mut rig = Rig::new(1);
    rig.run(Duration::from_secs(5));
    let name = "orders".to_owned();
    let settings = LogSettings::default();
    let log = Log { name: name.clone(), partitions: 1, replicas: 1, settings };
    let create = OperatorRequest::CreateLog { log };
    assert_eq!(rig.operate(0, create.clone()), Ok(()));
    assert_eq!(rig.operate(0, OperatorRequest::DeleteLog { name, id: LogId(1) }), Ok(()));

    rig.now = rig.now + Duration::from_secs(10);
    rig.run(Duration::from_secs(3));
    assert!(rig.operate(0, create.clone()).is_err(), "only 3.5 seconds have really passed");
    rig.run(Duration::from_secs(2));
    assert_eq!(rig.operate(0, create), Ok(()));
}
