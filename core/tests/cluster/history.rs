//! Tests commit timestamps: which clock they come from, and what depends on them.

use std::time::Duration;

use waltz_core::id::{Mark, MountId, NodeId, TransactionId};
use waltz_core::partition::retention::RetentionConfig;
use waltz_core::record::parse;
use waltz_core::time::WallTime;
use waltz_core::wire::ServerReply;

use super::rig::{Mounted, Rig};

const TODAY: WallTime = WallTime(1_800_000_000_000_000);
const YEAR_US: u64 = 365 * 24 * 3600 * 1_000_000;

/// Three nodes of which the second and third serve; the clock of the second one is a year ahead.
fn rig(age: Option<Duration>) -> Rig {
    let mut rig = Rig::with(3, 3, |config| {
        config.roles.server = config.node != NodeId(1);
        config.partition.retention = RetentionConfig { age, ..RetentionConfig::default() };
    });
    rig.set_clock(0, TODAY);
    rig.set_clock(1, WallTime(TODAY.0 + YEAR_US));
    rig.set_clock(2, TODAY);
    rig
}

/// The times of the records that a client was fed.
fn times(heard: &[(ServerReply, bytes::Bytes)]) -> Vec<Option<WallTime>> {
    let fed = heard.iter().filter(|(reply, _)| matches!(reply, ServerReply::Feed { .. }));
    let records = fed.flat_map(|(_, payload)| parse(payload));
    records.map(|record| record.expect("feeds are sound").time()).collect()
}

#[test]
fn a_clock_that_stands_alone_stamps_nothing() {
    let mut rig = rig(None);
    let mounted = Mounted::new(&mut rig);
    for first in 0..3 {
        let heard = mounted.append(&mut rig, first, &[(Mark::before(TransactionId(first)), 1)]);
        let [Some(time)] = times(&heard)[..] else { panic!("{heard:?}") };
        assert!(time.since(TODAY) < Duration::from_secs(60), "{time:?}");
    }
}

#[test]
fn records_go_by_their_age_whoever_serves_them() {
    let mut rig = rig(Some(Duration::from_secs(60)));
    let mounted = Mounted::new(&mut rig);
    mounted.grow(&mut rig, 0, 5);
    rig.run(Duration::from_secs(30));
    assert_eq!(rig.partition().start, Mark::NONE);
    rig.kill(mounted.owner);
    rig.run(Duration::from_secs(20));
    let next = Mounted::after(&mut rig, MountId(2), Mark::at(TransactionId(4)));
    assert_ne!(next.owner, mounted.owner);
    rig.run(Duration::from_secs(20));
    assert_eq!(rig.partition().start, Mark::at(TransactionId(4)), "the session is 40 s old");
}
