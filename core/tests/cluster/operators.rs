//! Tests admin requests on whole clusters: replica moves, trimming, consumers and recovery by force.

use std::time::Duration;

use bytes::Bytes;
use waltz_core::cluster::{ArchiveHold, HoldsChange};
use waltz_core::id::{
    ArchiveId, CreationId, LogId, Mark, MountId, NodeId, PartitionId, TransactionId,
};
use waltz_core::partition::retention::RetentionConfig;
use waltz_core::wire::{
    ClientRequest, FetchRefusal, MountRefusal, OperatorRefusal, OperatorRequest, PartitionStatus,
    ServerReply,
};

use crate::rig::{Mounted, Rig};

const PARTITION: PartitionId = PartitionId(0);

pub(crate) fn mark(id: u64) -> Mark {
    Mark::at(TransactionId(id))
}

pub(crate) fn set_replicas(nodes: &[u32]) -> OperatorRequest {
    let nodes = nodes.iter().copied().map(NodeId).collect();
    OperatorRequest::SetReplicas { partition: PARTITION, nodes }
}

pub(crate) fn trim(id: u64) -> OperatorRequest {
    OperatorRequest::Trim { partition: PARTITION, start: mark(id) }
}

fn advance(consumer: &str, id: u64) -> OperatorRequest {
    let consumer = consumer.to_owned();
    OperatorRequest::AdvanceConsumer { partition: PARTITION, consumer, mark: mark(id) }
}

/// The nodes of the replica set, ascending, if each of them is joined.
fn settled(status: &PartitionStatus) -> Option<Vec<u32>> {
    let members = status.members.nodes().map(|node| node.0);
    let joined = status.replicas.iter().filter(|r| r.counts && r.has_joined()).count();
    let mut nodes: Vec<_> = members.collect();
    nodes.sort_unstable();
    (joined == nodes.len() && status.replicas.len() == nodes.len()).then_some(nodes)
}

pub(crate) fn run_until_settled(rig: &mut Rig, nodes: &[u32]) {
    for _ in 0..100 {
        rig.run(Duration::from_millis(100));
        if settled(&rig.partition()).as_deref() == Some(nodes) {
            return;
        }
    }
    panic!("{:?}\n{:?}", rig.partition(), rig.reports);
}

#[test]
fn replicas_move_to_other_nodes_and_nobody_notices() {
    let mut rig = Rig::with(5, 3, |_| {});
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 100);
    assert_eq!(rig.operate(3, set_replicas(&[1, 4, 5])), Ok(()), "any node takes it");
    let audited =
        "audit: an anonymous peer asks to place the replicas of partition 0 on nodes 1,4,5";
    assert!(rig.reports.iter().any(|text| text == audited), "{:?}", rig.reports);
    client.grow(&mut rig, 100, 100);
    run_until_settled(&mut rig, &[1, 4, 5]);
    client.grow(&mut rig, 200, 100);
    let status = rig.partition();
    assert_eq!(status.session, Some(client.session), "the session went on");
    assert_eq!((status.version.0, status.committed), (4, mark(299)), "two added, two removed");
    let view = rig.status(4).cluster.partitions.remove(0);
    assert_eq!((view.version, &view.replicas), (status.version, &status.members), "all know it");
    assert_eq!(rig.operate(0, set_replicas(&[5, 4, 1])), Err(OperatorRefusal::Unchanged));
}

#[test]
fn new_replicas_carry_on_when_the_old_ones_die() {
    let mut rig = Rig::with(5, 3, |_| {});
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 50);
    assert_eq!(rig.operate(0, set_replicas(&[1, 4, 5])), Ok(()));
    run_until_settled(&mut rig, &[1, 4, 5]);
    rig.kill(1);
    rig.kill(2);
    rig.run(Duration::from_secs(10));
    let client = Mounted::after(&mut rig, MountId(2), mark(49));
    client.grow(&mut rig, 50, 50);
    assert_eq!(rig.partition().committed, mark(99));
}

