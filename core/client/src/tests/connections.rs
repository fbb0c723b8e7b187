//! Tests how the client finds the cluster, and notices that a node is gone.

use std::time::Duration;

use bytes::Bytes;
use waltz_protocol::access::AccessRefusal;
use waltz_protocol::cluster::LogRefusal;
use waltz_protocol::id::{ClusterKey, LogId, Mark, NodeId};
use waltz_protocol::net::Address;
use waltz_protocol::wire::{ClusterView, Frame, Message, Refusal, ServerReply, Version};

use super::rig::{Rig, began, conn, seconds, view};
use crate::{ClientConfig, ClientEffect, ClientInput};

#[test]
fn addresses_are_dialled_in_turn_with_pauses() {
    let mut rig = Rig::new();
    assert_eq!(rig.turn([]), ["dial #1 n1"]);
    assert_eq!(rig.closed(1), ["dial #2 n2"]);
    assert_eq!(rig.closed(2), [""; 0], "both have just failed");
    assert_eq!(rig.after(seconds(1)), ["dial #3 n1"]);
    assert_eq!(rig.turn([ClientInput::Opened { conn: conn(3) }]), ["#3 hello"]);
    assert_eq!(
        rig.after(seconds(3)),
        [
            "close #3: no sign of life",
            "report Warning: no node is reachable, so calls wait: n1: no sign of life",
            "dial #4 n2",
        ]
    );
}

#[test]
fn an_address_that_hangs_does_not_hold_up_those_that_answer() {
    let mut rig = Rig::with(ClientConfig::new(["n1", "n2", "n3"]));
    assert_eq!(rig.turn([]), ["dial #1 n1"]);
    assert_eq!(rig.turn([ClientInput::Opened { conn: conn(1) }]), ["#1 hello"]);
    assert_eq!(rig.after(Duration::from_millis(250)), ["dial #2 n2"]);
    assert_eq!(rig.after(Duration::from_millis(100)), [""; 0]);
    assert_eq!(rig.after(Duration::from_millis(150)), ["dial #3 n3"]);
    let told = rig.welcome(2, 2);
    assert_eq!(told, ["#2 describe", "close #1: no longer needed", "close #3: no longer needed"]);
}

/// The only inputs are the timers that the machine asks for, as when all machines are switched off.
#[test]
fn every_address_is_dialled_in_time_when_no_dial_completes() {
    for (count, timeout) in [(2, seconds(3)), (20, seconds(3)), (3, Duration::from_millis(200))] {
        let addresses = (0..count).map(|number| format!("n{number}"));
        let mut rig = Rig::with(ClientConfig::new(addresses).connect_timeout(timeout));
        let deadline = rig.now + timeout / 2;
        let mut dialled = 0;
        while rig.now <= deadline {
            let now = rig.now;
            let mut effects = Vec::new();
            for input in [ClientInput::Timer, ClientInput::EndOfTurn] {
                rig.machine.step(now, input, &mut effects);
            }
            for effect in effects {
                match effect {
                    ClientEffect::Connect { .. } => dialled += 1,
                    ClientEffect::WakeAt(time) => rig.now = time,
                    _ => {}
                }
            }
            assert!(rig.now > now, "the machine sets its timer");
        }
        assert_eq!(dialled, count, "within half of {timeout:?}");
    }
}

#[test]
fn the_client_requests_the_cluster_view_after_the_handshake_and_attaches_partitions() {
    let mut rig = Rig::new();
    rig.turn([]);
    let call = rig.call();
    assert_eq!(rig.turn([ClientInput::Describe { call, formed: true }]), [""; 0]);
    assert_eq!(rig.welcome(1, 1), ["#1 describe"]);
    let told = rig.reply(1, ServerReply::Cluster(view(1, 1)));
    assert_eq!(told, ["formed 1", "begin 1", "c1 cluster of 1"]);
}

#[test]
fn a_refused_handshake_fails_describe_with_the_reason() {
    let mut rig = Rig::new();
    rig.turn([]);
    let call = rig.call();
    rig.turn([ClientInput::Describe { call, formed: true }, ClientInput::Opened { conn: conn(1) }]);
    let refusal = Refusal::Version { oldest: Version(7), newest: Version(9) };
    let told = rig.received(1, &Message::Refused(refusal), Bytes::new());
    assert_eq!(told[1], format!("c1 unanswered: {refusal}"));
}

