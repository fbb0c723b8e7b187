//! Tests a client whose nodes resolve the name of its log differently.

use std::time::Duration;

use waltz_protocol::cluster::LogRefusal;
use waltz_protocol::id::{LogId, Mark};
use waltz_protocol::wire::ServerReply;

use super::rig::{Rig, began, view};
use crate::ClientConfig;

const OLD: LogId = LogId(1);
const NEW: LogId = LogId(2);

fn config() -> ClientConfig {
    ClientConfig::new(["n1", "n2"]).log("orders")
}

/// Node 1 has resolved the name to `OLD`, which node 2 serves. Both have been asked for a confirmation.
fn unconfirmed() -> Rig {
    let mut rig = Rig::with(config());
    rig.turn([]);
    rig.welcome(1, 1);
    let asked = rig.reply(1, ServerReply::Log { result: Ok(OLD) });
    assert_eq!(asked, [format!("#1 use orders {:?} Confirm", Some(OLD))]);
    rig.reply(1, ServerReply::Cluster(view(1, 2)));
    rig.turn([began(1, Ok(Mark::NONE))]);
    assert_eq!(rig.welcome(2, 2)[0], format!("#2 use orders {:?} Confirm", Some(OLD)));
    rig
}

/// The first request of a feed or companion of this client.
fn first_request_of_feed(client: &Rig) -> String {
    let mut feed = Rig::with(config());
    feed.machine = feed.machine.with_resolved_log(client.machine.resolved_log());
    feed.turn([]);
    feed.welcome(1, 1).remove(0)
}

#[test]
fn a_client_that_is_already_served_fails_if_another_log_had_the_name() {
    let mut rig = unconfirmed();
    rig.mounted(2, 1, 1);
    rig.make_ready(2, 1, 1, 0);
    let told = rig.reply(1, ServerReply::Log { result: Err(LogRefusal::Renamed) });
    assert!(told.iter().any(|one| one.contains("was renamed")), "{told:?}");
    assert!(rig.machine.is_spent());
}

#[test]
fn an_unconfirmed_client_fails_if_nodes_keep_denying_the_name() {
    let mut rig = unconfirmed();
    let denial = ServerReply::Log { result: Err(LogRefusal::Unknown) };
    rig.reply(1, denial.clone());
    assert!(!rig.machine.is_spent(), "the node may be lagging");
    rig.after(Duration::from_secs(1));
    let told = rig.reply(2, denial);
    assert!(told.iter().any(|one| one.contains("was renamed")), "{told:?}");
}

#[test]
fn a_confirmed_client_reconnects_if_a_late_answer_reports_a_later_rename() {
    let mut rig = unconfirmed();
    rig.reply(2, ServerReply::Log { result: Ok(OLD) });
    let told = rig.reply(1, ServerReply::Log { result: Err(LogRefusal::Renamed) });
    assert_eq!(told[0], "close #1: log orders was renamed");
    assert!(!rig.machine.is_spent());
}

#[test]
fn a_feed_inherits_the_id_and_asks_for_a_confirmation_until_its_client_has_one() {
    let mut rig = unconfirmed();
    assert_eq!(first_request_of_feed(&rig), format!("#1 use orders {:?} Confirm", Some(OLD)));
    rig.reply(2, ServerReply::Log { result: Ok(OLD) });
    assert_eq!(first_request_of_feed(&rig), format!("#1 use orders {:?} Lookup", Some(OLD)));
}

#[test]
fn the_first_of_two_different_answers_decides_the_log() {
    let mut rig = unconfirmed();
    let told = rig.reply(2, ServerReply::Log { result: Ok(NEW) });
    assert_eq!(told[0], "close #2: this node knows another log as orders");
    assert_eq!(rig.machine.log_number(), Some(OLD));
}
