//! Tests a client whose nodes resolve the name of its log differently.

use waltz_protocol::cluster::LogRefusal;
use waltz_protocol::id::{LogId, Mark};
use waltz_protocol::wire::ServerReply;

use super::rig::{Rig, began, view};
use crate::ClientConfig;

const OLD: LogId = LogId(1);
const NEW: LogId = LogId(2);

/// Node 1 resolves the name to `OLD`. Node 2 serves that log, and resolves the name to `result`.
fn mounting(result: Result<LogId, LogRefusal>) -> Rig {
    let mut rig = Rig::with(ClientConfig::new(["n1"]).log("orders"));
    rig.turn([]);
    rig.welcome(1, 1);
    rig.reply(1, ServerReply::Log { result: Ok(OLD) });
    rig.reply(1, ServerReply::Cluster(view(1, 2)));
    rig.turn([began(1, Ok(Mark::NONE))]);
    assert_eq!(rig.welcome(2, 2)[0], "#2 use orders None");
    rig.reply(2, ServerReply::Log { result });
    rig.reply(2, ServerReply::Log { result: Ok(OLD) });
    rig
}

#[test]
fn a_client_fails_if_its_server_knows_another_log_by_the_name() {
    let mut rig = mounting(Ok(NEW));
    let told = rig.mounted(2, 1, 1);
    assert!(told.iter().any(|one| one.contains("was renamed")), "{told:?}");
    assert!(rig.machine.is_spent());
}

#[test]
fn a_log_is_confirmed_even_after_a_rename_if_no_other_log_has_the_name() {
    for result in [Ok(OLD), Err(LogRefusal::Unknown)] {
        let mut rig = mounting(result);
        rig.mounted(2, 1, 1);
        assert_eq!(rig.machine.confirmed_log(), None);
        rig.make_ready(2, 1, 1, 0);
        assert_eq!(rig.machine.confirmed_log(), Some(OLD));
    }
}

#[test]
fn the_first_of_two_different_answers_decides_the_log() {
    let mut rig = Rig::with(ClientConfig::new(["n1", "n2"]).log("orders"));
    rig.turn([]);
    rig.welcome(1, 1);
    rig.reply(1, ServerReply::Log { result: Ok(NEW) });
    let told = rig.reply(1, ServerReply::Log { result: Ok(OLD) });
    assert_eq!(told[0], "close #1: this node knows another log as orders");
    assert_eq!(rig.machine.log_number(), Some(NEW));
}