#[test]
fn denied_access_ends_a_partition_after_a_delay_only_if_configured() {
    for ends in [true, false] {
        let config = ClientConfig::new(["n1"]);
        let mut rig = Rig::ready_with(ClientConfig { ends_when_turned_away: ends, ..config });
        assert!(!rig.machine.is_spent());
        let refusal = Refusal::Access(AccessRefusal::Token);
        rig.received(1, &Message::Refused(refusal), Bytes::new());
        assert!(rig.machine.is_spent());
        let is_end =
            |told: &[String]| told.iter().any(|one| one.contains("denies this client access"));
        let told = rig.after(seconds(2));
        assert!(!is_end(&told), "another node may not have the new rules yet: {told:?}");
        let told = rig.after(seconds(1));
        assert_eq!(is_end(&told), ends, "{told:?}");
    }
}

#[test]
fn renaming_the_log_stops_a_client_with_log_while_named() {
    let mut rig = Rig::with(ClientConfig::new(["n1"]).log_while_named("orders"));
    rig.turn([]);
    assert_eq!(rig.welcome(1, 1), ["#1 use orders None Always", "#1 describe"]);
    rig.reply(1, ServerReply::Log { result: Ok(LogId(1)) });
    rig.reply(1, ServerReply::Cluster(view(1, 1)));
    assert_eq!(rig.machine.log_number(), Some(LogId(1)));
    let told = rig.reply(1, ServerReply::Log { result: Err(LogRefusal::Renamed) });
    assert!(told.iter().any(|one| one.contains("was renamed")), "{told:?}");
    assert!(rig.machine.is_spent());
}

#[test]
fn a_node_of_another_cluster_is_rejected() {
    let mut rig = Rig::with(ClientConfig::new(["n1"]).cluster(ClusterKey(6)));
    rig.turn([]);
    let call = rig.call();
    rig.turn([ClientInput::Describe { call, formed: true }]);
    let refusal = Refusal::Cluster(ClusterKey(5));
    assert_eq!(
        rig.welcome(1, 1),
        [format!("close #1: {refusal}"), format!("c1 unanswered: {refusal}")]
    );
}

#[test]
fn a_connect_timeout_reports_the_last_connection_error() {
    let mut rig = Rig::with(ClientConfig::new(["n1"]));
    let call = rig.call();
    rig.turn([ClientInput::Describe { call, formed: true }]);
    rig.closed(1);
    let told = rig.after(seconds(10));
    assert!(told.contains(&"c1 unanswered: no answer in time: n1: reset".to_owned()), "{told:?}");
}

#[test]
fn a_timeout_distinguishes_missing_metadata_from_a_cluster_without_partitions() {
    for (nodes, why) in
        [(1, "the cluster has no partitions yet"), (0, "does not know the cluster yet")]
    {
        let mut rig = Rig::with(ClientConfig::new(["n1"]));
        rig.turn([]);
        let call = rig.call();
        rig.turn([ClientInput::Describe { call, formed: true }]);
        rig.welcome(1, 1);
        let mut told = view(1, 1);
        told.partitions.clear();
        told.nodes.truncate(nodes);
        rig.reply(1, ServerReply::Cluster(told));
        let mut told = Vec::new();
        for _ in 0..10 {
            told.extend(rig.after(seconds(1)));
            rig.received(1, &Message::Pong, Bytes::new());
        }
        assert!(told.iter().any(|text| text.starts_with("c1") && text.contains(why)), "{told:?}");
    }
}

#[test]
fn a_silent_peer_is_pinged_and_then_disconnected() {
    let mut rig = Rig::ready();
    assert_eq!(rig.after(seconds(1)), ["#1 ping"]);
    assert_eq!(rig.received(1, &Message::Pong, Bytes::new()), [""; 0]);
    assert_eq!(rig.after(seconds(1)), ["#1 ping"]);
    assert_eq!(rig.after(seconds(1)), [""; 0], "asked once");
    let told = rig.after(seconds(1));
    assert_eq!(told[0], "close #1: no sign of life");
    assert_eq!(rig.received(1, &Message::Ping, Bytes::new()), [""; 0], "it is gone");
}

#[test]
fn pings_are_answered() {
    let mut rig = Rig::ready();
    assert_eq!(rig.received(1, &Message::Ping, Bytes::new()), ["#1 pong"]);
}

#[test]
fn an_undecodable_message_closes_the_connection_and_the_client_reconnects() {
    let mut rig = Rig::ready();
    let frame = Frame { head: Bytes::from_static(&[0xff; 9]), payload: Bytes::new() };
    let told = rig.turn([ClientInput::Received { conn: conn(1), frame }]);
    assert!(told[0].starts_with("close #1: message of 9 bytes can't be decoded"), "{told:?}");
    assert_eq!(told[1], "dial #2 n2", "the home moves on");
    rig.welcome(2, 2);
    let told = rig.after(seconds(1));
    assert!(told.contains(&"dial #3 n1".to_owned()), "the owner is dialled again: {told:?}");
}