#[test]
fn a_wiped_disk_is_noticed_and_replaced_when_asked() {
    let mut rig = Rig::with(3, 3, |config| config.heal_after = None);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 20);
    let lost = (client.owner + 1) % 3;
    assert_ne!(lost, 0, "the coordinator's node keeps its disk");
    rig.kill(lost);
    rig.run(Duration::from_secs(5));
    rig.boot(lost, 77);
    rig.run(Duration::from_secs(5));
    let loud = |text: &String| text.contains("has come back with another disk");
    assert_eq!(rig.reports.iter().filter(|text| loud(text)).count(), 1, "{:?}", rig.reports);
    let status = rig.partition();
    let wiped: Vec<_> = status.replicas.iter().filter(|r| r.wiped).map(|r| r.node).collect();
    assert_eq!(wiped, [NodeId(lost as u32 + 1)]);
    assert_eq!(rig.operate(0, set_replicas(&[1, 2, 3])), Ok(()));
    run_until_settled(&mut rig, &[1, 2, 3]);
    assert!(rig.partition().replicas.iter().all(|replica| !replica.wiped));
}

#[test]
fn what_was_trimmed_is_told_so_by_name() {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 100);
    let beyond = OperatorRefusal::BeyondLog { committed: mark(99) };
    assert_eq!(rig.operate(client.owner, trim(100)), Err(beyond));
    assert_eq!(rig.operate((client.owner + 1) % 3, trim(59)), Err(OperatorRefusal::NotOwner));
    assert_eq!(rig.operate(client.owner, trim(59)), Ok(()));
    assert_eq!(rig.operate(client.owner, trim(9)), Ok(()), "it is so already");
    let trimmed = MountRefusal::Trimmed { start: mark(59) };
    assert_eq!(Mounted::refused(&mut rig, MountId(2), mark(58)), trimmed);
    rig.heard.clear();
    let fetch = |call, id| {
        let id = TransactionId(id);
        ClientRequest::Fetch { partition: client.partition, call, id }
    };
    rig.ask(client.owner, client.conn, fetch(900, 59), Bytes::new());
    rig.ask(client.owner, client.conn, fetch(901, 60), Bytes::new());
    let heard: Vec<_> = rig.heard.iter().map(|(reply, _)| reply.clone()).collect();
    let reason = FetchRefusal::Trimmed { start: mark(59) };
    let refused = ServerReply::FetchRefused { call: 900, reason };
    assert_eq!(heard, [refused, ServerReply::Fetched { call: 901 }]);
    // The replicas remember it: so does another server.
    rig.run(Duration::from_secs(1));
    assert!(
        rig.nodes()
            .all(|node| node.storage().replicas().next().unwrap().1.summary().start == mark(59))
    );
    let client = Mounted::after(&mut rig, MountId(3), mark(59));
    client.grow(&mut rig, 100, 10);
}

#[test]
fn a_mount_that_is_behind_ends_when_what_it_needs_is_trimmed() {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 100);
    let conn = rig.dial(client.owner);
    let generation = waltz_core::id::Generation(1);
    let mode = waltz_core::wire::FeedMode::Records;
    let after = Mark::NONE;
    let mount = MountId(9);
    let partition = client.partition;
    let slow =
        ClientRequest::Mount { partition, generation, mount, after, mode, credit: 0, log: None };
    rig.ask(client.owner, conn, slow, Bytes::new());
    rig.heard.clear();
    assert_eq!(rig.operate(client.owner, trim(10)), Ok(()));
    let reason = MountRefusal::Trimmed { start: mark(10) };
    let told = ServerReply::Unmounted { partition, mount, reason };
    assert!(rig.heard.iter().any(|(reply, _)| *reply == told), "{:?}", rig.heard);
}

