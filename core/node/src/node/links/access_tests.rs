//! Tests which peers are let in, and which are turned away.

use waltz_protocol::access::{AccessRefusal, Bearer, TokenHash};
use waltz_protocol::id::PartitionId;
use waltz_protocol::wire::{ClientRequest, OperatorRequest};

use super::tests::{ACCEPTOR, CLUSTER, DIALLER, Rig, accepted_end, dialled_end};
use super::*;

fn rules() -> AccessConfig {
    let mut access = AccessConfig::default();
    access.allow(Bearer::Name("n1".into()), Role::Node);
    access.allow(Bearer::Name("reader".into()), Role::Reader);
    access.allow(Bearer::Token(TokenHash::of("secret")), Role::Admin);
    access
}

/// What an acceptor with rules answers to a hello by whoever has this certificate.
fn greeted(name: Option<&str>, who: Who, newest: Version) -> (Rig, Message) {
    let mut rig = Rig::with_access(ACCEPTOR, Version::NEWEST, rules());
    let shown = Shown::of(name.map(|name| [name].into_iter().collect()), None);
    rig.step(|links, cx, events| links.on_opened(cx, accepted_end(), shown, events));
    let hello = Hello { oldest: Version::PREVIOUS, newest, cluster: Some(CLUSTER), who };
    rig.receive(accepted_end(), &Message::Hello(hello));
    let answer = rig.effects.iter().find_map(|effect| match effect {
        Effect::Send { frame, .. } => Some(Message::decode(&frame.head).expect("sound")),
        _ => None,
    });
    (rig, answer.expect("a hello is answered"))
}

#[test]
fn only_who_has_the_role_speaks_as_a_node() {
    let node = Who::Node(DIALLER);
    let (_, answer) = greeted(Some("n1"), node, Version::NEWEST);
    assert!(matches!(answer, Message::Welcome(_)), "{answer:?}");
    for name in [None, Some("reader")] {
        let (mut rig, answer) = greeted(name, node, Version::NEWEST);
        let refusal = AccessRefusal::NotANode;
        assert_eq!(answer, Message::Refused(Refusal::Access(refusal)));
        assert_eq!(rig.closed(), [refusal.to_string()]);
        // What comes after it is not heard.
        rig.receive(accepted_end(), &Message::Ping);
        assert_eq!(rig.sent(), []);
    }
}

#[test]
fn a_client_without_a_role_is_let_in_only_if_it_can_present_a_token() {
    let client = Who::Client(ClientId(5));
    let (_, answer) = greeted(Some("reader"), client, Version::PREVIOUS);
    assert!(matches!(answer, Message::Welcome(_)), "{answer:?}");
    let (mut rig, answer) = greeted(None, client, Version::NEWEST);
    assert!(matches!(answer, Message::Welcome(_)), "{answer:?}");
    assert!(!rig.links.rights(accepted_end()).is_client());

    rig.step(|links, cx, events| {
        links.authenticate(cx, accepted_end(), TokenHash::of("secret"), events)
    });
    assert!(rig.links.rights(accepted_end()).may(Role::Admin));
    assert!(!rig.links.rights(accepted_end()).may(Role::Node));
    rig.step(|links, cx, events| {
        links.authenticate(cx, accepted_end(), TokenHash::of("secre"), events)
    });
    assert_eq!(rig.closed(), [AccessRefusal::Token.to_string()]);
    assert!(!rig.links.rights(accepted_end()).is_client(), "it is gone");
}

/// What is long takes up much before anything can be said of it.
#[test]
fn of_clients_only_operators_say_anything_long() {
    let loads = (0..9000).map(|one| (PartitionId(one), 7)).collect();
    let request = ClientRequest::Operate { call: 1, request: OperatorRequest::SetLoads { loads } };
    let frame = Message::Client(request).framed(Bytes::new()).expect("it fits");
    for (is_admin, heard) in [(true, 1), (false, 0)] {
        let (mut rig, _) = greeted(Some("reader"), Who::Client(ClientId(5)), Version::NEWEST);
        rig.step(|links, cx, events| {
            if is_admin {
                links.authenticate(cx, accepted_end(), TokenHash::of("secret"), events);
            }
            links.on_received(cx, accepted_end(), frame.clone(), events);
            let messages = events.iter().filter(|event| matches!(event, LinkEvent::Message(..)));
            assert_eq!(messages.count(), heard);
        });
        assert_eq!(rig.closed().is_empty(), is_admin);
    }
}

