//! Tests the failure detector by stepping node 1's connections to nodes 2 and 3 through periods of silence.

use waltz_io::Tickets;
use waltz_protocol::id::{CreationId, Epoch, Mark, SessionId, TransactionId};
use waltz_protocol::time::Random;
use waltz_protocol::wire::{ToReplica, Welcome};

use super::tests::CLUSTER;
use super::*;

const SUSPECT: NodeId = NodeId(2);
const WITNESS: NodeId = NodeId(3);

struct Watch {
    links: Links,
    now: Time,
    random: Random,
    tickets: Tickets,
    effects: Vec<Effect>,
    events: Vec<LinkEvent>,
}

impl Watch {
    /// Both are connected.
    fn new() -> Self {
        let config = LinkConfig::default();
        let links = Links::new(
            NodeId(1),
            CLUSTER,
            Version::PREVIOUS..=Version::NEWEST,
            config,
            AccessConfig::default(),
        );
        let random = Random::new(1);
        let tickets = Tickets::default();
        let effects = Vec::new();
        let events = Vec::new();
        let mut watch = Self { links, now: Time(1), random, tickets, effects, events };
        for (dial, node) in [SUSPECT, WITNESS].into_iter().enumerate() {
            watch.step(|links, cx, events| {
                links.want(cx, Peer::Node(node), &Address(node.to_string()));
                links.on_opened(cx, ConnectionId::dialed(dial as u64), Shown::default(), events);
            });
            let welcome = Welcome { version: Version::NEWEST, cluster: CLUSTER, node };
            watch.hear(node, &Message::Welcome(welcome));
        }
        watch
    }

