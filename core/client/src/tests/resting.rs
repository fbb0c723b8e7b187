//! Tests when an observer, or a feed with a batch interval, collects transactions, and when it must not.

use std::time::Duration;

use super::rig::{ME, OTHER, P, Rig, applied, mark, records};
use crate::{Attachment, ClientConfig, ClientInput};

const INTERVAL: Duration = Duration::from_millis(20);
const NOTHING: [&str; 0] = [];

/// Transaction 0 has just been applied, and transaction 1 is held back.
fn resting_with(config: ClientConfig) -> Rig {
    let mut rig = Rig::ready_with(config);
    rig.machine = rig.machine.with_batch_interval(INTERVAL);
    assert_eq!(receive(&mut rig, 0), ["apply 0..=0 own []"]);
    rig.turn([applied(1)]);
    assert_eq!(receive(&mut rig, 1), NOTHING);
    rig
}

fn resting() -> Rig {
    resting_with(ClientConfig::new(["n1", "n2"]))
}

fn observing() -> Rig {
    let mut rig = resting();
    rig.machine.set_observing(Attachment { partition: P, number: 1 }, true);
    rig
}

fn receive(rig: &mut Rig, id: u64) -> Vec<String> {
    rig.feed(1, 1, id, &[(OTHER, id)])
}

fn hurry(rig: &mut Rig, to: u64) -> Vec<String> {
    rig.machine.hurry(P, mark(to));
    rig.turn([])
}

#[test]
fn the_transactions_of_an_interval_form_one_batch() {
    let mut rig = resting();
    assert_eq!(rig.after(INTERVAL / 2), NOTHING);
    assert_eq!(receive(&mut rig, 2), NOTHING);
    assert_eq!(rig.after(INTERVAL / 2), ["apply 1..=2 own []"]);
}

#[test]
fn there_is_no_rest_after_a_slow_batch_or_a_quiet_time() {
    let mut rig = resting();
    rig.after(INTERVAL);
    receive(&mut rig, 2);
    rig.after(INTERVAL);
    assert_eq!(rig.turn([applied(2)]), ["apply 2..=2 own []"]);
    rig.turn([applied(3)]);
    rig.after(INTERVAL);
    assert_eq!(receive(&mut rig, 3), ["apply 3..=3 own []"]);
}

#[test]
fn a_waiting_caller_ends_the_rests_until_its_mark_is_applied() {
    let mut rig = resting();
    assert_eq!(hurry(&mut rig, 3), ["hurry to 2", "apply 1..=1 own []"]);
    rig.turn([applied(2)]);
    assert_eq!(receive(&mut rig, 2), ["apply 2..=2 own []"]);
    rig.turn([applied(3)]);
    assert_eq!(receive(&mut rig, 3), NOTHING);
}

#[test]
fn a_submission_ends_the_rest_and_decides_on_the_newest_state() {
    let mut rig = resting();
    assert_eq!(rig.after(INTERVAL * 3 / 4), NOTHING);
    let submission = rig.submit();
    assert_eq!(rig.turn([submission]), ["apply 1..=1 own []"]);
    assert_eq!(rig.turn([applied(2)]), ["execute c1 at 1"]);
}

#[test]
fn a_submission_does_not_wait_for_a_transaction_that_has_just_arrived() {
    let mut rig = resting();
    let submission = rig.submit();
    assert_eq!(rig.turn([submission]), ["execute c1 at 0"]);
}

#[test]
fn the_commit_of_an_own_append_ends_the_rest() {
    let mut rig = resting();
    let append = rig.append();
    rig.turn([append]);
    assert_eq!(rig.feed(1, 1, 2, &[(ME, 0)]), ["hurry to 2", "apply 1..=2 own [2=c1]"]);
}

#[test]
fn a_feed_that_workers_follow_does_not_rest() {
    assert_eq!(resting().turn([ClientInput::NeedRecords]), ["apply 1..=1 own []"]);
}

#[test]
fn half_of_a_full_batch_ends_the_rest() {
    let batch_bytes = 4 * records(0, &[(OTHER, 0)]).len() as u32;
    let mut rig = resting_with(ClientConfig { batch_bytes, ..ClientConfig::new(["n1", "n2"]) });
    assert_eq!(receive(&mut rig, 2), ["apply 1..=2 own []"]);
}

#[test]
fn an_observer_takes_only_what_the_other_instance_has_had_time_to_apply() {
    let mut rig = observing();
    assert_eq!(rig.after(INTERVAL), NOTHING);
    assert_eq!(rig.after(Duration::from_millis(90)), NOTHING);
    assert_eq!(receive(&mut rig, 2), NOTHING);
    assert_eq!(rig.after(INTERVAL), ["apply 1..=1 own []"]);
    assert_eq!(hurry(&mut rig, 2), ["hurry to 1"], "the running batch has to learn of the caller");
}

#[test]
fn a_caller_of_an_observer_does_not_wait_for_the_other_instance() {
    let mut rig = observing();
    rig.after(INTERVAL);
    receive(&mut rig, 2);
    assert_eq!(hurry(&mut rig, 3), ["hurry to 2", "apply 1..=2 own []"]);
}

#[test]
fn a_submission_waits_for_what_arrived_after_an_observer_had_set_its_batch_aside() {
    let mut rig = observing();
    rig.after(INTERVAL);
    receive(&mut rig, 2);
    assert_eq!(rig.after(Duration::from_millis(100)), ["apply 1..=1 own []"]);
    assert_eq!(rig.turn([applied(2)]), NOTHING);
    let submission = rig.submit();
    assert_eq!(rig.turn([submission]), ["apply 2..=2 own []"]);
    assert_eq!(rig.turn([applied(3)]), ["execute c1 at 2"]);
}
