//! Tests that replicas store the labels of records.

use bytes::Bytes;
use waltz_core::id::{Mark, MountId};
use waltz_core::record::{Labels, parse};
use waltz_core::wire::ServerReply;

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
fn a_client_is_fed_the_labels_of_new_and_stored_records() {
    let mut rig = rig();
    let mounted = Mounted::new(&mut rig);
    let heard = mounted.append(&mut rig, 0, &[(Mark::NONE, 1)]);
    assert_eq!(events(&heard), [Some("deposited".to_owned())]);
    rig.heard.clear();
    Mounted::after(&mut rig, MountId(2), Mark::NONE);
    assert_eq!(events(&rig.heard), [Some("deposited".to_owned())]);
}
