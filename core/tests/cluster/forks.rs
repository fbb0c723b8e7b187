//! Tests how clients and consumers are treated after a recovery by force has forked their log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use waltz_core::cluster::{HoldsChange, name_hold};
use waltz_core::id::{CreationId, LogId, Mark, MountId, NodeId, PartitionId, TransactionId};
use waltz_core::planted::{LeaderBug, Planted};
use waltz_core::wire::{
    ClientRequest, FeedMode, MountRefusal, OperatorRefusal, OperatorRequest, ServerReply,
};

use crate::operators::{mark, run_until_settled};
use crate::rig::{Mounted, Rig};

const PARTITION: PartitionId = PartitionId(0);

/// Three nodes, with 40 transactions that all of them know to be committed, and 10
/// more; and the log's name. What the consumer `audit` has applied is trimmed: the first 10.
fn grown() -> (Rig, CreationId) {
    grown_with(Planted::NONE)
}

/// The same, where a rule is broken.
fn grown_with(planted: Planted) -> (Rig, CreationId) {
    let mut rig = Rig::with(3, 3, |config| {
        *config = config.clone().with_planted(planted);
        // Not the survivor, which would know all that it has committed.
        if config.node == NodeId(2) {
            config.preferred = [PARTITION].into();
        }
        config.partition.retention.bytes = Some(1);
        Arc::make_mut(&mut config.partition.mounts).archive_reads = 2;
    });
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 1);
    assert_eq!(rig.operate(client.owner, audited(0, None, None)), Ok(()));
    client.grow(&mut rig, 1, 39);
    assert_eq!(rig.operate(client.owner, audited(9, None, None)), Ok(()));
    rig.run(Duration::from_secs(1));
    let log = mount(&mut rig, mark(39), None).expect("it is served");
    let newest = MountId(rig.now.0);
    Mounted::after(&mut rig, newest, mark(39)).grow(&mut rig, 40, 10);
    (rig, log)
}

/// Loses nodes 2 and 3 for good, and goes on with what node 1 has.
fn recover(rig: &mut Rig) {
    rig.kill(1);
    rig.kill(2);
    rig.run(Duration::from_secs(20));
    let partition = PARTITION;
    let version = rig.status(0).cluster.partitions[0].version;
    let recover = OperatorRequest::Recover { partition, survivors: vec![NodeId(1)], version };
    assert_eq!(rig.operate(0, recover), Ok(()));
    rig.run(Duration::from_secs(10));
    run_until_settled(rig, &[1]);
}

/// Mounts with a mark of a log, and tells which log answers, or why none does.
fn mount(rig: &mut Rig, after: Mark, log: Option<CreationId>) -> Result<CreationId, MountRefusal> {
    let view = rig.status(0).cluster.partitions.remove(0);
    let owner = view.owner.expect("it has a server").0 as usize - 1;
    let generation = view.generation;
    let mount = MountId(rig.now.0);
    let partition = PARTITION;
    let mode = FeedMode::Records;
    let credit = 1 << 20;
    let conn = rig.dial(owner);
    let request = ClientRequest::Mount { partition, generation, mount, after, mode, credit, log };
    rig.ask(owner, conn, request, Bytes::new());
    let answer = |(reply, _): &(ServerReply, Bytes)| match reply {
        ServerReply::Mounted { mount: named, log, .. } if *named == mount => Some(Ok(*log)),
        ServerReply::Unmounted { mount: named, reason, .. } if *named == mount => {
            Some(Err(reason.clone()))
        }
        _ => None,
    };
    rig.heard.iter().find_map(answer).expect("a mount is answered")
}

fn audited(id: u64, log: Option<CreationId>, back_from: Option<Mark>) -> OperatorRequest {
    let partition = PARTITION;
    let consumer = "audit".to_owned();
    let mark = mark(id);
    OperatorRequest::SetConsumer { partition, consumer, mark, log, back_from }
}

