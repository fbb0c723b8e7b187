//! Directed tests of the client's state machine.

use std::time::Duration;

use waltz_core::client::testing::{ME, P, view};
use waltz_core::client::{
    Answer, CallId, ClientConfig, ClientEffect, ClientInput, ClientMachine, Partitions,
};
use waltz_core::id::{ClusterKey, NodeId, TransactionId};
use waltz_core::io::ConnectionId;
use waltz_core::planted::Planted;
use waltz_core::time::Time;
use waltz_core::wire::{ClientRequest, ClusterView, Message, ServerReply, Version, Welcome};

pub(super) fn a_client_forgets_a_failover_that_was_never_recorded(planted: Planted) {
    let mut client = Client::new(planted, ClientConfig::new(["n2"]));
    // Node 2 announces that it has taken over, and crashes. Node 1 returns, and the metadata still names it.
    let second = ConnectionId::dialed(1);
    let first = ConnectionId::dialed(2);
    client.turn(0, Vec::new());
    client.turn(0, greeting(second, 2, view(2, 2)));
    client.turn(0, vec![ClientInput::Closed { conn: second, reason: "reset".to_owned() }]);
    client.turn(0, greeting(first, 1, view(1, 1)));
    for (time, expected) in [(2, view(2, 2)), (3, view(1, 1))] {
        client.turn(time, vec![received(first, Message::Pong), ClientInput::Timer]);
        let effects =
            client.turn(time, vec![ClientInput::Describe { call: CallId(time), formed: true }]);
        let known = effects.into_iter().find_map(|effect| match effect {
            ClientEffect::Answer { answer: Ok(Answer::Cluster(view)), .. } => Some(view),
            _ => None,
        });
        assert_eq!(known, Some(expected), "after {time} s");
    }
}

pub(super) fn an_unanswered_request_follows_its_partition_to_a_new_server(planted: Planted) {
    let config = ClientConfig::new(["n1"]).partitions(Partitions::none());
    let mut client = Client::new(planted, config);
    let first = ConnectionId::dialed(1);
    let second = ConnectionId::dialed(2);
    let is_fetch = |request| matches!(request, ClientRequest::Fetch { .. });
    client.turn(0, Vec::new());
    client.turn(0, greeting(first, 1, view(1, 2)));
    client
        .turn(0, vec![ClientInput::Fetch { call: CallId(1), partition: P, id: TransactionId(0) }]);
    let effects = client.turn(0, greeting(second, 2, view(1, 2)));
    assert!(requests(&effects, second).any(is_fetch), "{effects:#?}");
    // The partition moves to node 1, so the client closes its connection to node 2.
    let moved = Message::Server(ServerReply::Cluster(view(2, 1)));
    let mut effects = client.turn(0, vec![received(first, moved)]);
    effects.extend(client.turn(1, vec![ClientInput::Timer]));
    assert!(requests(&effects, first).any(is_fetch), "{effects:#?}");
}

struct Client(ClientMachine);

impl Client {
    fn new(planted: Planted, config: ClientConfig) -> Self {
        Self(ClientMachine::new(ME, ClientConfig { planted, ..config }, 1))
    }

    /// Runs one iteration of the event loop at this second.
    fn turn(&mut self, second: u64, inputs: Vec<ClientInput>) -> Vec<ClientEffect> {
        let mut effects = Vec::new();
        for input in inputs.into_iter().chain([ClientInput::EndOfTurn]) {
            self.0.step(Time::ZERO + Duration::from_secs(second), input, &mut effects);
        }
        effects
    }
}

fn received(conn: ConnectionId, message: Message) -> ClientInput {
    ClientInput::Received { conn, frame: message.frame() }
}

/// A node accepts a connection, and describes the cluster.
fn greeting(conn: ConnectionId, node: u32, view: ClusterView) -> Vec<ClientInput> {
    let welcome = Welcome { version: Version::NEWEST, cluster: ClusterKey(1), node: NodeId(node) };
    vec![
        ClientInput::Opened { conn },
        received(conn, Message::Welcome(welcome)),
        received(conn, Message::Server(ServerReply::Cluster(view))),
    ]
}

/// The requests that the client sends on a connection.
fn requests(effects: &[ClientEffect], on: ConnectionId) -> impl Iterator<Item = ClientRequest> {
    effects.iter().filter_map(move |effect| match effect {
        ClientEffect::Send { conn, frame } if *conn == on => match Message::decode(&frame.head) {
            Ok(Message::Client(request)) => Some(request),
            _ => None,
        },
        _ => None,
    })
}