    fn step(&mut self, act: impl FnOnce(&mut Links, &mut Context<'_>, &mut Vec<LinkEvent>)) {
        let Self { links, now, random, tickets, effects, events } = self;
        act(links, &mut Context { now: *now, time: None, random, tickets, effects }, events);
    }

    fn hear(&mut self, node: NodeId, message: &Message) {
        let conn = ConnectionId::dialed(u64::from(node.0) - 2);
        self.step(|links, cx, events| links.on_received(cx, conn, message.frame(), events));
    }

    /// Time passes while only these answer; the witness hears the suspect or does not.
    fn pass(&mut self, ms: u64, answering: &[NodeId], witness_hears: bool) {
        for _ in 0..ms / 25 {
            self.now = self.now + Duration::from_millis(25);
            self.effects.clear();
            self.step(|links, cx, events| links.on_timer(cx, events));
            let asked = std::mem::take(&mut self.effects);
            let is_asked = |effect: &Effect| match effect {
                Effect::Send { frame, .. } => {
                    Message::decode(&frame.head) == Ok(Message::AskHeard { node: SUSPECT })
                }
                _ => false,
            };
            for node in answering {
                self.hear(*node, &Message::Pong);
            }
            if asked.iter().any(is_asked) && answering.contains(&WITNESS) {
                let silence_ms = if witness_hears { 10 } else { 10_000 };
                self.hear(WITNESS, &Message::Heard { node: SUSPECT, silence_ms });
            }
        }
    }

    /// The suspect sends records, on a connection that it has dialled.
    fn work(&mut self) {
        let conn = ConnectionId::accepted(self.now.0);
        let version = Version::NEWEST;
        let cluster = Some(CLUSTER);
        let who = Who::Node(SUSPECT);
        let hello = Message::Hello(Hello { oldest: version, newest: version, cluster, who });
        let first = TransactionId::FIRST;
        let records = Message::ToReplica(ToReplica {
            partition: PartitionId(0),
            creation: CreationId(1),
            session: SessionId { epoch: Epoch(1), server: SUSPECT, nonce: 1 },
            request: ReplicaRequest::Append { first, count: 1, committed: Mark::NONE },
        });
        self.step(|links, cx, events| {
            links.on_opened(cx, conn, Shown::default(), events);
            links.on_received(cx, conn, hello.frame(), events);
            links.on_received(cx, conn, records.frame(), events);
        });
    }

    /// What this node would tell another one of the suspect's silence.
    fn testimony(&mut self) -> u32 {
        self.effects.clear();
        self.step(|links, cx, _| links.tell_heard(cx, ConnectionId::dialed(1), SUSPECT));
        let [Effect::Send { frame, .. }] = &self.effects[..] else { panic!("it answers once") };
        let Ok(Message::Heard { silence_ms, .. }) = Message::decode(&frame.head) else {
            panic!("it tells what it has heard")
        };
        silence_ms
    }

    fn lost(&self) -> Vec<NodeId> {
        let lost = self.events.iter().filter_map(|event| match event {
            LinkEvent::Lost(node, Loss::Silent, _) => Some(*node),
            _ => None,
        });
        lost.collect()
    }
}

#[test]
fn a_node_that_nobody_hears_is_lost_within_half_a_second() {
    let mut watch = Watch::new();
    watch.pass(1000, &[SUSPECT, WITNESS], true);
    watch.pass(400, &[WITNESS], false);
    assert_eq!(watch.lost(), []);
    watch.pass(150, &[WITNESS], false);
    assert_eq!(watch.lost(), [SUSPECT]);
}

#[test]
fn a_server_at_work_is_lost_within_a_quarter_of_a_second() {
    let mut watch = Watch::new();
    watch.work();
    watch.pass(1000, &[SUSPECT, WITNESS], true);
    watch.pass(175, &[WITNESS], false);
    assert_eq!(watch.lost(), []);
    watch.pass(50, &[WITNESS], false);
    assert_eq!(watch.lost(), [SUSPECT]);
}

#[test]
fn silence_before_the_work_began_and_after_it_ended_is_judged_calmly() {
    let mut watch = Watch::new();
    watch.pass(200, &[WITNESS], false);
    watch.work();
    watch.pass(150, &[WITNESS], false);
    watch.pass(11_000, &[SUSPECT, WITNESS], true);
    watch.pass(400, &[WITNESS], false);
    assert_eq!(watch.lost(), []);
}

#[test]
fn a_node_that_does_not_dial_a_server_reports_the_silence_of_the_accepted_connection() {
    let mut watch = Watch::new();
    watch.step(|links, cx, events| links.keep(cx, |peer| peer == Peer::Node(WITNESS), events));
    assert_eq!(watch.testimony(), u32::MAX);
    watch.work();
    watch.pass(50, &[WITNESS], true);
    assert_eq!(watch.testimony(), 50);
    watch.pass(450, &[WITNESS], true);
    assert_eq!(watch.testimony(), 500);
}

#[test]
fn a_server_that_was_late_before_gets_more_time() {
    let mut watch = Watch::new();
    watch.work();
    watch.pass(150, &[WITNESS], false);
    watch.pass(100, &[SUSPECT, WITNESS], true);
    watch.pass(300, &[WITNESS], false);
    assert_eq!(watch.lost(), []);
    watch.pass(100, &[WITNESS], false);
    assert_eq!(watch.lost(), [SUSPECT]);
}

#[test]
fn the_natural_silence_of_a_calm_watch_confirms_no_doubt_of_a_quick_one() {
    let mut watch = Watch::new();
    watch.pass(225, &[WITNESS], true);
    assert!(watch.testimony() < 200);
    watch.pass(75, &[WITNESS], true);
    assert_eq!(watch.testimony(), 300);
}

#[test]
fn giving_a_node_up_is_not_told_as_hearing_it() {
    let mut watch = Watch::new();
    watch.work();
    watch.pass(250, &[WITNESS], false);
    assert_eq!((watch.lost(), watch.testimony()), (vec![SUSPECT], 250));
}

#[test]
fn a_node_that_others_hear_is_not_lost() {
    let mut watch = Watch::new();
    watch.pass(2000, &[WITNESS], true);
    assert_eq!(watch.lost(), []);
}

#[test]
fn a_node_that_was_cut_off_itself_has_learned_nothing_of_others() {
    let mut watch = Watch::new();
    for _ in 0..3 {
        watch.pass(1500, &[], false);
        // The answer to what was asked meanwhile comes before the suspect is heard.
        watch.pass(25, &[WITNESS], true);
        watch.hear(WITNESS, &Message::Heard { node: SUSPECT, silence_ms: 10 });
        watch.pass(1000, &[SUSPECT, WITNESS], true);
    }
    assert_eq!(watch.lost(), []);
    watch.pass(700, &[WITNESS], false);
    assert_eq!(watch.lost(), [SUSPECT], "it is given up as soon as ever");
}

#[test]
fn a_node_whose_connection_broke_and_that_answers_no_dial_is_lost() {
    let mut watch = Watch::new();
    watch.pass(1000, &[SUSPECT, WITNESS], true);
    watch.step(|links, cx, events| {
        links.on_closed(cx, ConnectionId::dialed(0), "no route to it", events);
    });
    watch.pass(600, &[WITNESS], false);
    assert_eq!(watch.lost(), [SUSPECT]);
    watch.pass(5000, &[WITNESS], false);
    assert_eq!(watch.lost(), [SUSPECT], "it is told once");
}
