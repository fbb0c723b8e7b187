//! Tests the limits on what a node keeps of clients' stall reports.

use std::time::Duration;

use bytes::Bytes;
use waltz_core::id::{PartitionId, TransactionId};
use waltz_core::wire::ClientRequest;
use waltz_core::wire::stalls::{PartitionStall, StallCause, StallReport, StalledClient};

use crate::rig::{Mounted, Rig};

fn report(service: &str, partition: u32, count: usize) -> StallReport {
    let stall = PartitionStall {
        partition: PartitionId(partition),
        transaction: Some(TransactionId(17)),
        cause: StallCause::Failing,
        duration: Duration::from_secs(3),
        error: Some("e".to_owned()),
    };
    StallReport {
        service: service.to_owned(),
        instance: "i".to_owned(),
        stalls: vec![stall; count],
    }
}

fn send(rig: &mut Rig, report: &StallReport) {
    let conn = rig.dial(0);
    rig.ask(0, conn, ClientRequest::ReportStalls(report.clone()), Bytes::new());
}

fn kept(rig: &Rig) -> Vec<StalledClient> {
    rig.nodes().next().unwrap().measure(rig.now).stalled_clients
}

#[test]
fn reports_are_bounded_in_size_number_and_age() {
    let mut rig = Rig::new(1);
    Mounted::new(&mut rig);
    send(&mut rig, &report("unknown partition", u32::MAX, 1));
    assert_eq!(kept(&rig), []);

    (0..10).for_each(|_| send(&mut rig, &report(&"é".repeat(100), 0, 10_000)));
    let clients = kept(&rig);
    assert_eq!((clients.len(), clients[0].report.stalls.len()), (8, 8));
    assert_eq!(clients[0].report.service, "é".repeat(38) + "…");

    (0..60).for_each(|number| send(&mut rig, &report(&number.to_string(), 0, 1)));
    assert_eq!(kept(&rig).len(), 64);
    rig.run(Duration::from_secs(30));
    assert_eq!(kept(&rig), []);
}