#[test]
fn no_hello_is_said_to_who_is_no_node() {
    for (name, hellos) in [("n1", 1), ("reader", 0)] {
        let mut rig = Rig::with_access(DIALLER, Version::NEWEST, rules());
        let shown = Shown::of(Some([name].into_iter().collect()), None);
        rig.step(|links, cx, events| {
            events.extend(links.want(cx, Peer::Node(ACCEPTOR), &Address("there".to_owned())));
            links.on_opened(cx, dialled_end(), shown, events);
        });
        assert_eq!(rig.sent().len(), hellos, "{name}");
    }
}

#[test]
fn only_a_node_that_is_let_in_is_bounded_no_longer() {
    let node = Who::Node(DIALLER);
    let client = Who::Client(ClientId(5));
    for (name, who, is_lifted) in [
        ("n1", node, true),
        ("reader", node, false),
        ("reader", client, false),
        ("n1", client, false),
    ] {
        let (rig, answer) = greeted(Some(name), who, Version::NEWEST);
        let lifted = Effect::LiftBounds { conn: accepted_end() };
        assert_eq!(rig.effects.contains(&lifted), is_lifted, "{name} as {who:?}: {answer:?}");
    }
}

#[test]
fn a_client_with_a_role_in_some_log_is_let_in() {
    let mut rules = AccessConfig::default();
    let some = "some".parse().expect("a log");
    rules.allow_in(some, Bearer::Name("reader".into()), Role::Writer).expect("by log");
    let (mut rig, _) = greeted(Some("reader"), Who::Client(ClientId(5)), Version::NEWEST);
    rig.step(|links, _, _| links.set_access(rules));
    let rights = rig.links.rights(accepted_end());
    assert!(rights.is_client() && !rights.may(Role::Reader));
    assert!(rig.links.may_in(accepted_end(), "some", Role::Writer));
    assert!(!rig.links.may_in(accepted_end(), "default", Role::Reader));
}

#[test]
fn new_rules_are_about_those_who_are_connected_too() {
    let client = Who::Client(ClientId(5));
    let (mut reader, _) = greeted(Some("reader"), client, Version::NEWEST);
    let (mut admin, _) = greeted(None, client, Version::NEWEST);
    admin.step(|links, cx, events| {
        links.authenticate(cx, accepted_end(), TokenHash::of("secret"), events)
    });
    let mut others = AccessConfig::default();
    others.allow(Bearer::Name("reader".into()), Role::Writer);
    for rig in [&mut reader, &mut admin] {
        rig.step(|links, _, _| links.set_access(others.clone()));
        assert!(rig.closed().is_empty(), "nobody is cut off");
    }
    assert!(reader.links.rights(accepted_end()).may(Role::Writer));
    assert!(!admin.links.rights(accepted_end()).is_client(), "its token has no role any more");
    admin.step(|links, _, _| links.set_access(rules()));
    assert!(admin.links.rights(accepted_end()).may(Role::Admin), "it was shown once");
}

#[test]
fn clients_beyond_the_bound_are_told_so_and_nodes_find_a_place() {
    let config = LinkConfig { clients: 2, ..LinkConfig::default() };
    let mut rig = Rig::with_access(ACCEPTOR, Version::NEWEST, AccessConfig::default());
    rig.links = Links::new(
        ACCEPTOR,
        CLUSTER,
        Version::PREVIOUS..=Version::NEWEST,
        config,
        AccessConfig::default(),
    );
    let client = Who::Client(ClientId(5));
    let full = Message::Refused(Refusal::Full { most: 2 });
    for number in 0..2 {
        assert!(matches!(greet(&mut rig, number, client), Message::Welcome(_)));
    }
    assert_eq!(greet(&mut rig, 2, client), full);
    assert!(matches!(greet(&mut rig, 3, Who::Node(DIALLER)), Message::Welcome(_)));
    assert_eq!(greet(&mut rig, 4, client), full);
    rig.step(|links, cx, events| links.on_closed(cx, ConnectionId::accepted(0), "reset", events));
    assert!(matches!(greet(&mut rig, 5, client), Message::Welcome(_)), "a place is free");
}

/// The answer to a hello on one more connection.
fn greet(rig: &mut Rig, number: u64, who: Who) -> Message {
    let conn = ConnectionId::accepted(number);
    rig.step(|links, cx, events| links.on_opened(cx, conn, Shown::default(), events));
    let oldest = Version::PREVIOUS;
    let newest = Version::NEWEST;
    rig.receive(conn, &Message::Hello(Hello { oldest, newest, cluster: None, who }));
    rig.sent().pop().expect("a hello is answered")
}
