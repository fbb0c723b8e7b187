//! Tests the format of clients' stall reports, and the limits on what a node keeps of them.

use std::time::Duration;

use waltz_core::id::{PartitionId, TransactionId};
use waltz_core::wire::attachment::{decode, encode};
use waltz_core::wire::stalls::{
    PartitionStall, REPORT_CALL, StallCause, StallReport, StalledClient,
};
use waltz_core::wire::{ClientRequest, Version};

use crate::rig::{Mounted, Rig};

/// A report in format 1, from a client and from a node.
const GOLDEN_REPORT: &[u8] =
    &[1, 1, 115, 1, 105, 1, 0, 1, 17, 0, 3, 0, 1, 1, 101, 132, 212, 236, 160, 6];
const GOLDEN_LIST: &[u8] =
    &[1, 1, 1, 115, 1, 105, 1, 0, 1, 17, 0, 3, 0, 1, 1, 101, 1, 1, 97, 138, 155, 224, 218, 8];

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
    let payload = encode(report, Some(Version::NEWEST));
    rig.ask(0, conn, ClientRequest::Standing { call: REPORT_CALL }, payload);
}

fn kept(rig: &Rig) -> Vec<StalledClient> {
    rig.nodes().next().unwrap().measure(rig.now).stalled_clients
}

#[test]
fn the_format_is_stable() {
    assert_eq!(decode(GOLDEN_REPORT), Some(report("s", 0, 1)));
    let client = StalledClient { report: report("s", 0, 1), sender: Some("a".to_owned()) };
    assert_eq!(decode(GOLDEN_LIST), Some(vec![client]));
}

#[test]
fn reports_are_bounded_in_size_number_and_age() {
    let mut rig = Rig::new(1);
    Mounted::new(&mut rig);
    send(&mut rig, &report("unknown partition", u32::MAX, 1));
    send(&mut rig, &report("too long", 0, 10_000));
    assert_eq!(kept(&rig), []);

    (0..10).for_each(|_| send(&mut rig, &report(&"é".repeat(100), 0, 100)));
    let clients = kept(&rig);
    assert_eq!((clients.len(), clients[0].report.stalls.len()), (8, 8));
    assert_eq!(clients[0].report.service, "é".repeat(38) + "…");

    (0..60).for_each(|number| send(&mut rig, &report(&number.to_string(), 0, 1)));
    assert_eq!(kept(&rig).len(), 64);
    rig.run(Duration::from_secs(30));
    assert_eq!(kept(&rig), []);
}