#[test]
fn consumers_are_not_overtaken_and_outlive_their_server() {
    let retention = RetentionConfig { consumed: true, ..RetentionConfig::default() };
    let mut rig = Rig::with(3, 3, |config| {
        config.partition.retention = retention;
        config.partition.locks.records = 10;
        // Not the coordinator's node, which has to stay.
        if config.node == NodeId(2) {
            config.preferred = [PARTITION].into();
        }
    });
    let client = Mounted::new(&mut rig);
    for ten in 0..10 {
        client.grow(&mut rig, 10 * ten, 10);
    }
    assert_eq!(rig.partition().start, Mark::NONE, "nobody has said what it has applied");
    assert_eq!(rig.operate(1, advance("search", 70)), Ok(()));
    assert_eq!(rig.operate(2, advance("audit", 30)), Ok(()));
    client.grow(&mut rig, 100, 1);
    // The first to register was alone for a moment.
    assert_eq!(rig.partition().start, mark(70));
    assert_eq!(rig.operate(2, advance("audit", 99)), Ok(()));
    assert_eq!(rig.operate(1, advance("search", 99)), Ok(()));
    assert_eq!(rig.partition().start, mark(90), "what is needed to judge locks is kept");
    rig.kill(client.owner);
    rig.run(Duration::from_secs(10));
    let consumers = vec![("audit".to_owned(), mark(99)), ("search".to_owned(), mark(99))];
    assert_eq!(rig.partition().consumers, consumers);
    let client = Mounted::after(&mut rig, MountId(2), mark(100));
    for ten in 0..5 {
        client.grow(&mut rig, 101 + 10 * ten, 10);
    }
    assert_eq!(rig.partition().start, mark(99), "held back again");
    let gone = |consumer: &str| {
        let partition = PARTITION;
        let consumer = consumer.to_owned();
        OperatorRequest::RemoveConsumer { partition, consumer }
    };
    assert_eq!(rig.operate(client.owner, advance("audit", 120)), Ok(()));
    assert_eq!(rig.operate(client.owner, gone("search")), Ok(()));
    assert_eq!(rig.partition().start, mark(120));
}

/// A log that is trimmed as soon as it can be, but for its retention holds.
#[test]
fn a_log_is_kept_as_its_retention_holds_require() {
    let mut rig = Rig::with(3, 3, |config| config.partition.retention.bytes = Some(1));
    let change = |change| OperatorRequest::ChangeTerms { change };
    let log = LogId::DEFAULT;
    let logs = [LogId::DEFAULT].into();
    assert_eq!(rig.operate(1, change(HoldsChange::SuspendTrimming { logs })), Ok(()));
    let client = Mounted::new(&mut rig);
    for ten in 0..3 {
        client.grow(&mut rig, 10 * ten, 10);
    }
    assert_eq!(rig.partition().start, Mark::NONE, "it is held");
    assert_eq!(rig.operate(client.owner, trim(4)), Ok(()), "an operator may");
    assert_eq!(rig.partition().start, mark(4));

    let hold = ArchiveHold { archive: ArchiveId(7), all_partitions: true };
    let consumer = "archive".to_owned();
    let archive = HoldsChange::Archive { log, consumer: consumer.clone(), hold };
    assert_eq!(rig.operate(2, change(archive)), Ok(()));
    assert_eq!(rig.operate(2, advance("audit", 25)), Ok(()));
    assert_eq!(rig.operate(1, change(HoldsChange::Confirm { log })), Ok(()));
    client.grow(&mut rig, 30, 10);
    assert_eq!(rig.partition().start, mark(4), "no archive has come yet");
    assert_eq!(rig.operate(1, advance(&consumer, 14)), Ok(()));
    client.grow(&mut rig, 40, 10);
    assert_eq!(rig.partition().start, mark(14), "it goes as far as the archive has it");
    let gone = OperatorRequest::RemoveConsumer { partition: PARTITION, consumer };
    assert_eq!(rig.operate(0, gone), Ok(()));
    client.grow(&mut rig, 50, 10);
    assert_eq!(rig.partition().start, mark(25), "it was given up");
}

