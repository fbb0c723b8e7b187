//! Tests nodes that restart at addresses other than those in the cluster metadata.

use std::time::Duration;

use waltz_core::id::MountId;

use crate::operators::{mark, run_until_settled};
use crate::rig::{Mounted, Rig};

#[test]
fn nodes_that_all_moved_find_each_other_where_they_were_told() {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 20);
    rig.run(Duration::from_secs(5));
    (0..3).for_each(|index| rig.kill(index));
    rig.move_all();
    (0..3).for_each(|index| rig.restart(index));
    rig.run(Duration::from_secs(10));
    run_until_settled(&mut rig, &[1, 2, 3]);
    let client = Mounted::after(&mut rig, MountId(2), mark(19));
    client.grow(&mut rig, 20, 20);
    for index in 0..3 {
        let nodes = rig.status(index).cluster.nodes;
        let addresses: Vec<_> = nodes.iter().map(|node| node.address.0.as_str()).collect();
        assert_eq!(addresses, ["moved-0", "moved-1", "moved-2"], "as node {} knows", index + 1);
    }
}
