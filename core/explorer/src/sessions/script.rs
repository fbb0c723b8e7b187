//! The command language of replication test transcripts. Lines that start with `>` are commands, the indented lines
//! below them are their effects, and `#` starts a comment.
//!
//! ```text
//! > open s1                 a server begins a session and reaches every node, or those named
//! > open s2 at n2           the same, on n2; the others are on n1
//! > append s1 3             three more records
//! > confirm s1 7            a quorum round begins
//! > read s1 0..4            committed records are wanted
//! > cut s1 n2 / link s1 n2  a connection is lost with all that was on it / made anew
//! > reset s1 n2             a connection is lost, and its requests may still arrive
//! > stop s1                 the session's server dies
//! > crash n2 / swap n2      power is lost / and the node comes back with its other disk
//! > kill n2 1               power is lost once one more entry is durable, and no session notices yet
//! > deliver s1 n2 1         one message on its way to the other arrives; without a number all do
//! > exchange s1 n2          the next request arrives, the node syncs and reads, and its answers arrive
//! > late s1 n2              the requests of connections that were lost arrive
//! > late s1 n2 1 of 2       one request of the second such connection arrives
//! > repeat s1 n2            the next request on its way will arrive twice
//! > sync n2 1               one entry that the node wrote becomes durable; or all
//! > finish read n2          the node's oldest read ends
//! > fail read n2            the node's oldest read fails
//! > run n1 n2               messages and syncs at these nodes (or all) until nothing is left
//! > settle n1 n2            the same, and only what servers and operators hear is written down
//! > aim s1 n1 n3 n4         these should be the replicas (their present disks)
//! > trim s1 5               records up to here are wanted no more
//! > spare n4                a node that is no replica
//! > empty n3 s1             a node empties its replica, because the set of this session does not name it
//! > rot n2 3                a bit of a stored record flips
//! > full n2 / room n2       a node's disk has no room for records / has room again
//! > suspect n2 4            a crash, after which only four entries can be read
//! > recover s2 n1           an operator has a session begin with these nodes alone
//! > wait 100                milliseconds
//! > wait s1                 as long as the session waits for; for nobody else any time passes
//! > limit window 300        bytes; also keep and run, for sessions opened later
//! ```

use std::time::Duration;

use waltz_protocol::id::{Mark, NodeId, ReplicaSet, TransactionId};

use super::cluster::{Cluster, Connection};
use super::event::Event;
use super::outages::Loss;

/// Does what a command says. What comes of it is left in the cluster's events.
pub(super) fn obey(cluster: &mut Cluster, command: &str) {
    let words: Vec<&str> = command.split(' ').collect();
    match words[..] {
        ["open", session, "at", server] => open(cluster, session, server, &[]),
        ["open", session, ref nodes @ ..] => open(cluster, session, "n1", nodes),
        ["stop", session] => cluster.stop(epoch(session), Loss::Everything),
        ["append", session, count] => cluster.append(epoch(session), number(count)),
        ["confirm", session, round] => cluster.confirm(epoch(session), number(round)),
        ["read", session, ids] => {
            let (first, last) = ids.split_once("..").expect("a range");
            let to = Mark::at(TransactionId(number(last)));
            cluster.read(epoch(session), 1, TransactionId(number(first)), to);
        }
        ["cut", session, node] => {
            cluster.cut(epoch(session), node_of(node), Loss::Everything);
        }
        ["reset", session, node] => {
            cluster.cut(epoch(session), node_of(node), Loss::AnswersOnly);
        }
        ["link", session, node] => cluster.link(epoch(session), node_of(node)),
        ["crash", node] => cluster.crash(node_of(node)),
        ["kill", node, kept] => cluster.kill(node_of(node), number(kept) as usize),
        ["swap", node] => cluster.swap_disk(node_of(node)),
        ["deliver", from, to, ref count @ ..] => deliver(cluster, from, to, at_most(count)),
        ["exchange", session, node] => cluster.exchange(epoch(session), node_of(node)),
        ["late", session, node, count, "of", which] => {
            let lost = cluster.lost(epoch(session), node_of(node));
            cluster.deliver_requests(lost[number(which) as usize - 1], number(count) as usize);
        }
        ["late", session, node] => {
            for lost in cluster.lost(epoch(session), node_of(node)) {
                cluster.deliver_requests(lost, usize::MAX);
            }
        }
        ["repeat", session, node] => cluster.repeat(epoch(session), node_of(node)),
        ["sync", node, ref count @ ..] => cluster.sync(node_of(node), at_most(count)),
        ["finish", "read", node] => cluster.finish_read(node_of(node)),
        ["fail", "read", node] => cluster.fail_read(node_of(node)),
        ["aim", session, ref nodes @ ..] => {
            let members = nodes.iter().map(|node| cluster.nodes[&node_of(node)].member);
            let target = ReplicaSet(members.collect());
            cluster.aim(epoch(session), Some(target));
        }
        ["trim", session, id] => cluster.trim(epoch(session), Mark::at(TransactionId(number(id)))),
        ["spare", node] => cluster.add_spare(node_of(node)),
        ["empty", node, session] => {
            let set = cluster.sessions[&epoch(session)].set().clone();
            cluster.empty(node_of(node), &set);
        }
        ["rot", node, id] => cluster.corrupt(node_of(node), TransactionId(number(id))),
        [space @ ("full" | "room"), node] => cluster.fill(node_of(node), space == "full"),
        ["suspect", node, count] => cluster.suspect(node_of(node), number(count) as usize),
        ["recover", session, ref nodes @ ..] => {
            let survivors: Vec<_> = nodes.iter().map(|node| node_of(node)).collect();
            cluster.recover(epoch(session), &survivors);
        }
        ["wait", session] if session.starts_with('s') => cluster.expire(epoch(session)),
        ["wait", pause] => cluster.wait(Duration::from_millis(number(pause))),
        ["limit", what, bytes] => limit(cluster, what, number(bytes) as usize),
        ["run" | "settle", ref nodes @ ..] => {
            let nodes = named(cluster, nodes);
            assert!(cluster.settle(&nodes), "it never ends");
        }
        _ => panic!("no such command: {command}"),
    }
}