#[test]
fn a_server_that_can_not_hear_of_new_consumers_trims_nothing_by_itself() {
    let mut rig = Rig::with(3, 3, |config| {
        config.partition.retention.bytes = Some(1);
        // Not the coordinator's node, which goes.
        if config.node == NodeId(2) {
            config.preferred = [PARTITION].into();
        }
    });
    let client = Mounted::new(&mut rig);
    for ten in 0..3 {
        client.grow(&mut rig, 10 * ten, 10);
    }
    let start = rig.partition().start;
    assert!(start > Mark::NONE);
    rig.kill(0);
    for ten in 3..6 {
        client.grow(&mut rig, 10 * ten, 10);
    }
    assert_eq!(rig.status(client.owner).partitions[0].start, start);
    assert_eq!(rig.operate(client.owner, trim(40)), Err(OperatorRefusal::NotOwner));
    let forced = OperatorRequest::trim_by_force(PARTITION, mark(40));
    assert_eq!(rig.operate(client.owner, forced), Ok(()), "an operator may force it");
}

#[test]
fn a_server_serves_and_trims_after_its_coordinator_was_alone_for_moments() {
    let mut rig = Rig::with(3, 3, |config| {
        config.partition.retention.bytes = Some(1);
        if config.node == NodeId(1) {
            config.preferred = [PARTITION].into();
        }
    });
    for _ in 0..4 {
        rig.run(Duration::from_secs(5));
        [1, 2].into_iter().for_each(|index| rig.kill(index));
        rig.run(Duration::from_millis(1500));
        [1, 2].into_iter().for_each(|index| rig.restart(index));
    }
    rig.run(Duration::from_secs(5));
    let client = Mounted::new(&mut rig);
    assert_eq!(client.owner, 0, "its connection to the coordinator never ended");
    for ten in 0..3 {
        client.grow(&mut rig, 10 * ten, 10);
    }
    assert!(rig.partition().start > Mark::NONE);
}

#[test]
fn a_consumer_is_held_against_the_log_that_its_mark_is_of() {
    let mut rig = Rig::with(3, 1, |_| {});
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 10);
    let set = |id, log, back_from| OperatorRequest::SetConsumer {
        partition: PARTITION,
        consumer: "audit".to_owned(),
        mark: mark(id),
        log,
        back_from,
    };
    let owner = client.owner;
    let committed = mark(9);
    let beyond = Err(OperatorRefusal::ConsumerBeyondLog { committed });
    assert_eq!(rig.operate(owner, set(3000, None, None)), beyond);
    let other = (owner + 1) % 3;
    assert_eq!(rig.operate(other, set(9, None, None)), Err(OperatorRefusal::NotOwner));
    let foreign = rig.operate(owner, set(9, Some(CreationId(0)), None));
    let Err(OperatorRefusal::OtherLog { client: CreationId(0), log }) = foreign else {
        panic!("it is another log: {foreign:?}");
    };
    assert_eq!(rig.operate(owner, set(9, Some(log), None)), Ok(()));
    let ahead = Err(OperatorRefusal::ConsumerAt { applied: mark(9), log: None });
    assert_eq!(rig.operate(owner, set(3, None, None)), ahead);
    assert_eq!(rig.operate(owner, set(3, None, Some(mark(9)))), Ok(()));
    assert_eq!(rig.partition().consumers, [("audit".to_owned(), mark(3))]);
}

#[test]
fn a_lost_majority_is_recovered_from_by_force_alone() {
    let mut rig = Rig::with(3, 3, |_| {});
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 40);
    rig.kill(1);
    rig.kill(2);
    rig.run(Duration::from_secs(20));
    let status = rig.partition();
    assert!(!status.open, "one of three can't go on");
    let recover = |version| OperatorRequest::Recover {
        partition: PARTITION,
        survivors: vec![NodeId(1)],
        version,
    };
    assert_eq!(rig.operate(0, recover(status.version)), Ok(()));
    run_until_settled(&mut rig, &[1]);
    let client = Mounted::after(&mut rig, MountId(2), mark(39));
    client.grow(&mut rig, 40, 10);
    let newest = rig.partition().version;
    assert!(newest > status.version);
    let outdated = Err(OperatorRefusal::Outdated { newest });
    assert_eq!(rig.operate(0, recover(status.version)), outdated);
}

