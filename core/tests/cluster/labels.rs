//! Tests that replicas store the labels of records, and that older clients receive the records without labels.

use bytes::Bytes;
use waltz_core::id::{Mark, MountId};
use waltz_core::record::{Labels, parse};
use waltz_core::wire::{AppendRefusal, ServerReply, Version};

use super::rig::{Mounted, Rig};

/// Three nodes, and a client whose records name an event.
fn rig() -> Rig {
    let mut rig = Rig::new(3);
    let mut labels = Labels::default();
    labels.set_event("deposited");
    rig.set_labels(labels);
    rig
}

/// The events of the records that a client was fed.
fn events(heard: &[(ServerReply, Bytes)]) -> Vec<Option<String>> {
    let fed = heard.iter().filter(|(reply, _)| matches!(reply, ServerReply::Feed { .. }));
    let event = |(_, payload): &(ServerReply, Bytes)| {
        let records: Vec<_> = parse(payload).collect();
        let [Ok(record)] = &records[..] else { panic!("one record was appended: {records:?}") };
        record.labels().event().map(str::to_owned)
    };
    fed.map(event).collect()
}

#[test]
fn every_client_is_fed_what_it_understands() {
    let mut rig = rig();
    let mounted = Mounted::new(&mut rig);
    let heard = mounted.append(&mut rig, 0, &[(Mark::NONE, 1)]);
    assert_eq!(events(&heard), [Some("deposited".to_owned())]);
    for (mount, version, event) in
        [(2, Version::LABELS, Some("deposited")), (3, Version::LOGS, None)]
    {
        rig.client_speaks(version);
        rig.heard.clear();
        Mounted::after(&mut rig, MountId(mount), Mark::NONE);
        assert_eq!(events(&rig.heard), [event.map(str::to_owned)], "version {version}");
    }
}

#[test]
fn labels_wait_until_every_replica_keeps_them() {
    let mut rig = rig();
    rig.kill(0);
    rig.hold_back(0, Version::LOGS);
    rig.boot(0, 0);
    let mounted = Mounted::new(&mut rig);
    let heard = mounted.append(&mut rig, 0, &[(Mark::NONE, 1)]);
    let [(ServerReply::AppendRefused { reason: AppendRefusal::Limit(why), .. }, _)] = &heard[..]
    else {
        panic!("{heard:?}");
    };
    assert!(why.contains("upgrade"), "{why}");
}