#[test]
fn who_follows_a_log_hears_where_it_forked_and_what_it_goes_on_as() {
    let (mut rig, former) = grown();
    recover(&mut rig);
    let log = mount(&mut rig, mark(49), None).expect("who names no log can't be told");
    assert_ne!(log, former);
    let forked = MountRefusal::Forked { client: former, log, shared: mark(39) };
    for at in [9, 39, 49, 3000] {
        assert_eq!(mount(&mut rig, mark(at), Some(former)), Err(forked.clone()));
    }
    assert_eq!(mount(&mut rig, mark(39), Some(log)), Ok(log));
}

#[test]
fn the_fork_is_known_to_the_next_server_and_after_a_trim() {
    let (mut rig, former) = grown();
    recover(&mut rig);
    // It begins anew with what is recorded and on its disk.
    rig.boot(1, 1001);
    rig.boot(2, 1002);
    rig.run(Duration::from_secs(3));
    let log = mount(&mut rig, mark(49), None).expect("it is served");
    let trim = OperatorRequest::trim_by_force(PARTITION, mark(49));
    let owner = rig.server_known_to(0);
    assert_eq!(rig.operate(owner, trim), Ok(()));
    let replicas = crate::operators::set_replicas(&[1, 2, 3]);
    assert_eq!(rig.operate(0, replicas), Ok(()));
    run_until_settled(&mut rig, &[1, 2, 3]);
    let forked = MountRefusal::Forked { client: former, log, shared: mark(39) };
    assert_eq!(mount(&mut rig, mark(49), Some(former)), Err(forked));
}

/// Nodes 2 and 3 commit `lost` transactions without node 1, and trim up to `start`. Then they are given up, and return.
fn give_up_replicas_that_are_ahead(rig: &mut Rig, lost: u64, start: Mark) {
    let newest = MountId(rig.now.0);
    let client = Mounted::after(rig, newest, mark(49));
    rig.kill(0);
    if lost > 0 {
        client.grow(rig, 50, lost);
    }
    // They know now that this is committed, and the survivor will not.
    rig.run(Duration::from_secs(1));
    let trim = OperatorRequest::trim_by_force(PARTITION, start);
    assert_eq!(rig.operate(client.owner, trim), Ok(()));
    rig.kill(1);
    rig.kill(2);
    rig.restart(0);
    rig.run(Duration::from_secs(5));
    let record = OperatorRequest::RecoverCluster { survivors: vec![NodeId(1)] };
    assert_eq!(rig.operate(0, record), Ok(()));
    rig.run(Duration::from_secs(5));
    recover(rig);
    rig.restart(1);
    rig.restart(2);
    rig.run(Duration::from_secs(3));
}

#[test]
fn a_replica_that_was_given_up_does_not_trim_the_transactions_after_the_fork() {
    assert_trim_is_not_adopted(10, mark(57));
}

/// The fork is at 39, so archives and consumers have yet to read these transactions under the log's new name.
#[test]
fn a_replica_that_was_given_up_does_not_trim_the_transactions_that_it_shares() {
    assert_trim_is_not_adopted(0, mark(45));
}

fn assert_trim_is_not_adopted(lost: u64, trimmed: Mark) {
    let (mut rig, _) = grown();
    give_up_replicas_that_are_ahead(&mut rig, lost, trimmed);
    let newest = MountId(rig.now.0);
    Mounted::after(&mut rig, newest, mark(49)).grow(&mut rig, 50, 20);
    let start = rig.partition().start;
    assert!(start < mark(49), "{start}");
    for nodes in [&[1, 2, 3][..], &[2, 3]] {
        assert_eq!(rig.operate(0, crate::operators::set_replicas(nodes)), Ok(()));
        run_until_settled(&mut rig, nodes);
        assert_eq!((rig.partition().start, rig.partition().committed), (start, mark(69)));
    }
}

#[test]
fn replicas_that_were_given_up_become_replicas_of_the_log_as_it_goes_on() {
    let (mut rig, former) = grown();
    give_up_replicas_that_are_ahead(&mut rig, 10, mark(9));
    for nodes in [&[1, 2, 3][..], &[2, 3]] {
        assert_eq!(rig.operate(0, crate::operators::set_replicas(nodes)), Ok(()));
        run_until_settled(&mut rig, nodes);
    }
    let log = mount(&mut rig, mark(39), None).expect("they have all of it");
    let forked = MountRefusal::Forked { client: former, log, shared: mark(39) };
    assert_eq!(mount(&mut rig, mark(49), Some(former)), Err(forked));
}