#[test]
fn a_new_server_is_dialled_once_and_its_connection_can_become_the_home() {
    let mut rig = Rig::ready();
    assert_eq!(
        rig.reply(1, ServerReply::Cluster(view(2, 2))),
        ["dial #2 n2", "#1 unmount m1"],
        "the home stays"
    );
    assert_eq!(rig.welcome(2, 2), ["#2 describe", "#2 mount m2 g2 after none credit 4194304"]);
    assert_eq!(rig.closed(1), [""; 0], "the other one becomes the home");
}

#[test]
fn another_node_is_asked_for_its_view_while_the_server_is_unreachable() {
    let mut rig = Rig::ready();
    rig.reply(1, ServerReply::Cluster(view(2, 2)));
    assert_eq!(rig.closed(2), [""; 0]);
    let told = rig.after(seconds(1));
    assert!(told.contains(&"dial #3 n2".to_owned()), "the owner may be back: {told:?}");
    let mut wider = view(2, 2);
    wider.nodes[0].address = Address("n3".to_owned());
    rig.reply(1, ServerReply::Cluster(wider));
    let told = rig.after(seconds(1));
    assert!(told.contains(&"dial #4 n3".to_owned()), "another may know better: {told:?}");
}

/// Returns the view of a cluster whose only process advertises `n1`. Its last shard serves the partition.
fn one_process(shards: u32) -> ClusterView {
    let mut view = view(1, NodeId(1).of_shard(shards - 1).0);
    view.nodes = vec![view.nodes[0].clone(); shards as usize];
    for (shard, node) in (0..).zip(&mut view.nodes) {
        node.node = node.node.of_shard(shard);
        node.address = node.address.of_shard(shard);
    }
    view
}

/// Returns a client that has reached `node` at its only configured address, `mapped`, and mounts the partition.
fn reached_at_mapped(node: u32, view: ClusterView) -> (Rig, Vec<String>) {
    let mut rig = Rig::with(ClientConfig::new(["mapped"]));
    assert_eq!(rig.turn([]), ["dial #1 mapped"]);
    rig.welcome(1, node);
    let mut effects = rig.reply(1, ServerReply::Cluster(view));
    effects.extend(rig.turn([began(1, Ok(Mark::NONE))]));
    (rig, effects)
}

fn dialled(effects: &[String]) -> Vec<&str> {
    let dials = effects.iter().filter(|effect| effect.starts_with("dial "));
    dials.filter_map(|dial| dial.rsplit(' ').next()).collect()
}

#[test]
fn a_single_node_is_redialled_only_at_the_address_where_it_was_reached() {
    let (mut rig, _) = reached_at_mapped(1, one_process(1));
    let mut effects = rig.closed(1);
    for _ in 0..20 {
        effects.extend(rig.after(seconds(1)));
    }
    let addresses = dialled(&effects);
    assert!(addresses.len() > 2, "{effects:?}");
    assert!(addresses.iter().all(|address| *address == "mapped"), "{effects:?}");
}

#[test]
fn the_shards_of_a_single_process_are_dialled_at_the_address_where_it_was_reached() {
    let (mut rig, effects) = reached_at_mapped(1, one_process(2));
    assert_eq!(dialled(&effects), ["mapped/1"]);
    let effects = rig.welcome(2, 1001);
    assert!(effects.iter().any(|effect| effect.starts_with("#2 mount")), "{effects:?}");
}

#[test]
fn advertised_addresses_are_dialled_once_a_second_process_has_joined() {
    let (mut rig, _) = reached_at_mapped(1, one_process(1));
    rig.reply(1, ServerReply::Cluster(view(1, 1)));
    // `mapped` may be a load balancer, which could lead to node 2 next time.
    let effects = rig.closed(1);
    assert!(dialled(&effects).contains(&"n1"), "{effects:?}");
}

#[test]
fn the_address_of_a_node_that_is_still_joining_is_not_used_for_the_only_registered_node() {
    let (_, effects) = reached_at_mapped(2, one_process(1));
    assert_eq!(dialled(&effects), ["n1"]);
}

#[test]
fn an_unreachable_node_is_reported_to_other_nodes_only_while_it_is_live() {
    for is_live in [true, false] {
        let mut rig = Rig::ready();
        rig.closed(1);
        rig.welcome(2, 2);
        let mut cluster = view(2, 2);
        cluster.nodes[0].live = is_live;
        rig.reply(2, ServerReply::Cluster(cluster));
        rig.mounted(2, 2, 2);
        rig.make_ready(2, 2, 2, 0);
        let reported: Vec<_> = (1..=12)
            .filter(|_| {
                rig.received(2, &Message::Pong, Bytes::new());
                rig.after(seconds(1)).contains(&format!("#2 unreachable {}", NodeId(1)))
            })
            .collect();
        assert_eq!(reported, if is_live { &[7, 11][..] } else { &[] }, "seconds after the loss");
    }
}
