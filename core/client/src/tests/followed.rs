//! Tests that the client follows one log and no other.

use waltz_protocol::id::{CreationId, MountId};
use waltz_protocol::wire::{MountRefusal, ServerReply};

use super::rig::{P, Rig, applied, began, followed, mark, seconds, view};
use crate::testing::OTHER;
use crate::{FeedStart, Start};

const LOG: CreationId = CreationId(0xa);
const ANOTHER: CreationId = CreationId(0xb);

/// A client that is connected to a server, and has asked its application for its high-water mark.
fn asked() -> Rig {
    let mut rig = Rig::new();
    rig.turn([]);
    rig.welcome(1, 1);
    rig.reply(1, ServerReply::Cluster(view(1, 1)));
    rig
}

fn stored(to: u64, log: CreationId) -> Result<FeedStart, String> {
    Ok(FeedStart { start: Start::After(mark(to)), log: Some(log) })
}

#[test]
fn a_mount_request_carries_the_log_id() {
    let mut rig = asked();
    assert_eq!(
        rig.turn([began(1, stored(5, LOG))])[1],
        "#1 mount m1 g1 after 4 of 000000000000000a credit 4194304"
    );
    assert_eq!(rig.mounted_log(1, LOG), [""; 0], "the application knows it");
}

#[test]
fn a_database_that_follows_another_log_fails_permanently_and_nothing_is_appended() {
    let mut rig = asked();
    rig.turn([began(1, stored(5, LOG))]);
    let append = rig.append();
    rig.turn([append]);
    let reason = MountRefusal::OtherLog { client: LOG, log: ANOTHER };
    let told = rig.reply(1, ServerReply::Unmounted { partition: P, mount: MountId(1), reason });
    let why = "its database follows log 000000000000000a, but the server has log 000000000000000b";
    assert!(told[0].starts_with(&format!("report Error: {why}")), "{told:?}");
    assert!(told[1].starts_with(&format!("c1 failed: {why}")), "{told:?}");
    assert_eq!(told[2..], ["broken 1"]);
    assert_eq!(rig.after(seconds(60)).iter().filter(|one| one.contains("mount")).count(), 0);
    let submit = rig.submit();
    assert!(rig.turn([submit])[0].starts_with(&format!("c2 failed: {why}")));
}

#[test]
fn an_application_without_a_log_id_stores_it_before_applying_or_appending() {
    let mut rig = asked();
    rig.turn([began(1, Ok(mark(0)))]);
    let append = rig.append();
    rig.turn([append]);
    assert_eq!(rig.mounted_log(1, LOG), ["follow 000000000000000a"]);
    assert_eq!(rig.feed(1, 1, 0, &[(OTHER, 0)]), [""; 0], "nothing is applied yet");
    assert_eq!(rig.make_ready(1, 1, 1, 1), [""; 0], "nor appended");
    assert_eq!(
        rig.turn([followed(1, Ok(()))]),
        ["#1 append m1 e1 [\"0@none\"]", "apply 0..=0 own []"]
    );
    rig.turn([applied(1)]);
    rig.closed(1);
    rig.after(seconds(1));
    let told = rig.welcome(2, 1);
    let again = "#2 mount m2 g1 after 0 of 000000000000000a credit 4194304";
    assert!(told.iter().any(|one| one == again), "{told:?}");
}

/// A client that has received up to id 3 and applied up to id 1 learns that its log forked after `shared` transactions.
fn forked(shared: u64) -> (Rig, Vec<String>) {
    let mut rig = asked();
    rig.turn([began(1, stored(0, LOG))]);
    rig.mounted_log(1, LOG);
    rig.feed(1, 1, 0, &[(OTHER, 0), (OTHER, 1)]);
    rig.turn([applied(2)]);
    rig.feed(1, 1, 2, &[(OTHER, 2), (OTHER, 3)]);
    let reason = MountRefusal::Forked { client: LOG, log: ANOTHER, shared: mark(shared) };
    let told = rig.reply(1, ServerReply::Unmounted { partition: P, mount: MountId(1), reason });
    (rig, told)
}

#[test]
fn a_client_that_received_nothing_beyond_a_fork_continues_in_the_new_log() {
    let (mut rig, told) = forked(4);
    assert_eq!(told, ["follow 000000000000000b instead of 000000000000000a after 3"]);
    let meanwhile = rig.after(seconds(1));
    assert!(!meanwhile.iter().any(|one| one.contains("mount")), "{meanwhile:?}");
    let told = rig.turn([followed(1, Ok(()))]);
    assert!(told[0].starts_with("#1 mount m2 g1 after 3 of 000000000000000b"), "{told:?}");
}

#[test]
fn buffered_transactions_beyond_a_fork_are_discarded() {
    let (mut rig, told) = forked(3);
    assert_eq!(told, ["detach", "begin 2"]);
    let told = rig.turn([began(2, stored(2, LOG))]);
    assert_eq!(
        told,
        ["attached at 1", "follow 000000000000000b instead of 000000000000000a after 2"]
    );
    let told = rig.turn([followed(2, Ok(()))]);
    assert_eq!(told[0], "#1 mount m2 g1 after 1 of 000000000000000b credit 4194304");
}

#[test]
fn an_application_that_applied_beyond_a_fork_fails_with_the_fork_position() {
    let (mut rig, _) = forked(3);
    let told = rig.turn([began(2, stored(4, LOG))]);
    let why = "its database follows log 000000000000000a, which was recovered by force or restored, \
               and continues as log 000000000000000b after 2;";
    assert!(told[0].starts_with(&format!("report Error: {why}")), "{told:?}");
    assert_eq!(told[1..], ["broken 2"]);
}

#[test]
fn a_database_that_other_instances_advanced_beyond_a_fork_fails_permanently() {
    let (mut rig, _) = forked(4);
    let told = rig.turn([followed(1, Err("it is further".to_owned()))]);
    assert_eq!(told[1..], ["detach", "begin 2"]);
    let told = rig.turn([began(2, Ok(mark(5)))]);
    assert_eq!(told[1..], ["broken 2"], "it names no log, and is known to follow the former one");
}

#[test]
fn an_application_that_cannot_store_the_log_id_is_asked_for_its_mark_again() {
    let mut rig = asked();
    rig.turn([began(1, Ok(mark(0)))]);
    rig.mounted_log(1, LOG);
    rig.feed(1, 1, 0, &[(OTHER, 0)]);
    rig.make_ready(1, 1, 1, 1);
    let told = rig.turn([followed(1, Err("another log is stored".to_owned()))]);
    assert_eq!(told[0], "#1 unmount m1");
    assert!(told[1].ends_with("another log is stored"), "{told:?}");
    assert_eq!(told[2..], ["detach", "begin 2"]);
    assert_eq!(rig.turn([followed(1, Ok(()))]), [""; 0], "an old answer");
    rig.turn([began(2, stored(7, ANOTHER))]);
    let told = rig.after(seconds(1));
    let again = "#1 mount m2 g1 after 6 of 000000000000000b credit 4194304";
    assert!(told.iter().any(|one| one == again), "{told:?}");
}
