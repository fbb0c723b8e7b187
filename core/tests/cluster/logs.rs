//! Tests the creation of named logs, and logs that the cluster no longer knows.

use std::time::Duration;

use bytes::Bytes;
use waltz_core::cluster::{Log, LogSettings};
use waltz_core::id::LogId;
use waltz_core::wire::{ClientRequest, OperatorRefusal, OperatorRequest, ServerReply, Version};

use super::rig::Rig;

/// The node asserts that no deadline stays due.
#[test]
fn a_node_rests_when_its_cluster_is_deleted_while_a_name_is_kept_back() {
    let mut rig = Rig::new(3);
    rig.run(Duration::from_secs(5));
    let name = "orders".to_owned();
    let settings = LogSettings::default();
    let log = Log { name: name.clone(), partitions: 1, replicas: 3, settings };
    for request in [
        OperatorRequest::CreateLog { log },
        OperatorRequest::DeleteLog { name, id: LogId(1) },
        OperatorRequest::DeleteCluster,
    ] {
        assert_eq!(rig.operate(0, request), Ok(()));
    }
    rig.run(Duration::from_secs(10));
    assert_eq!(rig.inspect(0).cluster, None);
}

#[test]
fn a_clock_jump_does_not_free_a_name_early() {
    let mut rig = Rig::new(1);
    rig.run(Duration::from_secs(5));
    let name = "orders".to_owned();
    let settings = LogSettings::default();
    let log = Log { name: name.clone(), partitions: 1, replicas: 1, settings };
    let create = OperatorRequest::CreateLog { log };
    assert_eq!(rig.operate(0, create.clone()), Ok(()));
    assert_eq!(rig.operate(0, OperatorRequest::DeleteLog { name, id: LogId(1) }), Ok(()));

    rig.now = rig.now + Duration::from_secs(10);
    rig.run(Duration::from_secs(3));
    assert!(rig.operate(0, create.clone()).is_err(), "only 3.5 seconds have really passed");
    rig.run(Duration::from_secs(2));
    assert_eq!(rig.operate(0, create), Ok(()));
}

/// Asks a node to create the log `orders`, and does not wait for the answer.
fn ask_to_create(rig: &mut Rig, index: usize, call: u64) {
    let settings = LogSettings::default();
    let log = Log { name: "orders".to_owned(), partitions: 1, replicas: 3, settings };
    let conn = rig.dial(index);
    let request = OperatorRequest::CreateLog { log };
    rig.ask(index, conn, ClientRequest::Operate { call, request }, Bytes::new());
}

fn answers(rig: &Rig, wanted: u64) -> Vec<Result<(), OperatorRefusal>> {
    let answer = |(reply, _): &(ServerReply, Bytes)| match reply {
        ServerReply::Operated { call, result } if *call == wanted => Some(result.clone()),
        _ => None,
    };
    rig.heard.iter().filter_map(answer).collect()
}

#[test]
fn one_of_two_equal_creations_succeeds_across_a_change_of_coordinator() {
    for killed in 0..3 {
        let mut rig = Rig::new(3);
        rig.run(Duration::from_secs(10));
        let others = [(killed + 1) % 3, (killed + 2) % 3];
        // The voters get the write, but it is not committed before the node dies.
        others.into_iter().for_each(|index| rig.hang_disk(index));
        ask_to_create(&mut rig, others[0], 1);
        ask_to_create(&mut rig, others[1], 2);
        rig.kill(killed);
        others.into_iter().for_each(|index| rig.free_disk(index));
        rig.run(Duration::from_secs(6));

        let mut results = [answers(&rig, 1), answers(&rig, 2)].concat();
        results.sort_by_key(Result::is_err);
        let exists = OperatorRefusal::LogExists { name: "orders".to_owned() };
        assert_eq!(results, [Ok(()), Err(exists)], "node {killed} was killed");
    }
}

#[test]
fn a_call_that_is_sent_again_succeeds_at_any_node() {
    let mut rig = Rig::new(3);
    rig.run(Duration::from_secs(10));
    // Two attempts wait at one node, one waits at another, and the last one comes after the write.
    (0..3).for_each(|index| rig.hang_disk(index));
    [1, 1, 2].into_iter().for_each(|index| ask_to_create(&mut rig, index, 7));
    (0..3).for_each(|index| rig.free_disk(index));
    rig.run(Duration::from_secs(2));
    ask_to_create(&mut rig, 0, 7);
    rig.run(Duration::from_secs(1));
    assert_eq!(answers(&rig, 7), vec![Ok(()); 4]);
}

#[test]
fn a_call_that_is_sent_again_succeeds_before_the_upgrade_from_0_2_is_finished() {
    let mut rig = Rig::with(3, 3, |config| config.newest = Version::RELEASE_0_2);
    rig.run(Duration::from_secs(10));
    for index in 0..2 {
        ask_to_create(&mut rig, index, 7);
        rig.run(Duration::from_secs(1));
    }
    assert_eq!(answers(&rig, 7), [Ok(()), Ok(())]);
}