#[test]
fn what_was_trimmed_is_read_from_the_archive_of_the_log_that_it_was_of() {
    let (mut rig, former) = grown();
    recover(&mut rig);
    let log = mount(&mut rig, mark(49), None).expect("it is served");
    let trim = OperatorRequest::trim_by_force(PARTITION, mark(49));
    let owner = rig.server_known_to(0);
    assert_eq!(rig.operate(owner, trim), Ok(()));
    for after in [Mark::NONE, mark(39)] {
        assert_eq!(mount(&mut rig, after, None), Ok(log));
        rig.run(Duration::from_secs(1));
    }
    let read = rig.archive_reads.iter().map(|read| (read.creation, read.first, read.to));
    let first = (former, TransactionId(0), mark(39));
    assert_eq!(read.collect::<Vec<_>>(), [first, (log, TransactionId(40), mark(49))]);
}

#[test]
fn a_consumer_of_the_former_log_holds_back_what_it_can_not_have_applied() {
    let (mut rig, former) = grown();
    // Its server is gone before it tells others what is committed.
    let owner = rig.server_known_to(0);
    let call = u64::MAX;
    let request = audited(49, Some(former), None);
    let conn = rig.dial(owner);
    rig.ask(owner, conn, ClientRequest::Operate { call, request }, Bytes::new());
    recover(&mut rig);
    // The cluster metadata was recovered, too: nothing is trimmed until somebody has looked at the settings.
    let confirm = HoldsChange::Confirm { log: LogId::DEFAULT };
    assert_eq!(rig.operate(0, OperatorRequest::ChangeTerms { change: confirm }), Ok(()));
    assert_eq!(rig.partition().consumers, [("audit".to_owned(), mark(49))]);
    let newest = MountId(rig.now.0);
    let client = Mounted::after(&mut rig, newest, mark(49));
    for hundred in 0..5 {
        client.grow(&mut rig, 50 + 100 * hundred, 100);
    }
    rig.run(Duration::from_secs(1));
    assert_eq!(rig.partition().start, mark(39));
    let log = mount(&mut rig, mark(549), None).expect("it is served");
    let beyond = OperatorRefusal::OtherLog { client: former, log };
    assert_eq!(rig.operate(client.owner, audited(49, Some(former), None)), Err(beyond));
    assert_eq!(rig.operate(client.owner, audited(549, Some(log), None)), Ok(()));
    rig.run(Duration::from_secs(1));
    assert!(rig.partition().start > mark(49), "it follows the log as it is now");
}

#[test]
fn a_log_that_kept_its_name_would_take_marks_of_what_is_lost() {
    let (mut rig, former) = grown_with(Planted::bug(LeaderBug::KeepLogName));
    recover(&mut rig);
    assert_eq!(mount(&mut rig, mark(49), Some(former)), Ok(former));
}

#[test]
fn the_hold_of_request_names_goes_back_to_the_fork_and_then_advances_again() {
    let (mut rig, _) = grown();
    let window = Duration::from_secs(120);
    let partition = PARTITION;
    let consumer = name_hold(window);
    let expire = OperatorRequest::AdvanceConsumer { partition, consumer, mark: mark(49) };
    // The server is gone before it tells the survivor what is committed.
    let owner = rig.server_known_to(0);
    let conn = rig.dial(owner);
    rig.ask(owner, conn, ClientRequest::Operate { call: u64::MAX, request: expire }, Bytes::new());
    recover(&mut rig);
    let hold = |rig: &mut Rig| rig.status(0).partitions.remove(0).consumers.remove(0);
    assert_eq!(hold(&mut rig), (name_hold(window), mark(39)));
    rig.run(window);
    assert_eq!(hold(&mut rig), (name_hold(window), mark(49)));
}
