//! A node's connections to clients and other nodes: peer identity, keepalives, and sending and receiving messages.
//!
//! The dialling side sends requests (server to replica, agent to coordinator) and the accepting side replies. Two nodes
//! that both send requests therefore have two independent connections. A broken outbound connection is redialled after
//! a jittered backoff. Idle connections are pinged and silent ones are closed, which detects a network partition even
//! without a socket error.

mod access;
mod clocks;
mod dialing;
mod greeting;
mod probes;
mod round_trips;
mod scopes;
mod trouble;
mod versions;
mod watch;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

pub(super) use access::Shown;
use bytes::Bytes;
use round_trips::RoundTrips;
use serde::{Deserialize, Serialize};
use waltz_io::{Context, Effect};
use waltz_protocol::access::{AccessConfig, Rights, Role, TokenHash};
use waltz_protocol::cluster::Scope;
use waltz_protocol::id::{ClientId, ClusterKey, NodeId, PartitionId};
use waltz_protocol::net::{Address, ConnectionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::report::Level;
use waltz_protocol::text::repeats::Repeats;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{
    ClientRequest, Frame, Hello, Message, MessageError, Refusal, ReplicaRequest, ServerReply,
    Version, Who,
};
pub(super) use watch::Loss;
use watch::{Pulse, WatchTimes};

use super::clock::Clocks;
use crate::measure::Connections;

/// Whom this node keeps a connection to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Peer {
    /// Whichever node hosts the coordinator.
    Coordinator,
    /// A storage node.
    Node(NodeId),
    /// Another process that goes by this node's number.
    DuplicateId,
    /// Whoever listens where this node was told to ask for the coordinator, in the order of these addresses,
    /// while it coordinates itself.
    Seed(usize),
}

/// Who sent a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Origin {
    /// One this node dialled: it answers.
    Peer(Peer),
    /// A node that dialled this one: it asks.
    Node(ConnectionId),
    /// A client.
    Client(ConnectionId, ClientId),
}

/// What became of a connection, or came over it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LinkEvent {
    /// A peer can be asked.
    Up(Peer),
    /// It no longer can; what was asked may be lost.
    Down(Peer),
    /// A node is gone, so that others may take over from it; since when, as far as this one can tell.
    Lost(NodeId, Loss, Time),
    /// Someone who dialled this node is gone.
    Gone(ConnectionId),
    /// A message.
    Message(Origin, Message, Bytes),
}

/// The timeouts, reconnect backoff and client limit of a node's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkConfig {
    /// Silence after which a ping is sent. Other nodes are pinged and missed sooner, in proportion to it.
    pub ping_after: Duration,
    /// Silence after which the connection is given up.
    pub give_up_after: Duration,
    /// The shortest pause before dialling again.
    pub redial_min: Duration,
    /// The longest.
    pub redial_max: Duration,
    /// How many clients may be connected; more are turned away, so that nodes always find a place.
    pub clients: u32,
}