#[test]
fn a_partition_that_has_lost_all_replicas_begins_anew_elsewhere() {
    let mut rig = Rig::with(5, 3, |_| {});
    Mounted::new(&mut rig).grow(&mut rig, 0, 40);
    assert_eq!(rig.operate(0, set_replicas(&[4, 5])), Ok(()));
    run_until_settled(&mut rig, &[4, 5]);
    rig.kill(3);
    rig.kill(4);
    rig.run(Duration::from_secs(20));
    let version = rig.partition().version;
    let survivors = vec![NodeId(2)];
    let recover = OperatorRequest::Recover { partition: PARTITION, survivors, version };
    assert_eq!(rig.operate(0, recover), Ok(()));
    run_until_settled(&mut rig, &[2]);
    Mounted::after(&mut rig, MountId(2), Mark::NONE).grow(&mut rig, 0, 10);
    // What was lost comes back, and is given up.
    rig.restart(3);
    rig.restart(4);
    rig.run(Duration::from_secs(5));
    assert_eq!(rig.operate(0, set_replicas(&[2, 4, 5])), Ok(()));
    run_until_settled(&mut rig, &[2, 4, 5]);
    Mounted::after(&mut rig, MountId(3), mark(9)).grow(&mut rig, 10, 10);
}

#[test]
fn a_server_whose_quorum_does_not_answer_steps_down() {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 10);
    for index in (0..3).filter(|index| *index != client.owner) {
        rig.hang_disk(index);
    }
    // Connected, alive, and their disks never answer.
    client.append(&mut rig, 10, &[(mark(9), 1)]);
    rig.run(Duration::from_secs(9));
    assert_eq!(rig.heard.len(), 0, "{:?}", rig.heard);
    rig.run(Duration::from_secs(2));
    let ended = |(reply, _): &(ServerReply, Bytes)| {
        matches!(reply, ServerReply::Unmounted { reason: MountRefusal::SessionEnded, .. })
    };
    assert!(rig.heard.iter().any(ended), "the client is told: {:?}", rig.heard);
}

#[test]
fn a_session_whose_replicas_do_not_answer_is_begun_anew() {
    let mut rig = Rig::with(3, 3, |_| {});
    for index in [1, 2] {
        rig.hang_disk(index);
    }
    rig.run(Duration::from_secs(8));
    let first = rig.partition();
    assert!(!first.open && first.session.is_some(), "{first:?}");
    rig.run(Duration::from_secs(8));
    let second = rig.partition();
    assert!(!second.open && second.session > first.session, "{second:?}");
    for index in [1, 2] {
        rig.free_disk(index);
    }
    rig.run(Duration::from_secs(12));
    assert!(rig.partition().open);
}

#[test]
fn invalid_admin_requests_are_refused_by_name() {
    let mut rig = Rig::with(5, 3, |config| config.roles.storage = config.node != NodeId(4));
    rig.run(Duration::from_secs(3));
    let cases = [
        (set_replicas(&[]), OperatorRefusal::NoReplicas),
        (set_replicas(&[1, 1]), OperatorRefusal::Repeated { node: NodeId(1) }),
        (set_replicas(&[1, 4]), OperatorRefusal::NoDisk { node: NodeId(4) }),
        (set_replicas(&[1, 9]), OperatorRefusal::UnknownNode { node: NodeId(9) }),
        (set_replicas(&[3, 2, 1]), OperatorRefusal::Unchanged),
        (advance("", 1), OperatorRefusal::ConsumerName { most: 64 }),
    ];
    for (request, refusal) in cases {
        assert_eq!(rig.operate(1, request), Err(refusal));
    }
    let partition = PartitionId(1);
    let unknown = OperatorRequest::SetReplicas { partition, nodes: vec![NodeId(1)] };
    assert_eq!(rig.operate(2, unknown), Err(OperatorRefusal::UnknownPartition { partition }));
}