/// What came of a command, in words, since the events were last taken.
pub(super) fn effects(cluster: &mut Cluster, command: &str) -> Vec<String> {
    let is_short = command.starts_with("settle");
    let told = |event: &Event| matches!(event, Event::Said { .. } | Event::Reported { .. });
    let events = std::mem::take(&mut cluster.events).into_iter();
    events.filter(|event| !is_short || told(event)).map(|event| event.text()).collect()
}

/// Does what a command says, and tells what came of it.
pub(crate) fn play(cluster: &mut Cluster, command: &str) -> Vec<String> {
    obey(cluster, command);
    effects(cluster, command)
}

fn open(cluster: &mut Cluster, session: &str, server: &str, nodes: &[&str]) {
    cluster.open(epoch(session), node_of(server));
    for node in named(cluster, nodes) {
        cluster.link(epoch(session), node);
    }
}

/// Messages over the connection that the session has; over those it has lost if it has none.
fn deliver(cluster: &mut Cluster, from: &str, to: &str, count: usize) {
    let is_answer = from.starts_with('n');
    let (session, node) = if is_answer { (to, from) } else { (from, to) };
    let epoch = epoch(session);
    let node = node_of(node);
    let is_linked = cluster.is_linked(epoch, node);
    let is_it = |c: &Connection| (c.epoch, c.node, c.is_up) == (epoch, node, is_linked);
    for number in cluster.connections_of(is_it) {
        match is_answer {
            true => cluster.deliver_answers(number, count),
            false => cluster.deliver_requests(number, count),
        }
    }
}

/// A count that may be left out.
fn at_most(words: &[&str]) -> usize {
    words.first().map_or(usize::MAX, |word| number(word) as usize)
}

fn limit(cluster: &mut Cluster, what: &str, bytes: usize) {
    match what {
        "window" => cluster.config.window_bytes = bytes,
        "keep" => cluster.config.keep_bytes = bytes,
        "run" => cluster.config.run_bytes = bytes,
        _ => panic!("no such limit: {what}"),
    }
}

fn number(word: &str) -> u64 {
    word.parse().unwrap_or_else(|_| panic!("no number: {word}"))
}

pub(super) fn epoch(word: &str) -> u64 {
    number(word.strip_prefix('s').expect("a session"))
}

fn node_of(word: &str) -> NodeId {
    NodeId(number(word.strip_prefix('n').expect("a node")) as u32)
}

/// The nodes named, or all.
fn named(cluster: &Cluster, words: &[&str]) -> Vec<NodeId> {
    match words {
        [] => cluster.nodes.keys().copied().collect(),
        words => words.iter().map(|word| node_of(word)).collect(),
    }
}
