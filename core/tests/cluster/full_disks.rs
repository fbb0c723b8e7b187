//! Tests replicas of different lengths whose disks are full when their nodes start again.

use std::time::Duration;

use waltz_core::id::{Mark, PartitionId, TransactionId};
use waltz_core::wire::OperatorRequest;

use crate::rig::{Mounted, Rig};

fn mark(count: u64) -> Mark {
    Mark::before(TransactionId(count))
}

/// One replica has 10 records, and two have 20. The server's may have one more, which is not committed.
fn restarted_while_full(has_more: bool) -> Rig {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    for lost in 0..2 {
        client.grow(&mut rig, 10 * lost as u64, 10);
        rig.run(Duration::from_secs(1));
        rig.kill((client.owner + 1 + lost) % 3);
    }
    if has_more {
        client.append(&mut rig, 20, &[(mark(20), 20)]);
        assert_eq!(rig.inspect(client.owner).replicas[0].last, mark(21));
    }
    rig.kill(client.owner);
    for index in 0..3 {
        rig.restart((client.owner + index) % 3);
        rig.fill_disk((client.owner + index) % 3);
    }
    rig.run(Duration::from_secs(10));
    rig
}

#[test]
fn a_partition_opens_without_the_record_that_no_quorum_has_room_for() {
    let status = restarted_while_full(true).partition();
    assert_eq!((status.open, status.committed), (true, mark(20)), "{status:?}");
}

#[test]
fn trims_reach_a_replica_that_has_no_room_to_catch_up() {
    let mut rig = restarted_while_full(false);
    for start in [mark(5), mark(15)] {
        let server = rig.server_known_to(0);
        let partition = PartitionId(0);
        assert_eq!(rig.operate(server, OperatorRequest::Trim { partition, start }), Ok(()));
        rig.run(Duration::from_secs(1));
        assert_eq!([0, 1, 2].map(|index| rig.inspect(index).replicas[0].start), [start; 3]);
    }
}
