//! Tests the connections of two nodes against each other: version negotiation and refusals.

use waltz_io::Tickets;
use waltz_protocol::time::Random;
use waltz_protocol::wire::{UNFINISHED_UPGRADE, Welcome};

use super::*;

pub(super) const CLUSTER: ClusterKey = ClusterKey(7);
pub(super) const DIALLER: NodeId = NodeId(1);
pub(super) const ACCEPTOR: NodeId = NodeId(2);

/// The dialler's end of the one connection.
pub(super) fn dialled_end() -> ConnectionId {
    ConnectionId::dialed(0)
}

/// The acceptor's end.
pub(super) fn accepted_end() -> ConnectionId {
    ConnectionId::accepted(0)
}

/// The links of one node, and what they want done.
pub(super) struct Rig {
    pub(super) links: Links,
    random: Random,
    tickets: Tickets,
    pub(super) effects: Vec<Effect>,
    events: Vec<LinkEvent>,
}

impl Rig {
    fn new(node: NodeId, newest: Version) -> Self {
        Self::with_access(node, newest, AccessConfig::default())
    }

    pub(super) fn with_access(node: NodeId, newest: Version, access: AccessConfig) -> Self {
        let links =
            Links::new(node, CLUSTER, Version::RELEASE_0_1..=newest, LinkConfig::default(), access);
        let random = Random::new(1);
        let tickets = Tickets::default();
        Self { links, random, tickets, effects: Vec::new(), events: Vec::new() }
    }

    pub(super) fn step(
        &mut self,
        act: impl FnOnce(&mut Links, &mut Context<'_>, &mut Vec<LinkEvent>),
    ) {
        let Self { links, random, tickets, effects, events } = self;
        act(links, &mut Context { now: Time(1), time: None, random, tickets, effects }, events);
    }

    pub(super) fn receive(&mut self, conn: ConnectionId, message: &Message) {
        self.step(|links, cx, events| links.on_received(cx, conn, message.frame(), events));
    }

    /// What was sent since this was asked last.
    pub(super) fn sent(&mut self) -> Vec<Message> {
        let sent = self.effects.drain(..).filter_map(|effect| match effect {
            Effect::Send { frame, .. } => Some(Message::decode(&frame.head).expect("sound")),
            _ => None,
        });
        sent.collect()
    }

    /// Why connections were closed since anything was asked last.
    pub(super) fn closed(&mut self) -> Vec<String> {
        let closed = self.effects.drain(..).filter_map(|effect| match effect {
            Effect::Close { reason, .. } => Some(reason),
            _ => None,
        });
        closed.collect()
    }
}

/// A node that has dialled another one, and said hello.
fn dialled(newest: Version) -> (Rig, Message) {
    let mut dialler = Rig::new(DIALLER, newest);
    dialler.step(|links, cx, events| {
        let wanted = links.want(cx, Peer::Node(ACCEPTOR), &Address("there".to_owned()));
        assert_eq!(wanted, []);
        links.on_opened(cx, dialled_end(), Shown::default(), events);
    });
    let hello = dialler.sent().pop().expect("it says hello");
    (dialler, hello)
}

/// A dialler and an acceptor that speak up to these versions, after their hello.
fn connected(dialler: Version, acceptor: Version) -> (Rig, Rig) {
    let (mut dialler, hello) = dialled(dialler);
    let mut acceptor = Rig::new(ACCEPTOR, acceptor);
    acceptor
        .step(|links, cx, events| links.on_opened(cx, accepted_end(), Shown::default(), events));
    acceptor.receive(accepted_end(), &hello);
    let welcome = acceptor.sent().pop().expect("it is welcomed");
    dialler.receive(dialled_end(), &welcome);
    (dialler, acceptor)
}

#[test]
fn the_newest_common_version_is_spoken_in_both_directions() {
    let old = Version::PREVIOUS;
    let new = Version::NEWEST;
    for (here, there, agreed) in
        [(old, old, old), (old, new, old), (new, old, old), (new, new, new)]
    {
        let (dialler, acceptor) = connected(here, there);
        assert_eq!(dialler.events, [LinkEvent::Up(Peer::Node(ACCEPTOR))]);
        assert_eq!(dialler.links.links[&dialled_end()].version, agreed);
        assert_eq!(acceptor.links.links[&accepted_end()].version, agreed);
    }
}

#[test]
fn a_welcome_in_a_version_that_was_not_offered_is_not_taken() {
    for version in [0, 14, 16] {
        let (mut dialler, _) = dialled(Version::PREVIOUS);
        let welcome = Welcome { version: Version(version), cluster: CLUSTER, node: ACCEPTOR };
        dialler.receive(dialled_end(), &Message::Welcome(welcome));
        assert!(!dialler.links.is_up(Peer::Node(ACCEPTOR)));
        assert_eq!(dialler.closed(), ["it wants to speak a version that was not offered"]);
    }
}

#[test]
fn a_node_that_0_1_5_refuses_says_how_to_proceed() {
    let (mut dialler, hello) = dialled(Version::NEWEST);
    assert!(matches!(hello, Message::Hello(Hello { oldest: Version::PREVIOUS, .. })));
    let refusal = Refusal::Version { oldest: Version(5), newest: Version::RELEASE_0_1 };
    dialler.receive(dialled_end(), &Message::Refused(refusal));
    assert!(!dialler.links.is_up(Peer::Node(ACCEPTOR)));
    assert!(dialler.effects.iter().any(|effect| {
        matches!(effect, Effect::Report(report) if report.text.contains(UNFINISHED_UPGRADE))
    }));
}

#[test]
fn why_a_peer_is_not_reached_is_said_at_once_and_then_rarely() {
    let mut dialler = Rig::new(DIALLER, Version::NEWEST);
    dialler.step(|links, cx, _| {
        links.want(cx, Peer::Coordinator, &Address("there".to_owned()));
    });
    let reports = |rig: &mut Rig| {
        let reports = rig.effects.drain(..).filter_map(|effect| match effect {
            Effect::Report(report) => Some(report.text),
            _ => None,
        });
        reports.collect::<Vec<_>>()
    };
    let fail = |dialler: &mut Rig, dial, reason: &str| {
        dialler.step(|links, cx, events| {
            links.on_refused(cx, ConnectionId::dialed(dial), reason, events);
            cx.now = Time(u64::MAX / 2);
            links.redial(cx);
        });
    };
    fail(&mut dialler, 0, "wrong port");
    assert_eq!(reports(&mut dialler), ["the coordinator is unreachable: wrong port"]);
    fail(&mut dialler, 1, "wrong port");
    assert_eq!(reports(&mut dialler), [""; 0]);
    fail(&mut dialler, 2, "expired");
    assert_eq!(reports(&mut dialler), ["the coordinator is unreachable: expired"]);
}