impl Default for LinkConfig {
    fn default() -> Self {
        Self {
            ping_after: Duration::from_millis(500),
            give_up_after: Duration::from_millis(2500),
            redial_min: Duration::from_millis(20),
            redial_max: Duration::from_millis(200),
            clients: u32::MAX,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum State {
    /// Being dialled.
    Dialing(Peer),
    /// Our hello is on its way.
    Greeting(Peer),
    /// Ours to ask.
    Ours(Peer),
    /// Accepted; its hello has not come.
    Strange,
    /// Another node's, to ask us.
    Node(NodeId),
    /// A client's.
    Client(ClientId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Link {
    state: State,
    /// The negotiated version. The handshake is the same in all versions.
    version: Version,
    /// What the other end may ask.
    rights: Rights,
    /// The partitions that it sees, if it is a client.
    scope: Scope,
    heard: Time,
    /// When the other end last sent something other than a ping. It also pings if nothing reaches it.
    answered: Time,
    sent: Time,
}

impl Link {
    fn new(state: State, version: Version, rights: Rights, now: Time) -> Self {
        Self {
            state,
            version,
            rights,
            scope: Scope::default(),
            heard: now,
            answered: now,
            sent: now,
        }
    }

    /// One on which no hello was answered yet.
    fn strange(state: State, now: Time) -> Self {
        Self::new(state, Version::NEWEST, Rights::default(), now)
    }

    /// Whether a version was agreed on.
    fn is_greeted(&self) -> bool {
        matches!(self.state, State::Ours(_) | State::Node(_) | State::Client(_))
    }

    /// The message in a frame, and what comes along. A long one takes up much before anything can be
    /// said of it: of clients, only operators may send any.
    fn open(&self, frame: Frame) -> Result<(Message, Bytes), MessageError> {
        let is_client = matches!(self.state, State::Client(_));
        if is_client && !self.rights.may(Role::Admin) && frame.is_long() {
            return Err(MessageError::NotAdmin { bytes: frame.payload.len() });
        }
        frame.open()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Wanted {
    address: Address,
    /// Where it may listen instead: both are dialled by turns.
    elsewhere: Option<Address>,
    link: Option<ConnectionId>,
    /// Whether it can be asked.
    is_up: bool,
    redial_at: Time,
    pause: Duration,
    /// When it came up, or when its connection broke after that; or when it was dialled first.
    since: Time,
    /// When it was heard last before its connection broke; or when it was dialled first.
    heard: Time,
    /// Whether it has ever come up.
    has_answered: bool,
    /// Whether its connection broke, or never came up, and nobody has heard of that.
    is_broken: bool,
    pulse: Pulse,
    round_trips: RoundTrips,
}

/// All connections of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Links {
    node: NodeId,
    cluster: ClusterKey,
    /// The newest version that it speaks; at most the newest of the program.
    newest: Version,
    /// The version to which the cluster's upgrade is known to be finished. The node accepts no older one.
    finished: Version,
    config: LinkConfig,
    times: WatchTimes,
    access: AccessConfig,
    /// What those at the other ends have shown, if they have: rules may change.
    shown: BTreeMap<ConnectionId, Shown>,
    /// The names of the logs that clients want only while they are called so.
    insisted: BTreeMap<ConnectionId, String>,
    links: BTreeMap<ConnectionId, Link>,
    wanted: BTreeMap<Peer, Wanted>,
    dials: u64,
    check_at: Time,
    /// When it is looked at next which nodes are silent.
    watch_at: Time,
    /// Whether any of them is a server at work.
    is_watch_quick: bool,
    /// When another node was heard last.
    heard_at: Time,
    /// When one was heard last after all had been silent for long.
    hears_again_since: Time,
    /// What it hears of the clocks at the other ends.
    clocks: Clocks,
    /// When the others were last told of its own.
    told_clock_at: Option<Time>,
    /// Why peers were not reached of late.
    troubles: Repeats<String>,
    pub(super) planted: Planted,
}

impl Links {
    pub(super) fn new(
        node: NodeId,
        cluster: ClusterKey,
        versions: RangeInclusive<Version>,
        config: LinkConfig,
        access: AccessConfig,
    ) -> Self {
        let (finished, newest) = versions.into_inner();
        assert!(
            finished <= newest && newest.is_spoken(),
            "a node accepts only versions that it speaks"
        );
        Self {
            node,
            cluster,
            newest,
            finished,
            config,
            times: WatchTimes::of(&config),
            access,
            shown: BTreeMap::new(),
            insisted: BTreeMap::new(),
            links: BTreeMap::new(),
            wanted: BTreeMap::new(),
            dials: 0,
            check_at: Time::ZERO,
            watch_at: Time::ZERO,
            is_watch_quick: false,
            heard_at: Time::ZERO,
            hears_again_since: Time::ZERO,
            clocks: Clocks::default(),
            told_clock_at: None,
            planted: Planted::NONE,
            troubles: Repeats::default(),
        }
    }

    /// Whether a peer can be asked.
    pub(super) fn is_up(&self, peer: Peer) -> bool {
        self.wanted.get(&peer).is_some_and(|wanted| wanted.is_up)
    }

    /// Counts the connections by their purpose, except for those that are still being dialed.
    pub(super) fn count(&self) -> Connections {
        let mut connections = Connections::default();
        for link in self.links.values() {
            match link.state {
                State::Dialing(_) => {}
                State::Greeting(_) | State::Strange => connections.strangers += 1,
                State::Ours(_) => connections.peers += 1,
                State::Node(_) => connections.nodes += 1,
                State::Client(_) => connections.clients += 1,
            }
        }
        connections
    }

    /// The client at the other end, if it is one.
    pub(super) fn client(&self, conn: ConnectionId) -> Option<ClientId> {
        match self.links.get(&conn)?.state {
            State::Client(client) => Some(client),
            _ => None,
        }
    }

    /// Sends to a peer, if it is up.
    pub(super) fn send_to(
        &mut self,
        cx: &mut Context<'_>,
        peer: Peer,
        message: &Message,
        payload: Bytes,
    ) {
        let wanted = self.wanted.get(&peer).filter(|wanted| wanted.is_up);
        if let Some(conn) = wanted.and_then(|wanted| wanted.link) {
            self.send_with(cx, conn, message, payload);
        }
    }

    /// Sends on a connection, if it still is.
    pub(super) fn send(&mut self, cx: &mut Context<'_>, conn: ConnectionId, message: &Message) {
        self.send_with(cx, conn, message, Bytes::new());
    }

    /// Sends a message with records on a connection, if it is still open.
    pub(super) fn send_with(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        message: &Message,
        payload: Bytes,
    ) {
        let Some(link) = self.links.get_mut(&conn) else { return };
        link.sent = cx.now;
        let named = match message {
            Message::Server(reply) if link.scope != Scope::default() || is_of_all(reply) => {
                Some(Message::Server(reply.clone().for_scope(link.scope)))
            }
            _ => None,
        };
        let message = named.as_ref().unwrap_or(message);
        let frame = message.framed(payload).unwrap_or_else(|error| {
            // Whoever is told this closes the connection.
            cx.report(Level::Error, None, format!("can't send a message to a peer: {error}"));
            Message::Refused(Refusal::Protocol).frame()
        });
        cx.effects.push(Effect::Send { conn, frame });
    }

    pub(super) fn on_opened(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        shown: Shown,
        events: &mut Vec<LinkEvent>,
    ) {
        let rights = self.access.of_peer(shown.identity.as_ref());
        if shown != Shown::default() {
            self.shown.insert(conn, shown);
        }
        if !conn.is_dialed() {
            let link = Link { rights, ..Link::strange(State::Strange, cx.now) };
            self.links.insert(conn, link);
            self.check_at = self.check_at.min(cx.now + self.config.ping_after);
            return;
        }
        let Some(link) = self.links.get_mut(&conn) else {
            return;
        };
        let State::Dialing(peer) = link.state else {
            return;
        };
        if !rights.may(Role::Node) {
            let text = format!("{peer} has no certificate with the role node");
            self.complain(cx, Level::Error, text);
            return self.close(cx, conn, "it has no certificate with the role node", events);
        }
        *link = Link { rights, ..Link::strange(State::Greeting(peer), cx.now) };
        let hello = Message::Hello(Hello {
            oldest: self.oldest(),
            newest: self.newest,
            cluster: Some(self.cluster),
            who: Who::Node(self.node),
        });
        match peer {
            Peer::Node(node) => {
                self.clocks.greeted(cx.now, node);
                self.send_probe(cx, conn, &hello);
            }
            // Without a probe, a node that loses large packets can still register and report its sickness.
            Peer::Coordinator | Peer::DuplicateId | Peer::Seed(_) => self.send(cx, conn, &hello),
        }
    }

    pub(super) fn on_received(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        frame: Frame,
        events: &mut Vec<LinkEvent>,
    ) {
        self.on_frame(cx, conn, frame, None, events);
    }

    /// Handles a frame. `removed_token` is the hash of the frame's token, if the flight recorder has removed it.
    pub(super) fn on_frame(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        frame: Frame,
        removed_token: Option<TokenHash>,
        events: &mut Vec<LinkEvent>,
    ) {
        let Some(link) = self.links.get_mut(&conn) else {
            return;
        };
        let silence = cx.now.since(std::mem::replace(&mut link.heard, cx.now));
        let opened = link.open(frame);
        if !matches!(opened, Ok((Message::Ping, _))) {
            link.answered = cx.now;
        }
        let state = link.state;
        let link = *link;
        if let State::Ours(peer) = state {
            self.hear(cx.now, peer, silence);
        }
        let (message, payload) = match opened {
            Ok(opened) => opened,
            Err(error) => return self.refuse(cx, conn, &error.to_string(), events),
        };
        if let (State::Node(_), Message::ToReplica(to)) = (state, &message)
            && matches!(to.request, ReplicaRequest::Append { .. })
            && to.partition != PartitionId::RECORD
        {
            self.hear_work(cx.now, to.session.server);
        }
        match (state, message) {
            (State::Strange, Message::Hello(hello)) => self.on_hello(cx, conn, hello, events),
            (State::Greeting(peer), Message::Welcome(welcome)) => {
                self.on_welcome(cx, conn, peer, welcome, events);
            }
            (State::Greeting(peer), Message::Refused(refusal)) => {
                self.complain(cx, Level::Error, format!("{peer} refuses this node: {refusal}"));
                self.close(cx, conn, "refused", events);
            }
            (State::Strange | State::Dialing(_) | State::Greeting(_), _) => {
                self.refuse(cx, conn, "it did not begin with a hello", events);
            }
            (_, Message::Ping) => self.send(cx, conn, &Message::Pong),
            (_, Message::Pong) => self.on_pong(cx.now, conn),
            (State::Ours(Peer::Node(node)), Message::Clock { time }) => {
                self.clocks.heard(cx.now, node, time);
            }
            (State::Node(_), Message::AskHeard { node }) => self.tell_heard(cx, conn, node),
            (State::Ours(Peer::Node(_)), Message::Heard { node, silence_ms }) => {
                self.on_heard(cx, node, silence_ms, events);
            }
            (State::Ours(Peer::Node(node)), Message::Leaving) => {
                events.push(LinkEvent::Lost(node, Loss::Stopped, cx.now));
            }
            // The coordinator's node says so on this connection, too; it is heard over its own.
            (
                State::Ours(Peer::Coordinator | Peer::DuplicateId | Peer::Seed(_)),
                Message::Clock { .. } | Message::Leaving,
            ) => {}
            // A token goes no further, so it never enters a queue that is part of the node's recorded state.
            (State::Client(_), Message::Client(ClientRequest::Authenticate { token })) => {
                let hash = removed_token.unwrap_or_else(|| TokenHash::of(token.expose()));
                self.authenticate(cx, conn, hash, events);
            }
            (State::Client(client), Message::Client(request)) => {
                let request = Message::Client(request.within(link.scope));
                let origin = Origin::Client(conn, client);
                events.push(LinkEvent::Message(origin, request, payload));
            }
            (state, message) => match origin(state, conn, &message) {
                Some(origin) => events.push(LinkEvent::Message(origin, message, payload)),
                None => self.refuse(cx, conn, "it may not send such a message", events),
            },
        }
    }

    /// When [`Self::on_timer`] wants to be called.
    pub(super) fn deadline(&self) -> Option<Time> {
        let waiting = self.wanted.values().filter(|wanted| wanted.link.is_none());
        let redial = waiting.map(|wanted| wanted.redial_at).min();
        let check = (!self.links.is_empty()).then_some(self.check_at);
        redial.into_iter().chain(check).chain(self.watch_deadline()).min()
    }

    pub(super) fn on_timer(&mut self, cx: &mut Context<'_>, events: &mut Vec<LinkEvent>) {
        if cx.now >= self.check_at {
            self.check_at = cx.now + self.config.ping_after / 2;
            let silent = |link: &Link| cx.now.since(link.heard) >= self.config.give_up_after;
            let silent: Vec<_> =
                self.links.iter().filter(|(_, link)| silent(link)).map(|(conn, _)| *conn).collect();
            for conn in silent {
                let reason = match self.links[&conn].state {
                    State::Greeting(Peer::Node(_)) => {
                        "it does not answer; it hangs, or the network drops large packets (check the MTU)"
                    }
                    _ => "it has been silent too long",
                };
                self.tell_failure(cx, conn, reason);
                self.close(cx, conn, reason, events);
            }
            let quiet: Vec<_> = self
                .links
                .iter()
                .filter(|(_, l)| self.is_quiet(cx.now, l))
                .map(|(c, _)| *c)
                .collect();
            for conn in quiet {
                self.ping(cx, conn);
            }
            self.tell_clocks(cx);
        }
        self.watch(cx);
        self.redial(cx);
    }

    fn is_quiet(&self, now: Time, link: &Link) -> bool {
        link.is_greeted() && now.since(link.heard.min(link.sent)) >= self.config.ping_after
    }

    /// Tells a peer that it broke the protocol, and closes.
    pub(super) fn refuse(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        reason: &str,
        events: &mut Vec<LinkEvent>,
    ) {
        cx.report(Level::Warning, None, format!("closing a connection: {reason}"));
        self.send(cx, conn, &Message::Refused(Refusal::Protocol));
        self.close(cx, conn, reason, events);
    }

    pub(super) fn close(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        reason: &str,
        events: &mut Vec<LinkEvent>,
    ) {
        cx.effects.push(Effect::Close { conn, reason: reason.to_owned() });
        self.forget(cx, conn, events);
    }
}

/// Whether a reply may tell of partitions of all logs.
fn is_of_all(reply: &ServerReply) -> bool {
    matches!(
        reply,
        ServerReply::Status { .. } | ServerReply::Consumers { .. } | ServerReply::HotLocks { .. }
    )
}

/// Who sends this message, if whoever is at the other end may.
fn origin(state: State, conn: ConnectionId, message: &Message) -> Option<Origin> {
    match (state, message) {
        (
            State::Ours(peer),
            Message::FromReplica(_) | Message::FromCoordinator(_) | Message::Council { .. },
        ) => Some(Origin::Peer(peer)),
        (
            State::Node(_),
            Message::ToReplica(_)
            | Message::ToReplicaWithGoal { .. }
            | Message::ToCoordinator(_)
            | Message::Council { .. },
        ) => Some(Origin::Node(conn)),
        _ => None,
    }
}

#[cfg(test)]
mod access_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod watch_tests;
