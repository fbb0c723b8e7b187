//! Tests the rights of clients that may read some logs only, and the audit line of a refusal.

use bytes::Bytes;
use waltz_core::access::{Bearer, Role};
use waltz_core::wire::{ClientRequest, OperatorRequest, ServerReply};

use super::rig::Rig;

#[test]
fn who_reads_some_logs_sees_nothing_of_the_cluster() {
    let mut rig = Rig::with(1, 1, |config| {
        let payments = "payments.*".parse().expect("it is a pattern");
        config.access.allow(Bearer::Anyone, Role::Node);
        config.access.allow_in(payments, Bearer::Anyone, Role::Reader).expect("it is by log");
    });
    let conn = rig.dial(0);
    let operate = OperatorRequest::DeleteCluster;
    for request in
        [ClientRequest::Inspect { call: 1 }, ClientRequest::Operate { call: 2, request: operate }]
    {
        rig.heard.clear();
        rig.ask(0, conn, request, Bytes::new());
        assert!(matches!(rig.heard[..], [(ServerReply::Denied { .. }, _)]), "{:?}", rig.heard);
    }
    let refused = "audit: refused an anonymous peer permission to delete the cluster: this requires the role admin";
    assert!(rig.reports.iter().any(|text| text.starts_with(refused)), "{:?}", rig.reports);
}
