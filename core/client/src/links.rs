//! The client's connections: dialing with backoff, the handshake, and failure detection by pings.
//!
//! The client always maintains one *home* connection, on which it receives updates about the cluster. Other connections
//! lead to the servers of partitions and to nodes with pending requests. There is at most one connection per node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use waltz_protocol::access::AccessRefusal;
use waltz_protocol::id::NodeId;
use waltz_protocol::net::{Address, ConnectionId};
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{
    AppendRefusal, ClientRequest, Frame, Hello, Message, NameCheck, Refusal, ServerReply, Version,
    Welcome, Who,
};

use super::base::Base;
use super::cluster::Cluster;
use super::config::Token;
use super::io::ClientEffect;

/// A peer is pinged after this much silence.
const PING_AFTER: Duration = Duration::from_secs(1);
/// A connection is closed after this much silence.
const SILENCE: Duration = Duration::from_secs(3);
/// The longest initial pause before an address is dialled again. The pause doubles with each failure.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// A failure count at which the backoff has reached `LONGEST_PAUSE`.
const MANY_FAILURES: u32 = 8;
/// The upper bound of [`dial_interval`].
const BESIDE: Duration = Duration::from_millis(250);
/// The lower bound of [`dial_interval`].
const SHORTEST_DIAL_INTERVAL: Duration = Duration::from_millis(10);
/// A warning is logged when no node has been reachable for this long.
const ALONE: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Links {
    links: BTreeMap<ConnectionId, Link>,
    home: Option<ConnectionId>,
    /// How many connections were dialled.
    dials: u64,
    /// The index in `candidates` of the next address to try for the home connection.
    candidate: usize,
    pauses: BTreeMap<Address, Pause>,
    /// The nodes that deny this client access, with the time of the first denial and the latest reason.
    denials: BTreeMap<NodeId, (Time, AccessRefusal)>,
    /// The latest denial of access, unless a node has accepted this client since. Errors of other addresses don't hide it.
    latest_denial: Option<(Address, AccessRefusal)>,
    /// The addresses that have denied a token from a file since that file was last read, each with the token.
    denied_tokens: BTreeMap<Address, Token>,
    /// The last connection error, for error messages.
    problem: Option<String>,
    /// Since when no connection is open, and whether that was reported.
    alone: Option<(Time, bool)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Link {
    address: Address,
    expected: Option<NodeId>,
    state: LinkState,
    heard: Time,
    pinged: bool,
    /// Whether the node was asked for the client's log by name alone, and has not answered yet.
    is_resolving: bool,
    /// The token that was sent on this connection.
    token: Option<Token>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LinkState {
    Dialing,
    Greeting,
    Open(NodeId),
}

/// When an address may be dialled again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pause {
    failures: u32,
    until: Time,
}

/// What a frame means to the rest of the machine.
#[derive(Debug)]
pub(super) enum Incoming {
    Nothing,
    /// The handshake is complete, and the connection can be used: this node has answered at this address.
    Up(NodeId, Address),
    /// A node's reply and its payload.
    Reply(ServerReply, Bytes),
    /// The connection was closed. Contains the refusal that caused this, unless that was a temporary handshake refusal.
    Lost(Option<Refusal>),
}

impl Links {
    /// The open connection to a node.
    pub(super) fn to(&self, node: NodeId) -> Option<ConnectionId> {
        self.links
            .iter()
            .find_map(|(conn, link)| (link.state == LinkState::Open(node)).then_some(*conn))
    }

    /// Returns an open connection, preferably the home connection.
    pub(super) fn any(&self) -> Option<ConnectionId> {
        self.home.into_iter().chain(self.links.keys().copied()).find(|conn| self.is_open(*conn))
    }

    /// The open connections.
    pub(super) fn open(&self) -> impl Iterator<Item = ConnectionId> {
        self.links.keys().copied().filter(|conn| self.is_open(*conn))
    }

    /// Sends a request that has no reply to every connected node.
    pub(super) fn broadcast(&self, request: ClientRequest) -> Vec<ClientEffect> {
        let message = Message::Client(request);
        let send = |conn| ClientEffect::Send { conn, frame: message.frame() };
        self.open().map(send).collect()
    }

    pub(super) fn is_open(&self, conn: ConnectionId) -> bool {
        self.links.get(&conn).is_some_and(|link| matches!(link.state, LinkState::Open(_)))
    }

    /// Notes that a node has reported a log's id. Returns whether it had been asked by name alone.
    pub(super) fn finish_resolving(&mut self, conn: ConnectionId) -> bool {
        self.links.get_mut(&conn).is_some_and(|link| std::mem::take(&mut link.is_resolving))
    }

    /// The last connection error, for error messages.
    pub(super) fn problem(&self) -> String {
        let problem = self.latest_denial().or_else(|| self.problem.clone());
        problem.unwrap_or_else(|| "no node has answered yet".to_owned())
    }

    /// Sets the cause that calls report when they time out.
    pub(super) fn set_problem(&mut self, problem: String) {
        self.latest_denial = None;
        self.problem = Some(problem);
    }

    /// Dials a home and the `wanted` nodes if they have no connection, and closes unneeded connections. Returns the
    /// connections that it closed.
    pub(super) fn keep(
        &mut self,
        base: &mut Base,
        cluster: &Cluster,
        wanted: &BTreeSet<NodeId>,
    ) -> Vec<ConnectionId> {
        self.watch(base);
        if self.home.is_none_or(|home| !self.links.contains_key(&home)) {
            self.home = self.any();
        }
        if !self.has_home() {
            self.seek_home(base, cluster);
        }
        for node in wanted {
            let leads_there =
                |link: &Link| link.expected == Some(*node) || link.state == LinkState::Open(*node);
            if self.links.values().any(leads_there) {
                continue;
            }
            let Some(address) = cluster.address(*node) else { continue };
            match self.pause(address, base.now) {
                None => {
                    self.dial(base, address.clone(), Some(*node));
                }
                Some(until) => base.wake_by(until),
            }
        }
        let has_home = self.has_home();
        let may_be_home = |link: &Link| !has_home && link.seeks_home();
        let unwanted: Vec<_> = (self.links.iter())
            .filter(|(conn, link)| {
                Some(**conn) != self.home && !may_be_home(link) && !link.is_wanted(wanted)
            })
            .map(|(conn, _)| *conn)
            .collect();
        for conn in &unwanted {
            self.close(base, *conn, "no longer needed");
        }
        unwanted
    }

    /// Logs a warning when no node has been reachable for a while, and a message when a node is reachable again.
    fn watch(&mut self, base: &mut Base) {
        // A node denies a token only after the handshake, so each retry opens a connection for a moment.
        let is_usable = |link: &Link| matches!(link.state, LinkState::Open(node) if !self.denials.contains_key(&node));
        if self.links.values().any(is_usable) {
            if let Some((_, true)) = self.alone.take() {
                base.report(Level::Info, None, "a node is reachable again".to_owned());
            }
            return;
        }
        let (since, reported) = *self.alone.get_or_insert((base.now, false));
        if reported {
            return;
        }
        if since + ALONE > base.now {
            return base.wake_by(since + ALONE);
        }
        self.alone = Some((since, true));
        let text = format!("no node is reachable, so calls wait: {}", self.problem());
        base.report(Level::Warning, None, text);
    }

    /// Dials a candidate that is not connected yet, if there is one, as the new home. Used when the current home's view
    /// of the cluster does not lead to a working server.
    pub(super) fn move_home(&mut self, base: &mut Base, cluster: &Cluster) {
        if self.home.is_some() && !self.has_home() {
            return;
        }
        let connected: BTreeSet<_> = self.links.values().map(|link| link.address.clone()).collect();
        if candidates(base, cluster).iter().any(|address| !connected.contains(address)) {
            self.dial_home(base, cluster);
        }
    }

    fn has_home(&self) -> bool {
        self.home.is_some_and(|home| self.is_open(home))
    }

    /// Dials the candidates one after another, without waiting for dials that hang. The first node that answers becomes
    /// the home.
    fn seek_home(&mut self, base: &mut Base, cluster: &Cluster) {
        let asked = self.links.values().filter(|link| link.seeks_home()).map(|link| link.heard);
        match asked.max().map(|asked| asked + dial_interval(base)).filter(|due| *due > base.now) {
            Some(due) => base.wake_by(due),
            None => self.dial_home(base, cluster),
        }
    }

    fn dial_home(&mut self, base: &mut Base, cluster: &Cluster) {
        let candidates = candidates(base, cluster);
        let mut soonest: Option<Time> = None;
        for offset in 0..candidates.len() {
            let index = (self.candidate + offset) % candidates.len();
            let address = &candidates[index];
            if self.links.values().any(|link| link.address == *address) {
                continue;
            }
            match self.pause(address, base.now) {
                None => {
                    self.candidate = index + 1;
                    let conn = self.dial(base, address.clone(), None);
                    self.home = Some(conn);
                    // A dial to a machine that is switched off produces no input, so only the timer starts the next.
                    if candidates.len() > 1 {
                        base.wake_by(base.now + dial_interval(base));
                    }
                    return;
                }
                Some(until) => soonest = Some(soonest.map_or(until, |soonest| soonest.min(until))),
            }
        }
        if let Some(soonest) = soonest {
            base.wake_by(soonest);
        }
    }

    fn dial(
        &mut self,
        base: &mut Base,
        address: Address,
        expected: Option<NodeId>,
    ) -> ConnectionId {
        self.dials += 1;
        let conn = ConnectionId::dialed(self.dials);
        base.push(ClientEffect::Connect { conn, address: address.clone() });
        let state = LinkState::Dialing;
        let heard = base.now;
        let pinged = false;
        let is_resolving = false;
        let link = Link { address, expected, state, heard, pinged, is_resolving, token: None };
        self.links.insert(conn, link);
        base.wake_by(base.now + SILENCE);
        conn
    }

    pub(super) fn on_opened(&mut self, base: &mut Base, conn: ConnectionId) {
        let Some(link) = self.links.get_mut(&conn) else { return };
        link.state = LinkState::Greeting;
        link.heard = base.now;
        let hello = Hello {
            oldest: Version::PREVIOUS,
            newest: Version::NEWEST,
            cluster: base.cluster,
            who: Who::Client(base.id),
        };
        base.send(conn, &Message::Hello(hello));
        base.wake_by(base.now + PING_AFTER);
    }

    /// Handles a connection that the peer or the network closed. Returns whether the connection was still tracked.
    pub(super) fn on_closed(&mut self, base: &mut Base, conn: ConnectionId, why: String) -> bool {
        let Some(link) = self.links.remove(&conn) else { return false };
        self.pause_after(base, &link, why);
        true
    }

    pub(super) fn on_received(
        &mut self,
        base: &mut Base,
        conn: ConnectionId,
        frame: Frame,
    ) -> Incoming {
        let Some(link) = self.links.get_mut(&conn) else { return Incoming::Nothing };
        link.heard = base.now;
        link.pinged = false;
        let opened = frame.open();
        let (message, payload) = match opened {
            Ok(opened) => opened,
            Err(error) => return self.fail(base, conn, error.to_string()),
        };
        match (link.state, message) {
            (LinkState::Greeting, Message::Welcome(welcome)) => {
                self.on_welcome(base, conn, &welcome)
            }
            (LinkState::Greeting, Message::Refused(refusal)) => {
                self.on_refused(base, conn, refusal);
                // A temporary refusal is not passed on. The client retries, also at other nodes, and reports the
                // problem if it lasts too long.
                Incoming::Lost((!refusal.passes()).then_some(refusal))
            }
            (LinkState::Open(node), Message::Server(reply)) => {
                match reply {
                    // A node sends its view only to clients that have a role, so access is no longer denied.
                    ServerReply::Cluster(_) => {
                        self.denials.remove(&node);
                        self.latest_denial = None;
                    }
                    ServerReply::Denied { .. }
                    | ServerReply::AppendRefused { reason: AppendRefusal::Access(_), .. } => {
                        self.note_denied_token(conn);
                    }
                    _ => {}
                }
                Incoming::Reply(reply, payload)
            }
            (LinkState::Open(_), Message::Pong) => Incoming::Nothing,
            (LinkState::Open(_), Message::Ping) => {
                base.send(conn, &Message::Pong);
                Incoming::Nothing
            }
            (LinkState::Open(_), Message::Refused(refusal)) => {
                self.on_refused(base, conn, refusal);
                Incoming::Lost(Some(refusal))
            }
            _ => self.fail(base, conn, "received an unexpected message".to_owned()),
        }
    }

    /// Closes a refused connection. A node that denies access is dialled again only after the longest backoff.
    fn on_refused(&mut self, base: &mut Base, conn: ConnectionId, refusal: Refusal) {
        let why = refusal.to_string();
        let (Refusal::Access(refusal), Some(link)) = (refusal, self.links.get(&conn)) else {
            self.fail(base, conn, why);
            return;
        };
        let node = match link.state {
            LinkState::Open(node) => Some(node),
            LinkState::Dialing | LinkState::Greeting => link.expected,
        };
        if let Some(node) = node {
            self.denials.entry(node).or_insert((base.now, refusal)).1 = refusal;
        }
        let pause = Pause { failures: MANY_FAILURES, until: base.now };
        let address = link.address.clone();
        self.pauses.insert(address.clone(), pause);
        self.note_denied_token(conn);
        self.fail(base, conn, why);
        self.latest_denial = Some((address, refusal));
    }

    fn note_denied_token(&mut self, conn: ConnectionId) {
        if let Some(Link { address, token: Some(token), .. }) = self.links.get(&conn)
            && token.file().is_some()
        {
            self.denied_tokens.insert(address.clone(), token.clone());
        }
    }

    /// Whether a node has denied a token whose file was not read again since.
    pub(super) fn has_denied_token(&self) -> bool {
        !self.denied_tokens.is_empty()
    }

    /// Presents the configured token to the nodes that have denied a different one. Returns whether there were any.
    pub(super) fn replace_denied_tokens(&mut self, base: &mut Base) -> bool {
        let mut outdated = std::mem::take(&mut self.denied_tokens);
        outdated.retain(|_, denied| base.config.token.as_ref() != Some(denied));
        self.pauses.retain(|address, _| !outdated.contains_key(address));
        for (conn, link) in &mut self.links {
            if matches!(link.state, LinkState::Open(_)) && outdated.contains_key(&link.address) {
                link.authenticate(base, *conn);
            }
        }
        !outdated.is_empty()
    }

    /// The latest denial of access in words, unless a node has accepted this client since.
    pub(super) fn latest_denial(&self) -> Option<String> {
        let (address, refusal) = self.latest_denial.as_ref()?;
        Some(format!("{address}: {}", Refusal::Access(*refusal)))
    }

    /// If the node denies this client access, returns since when and why.
    pub(super) fn denial(&self, node: NodeId) -> Option<(Time, AccessRefusal)> {
        self.denials.get(&node).copied()
    }

    fn on_welcome(&mut self, base: &mut Base, conn: ConnectionId, welcome: &Welcome) -> Incoming {
        if base.cluster.is_some_and(|cluster| cluster != welcome.cluster) {
            let refusal = Refusal::Cluster(welcome.cluster);
            self.fail(base, conn, refusal.to_string());
            return Incoming::Lost(Some(refusal));
        }
        if !welcome.version.is_spoken() {
            let text = format!("the node wants to speak version {}", welcome.version);
            return self.fail(base, conn, text);
        }
        let is_sought = !self.has_home() && self.links.get(&conn).is_some_and(Link::seeks_home);
        if let Some(open) = self.to(welcome.node) {
            if is_sought {
                self.home = Some(open);
            }
            self.close(base, conn, "this node is connected already");
            return Incoming::Nothing;
        }
        let Some(link) = self.links.get_mut(&conn) else { return Incoming::Nothing };
        if link.expected.is_some_and(|expected| expected != welcome.node) {
            let text = format!("{} answers at {}", welcome.node, link.address);
            return self.fail(base, conn, text);
        }
        link.state = LinkState::Open(welcome.node);
        if is_sought {
            self.home = Some(conn);
        }
        let address = link.address.clone();
        self.pauses.remove(&address);
        base.cluster = Some(welcome.cluster);
        link.authenticate(base, conn);
        if let Some(name) = base.config.log.clone() {
            let check = if base.config.log_while_named {
                NameCheck::Always
            } else if base.awaits_log_confirmation() {
                NameCheck::Confirm
            } else {
                NameCheck::Lookup
            };
            link.is_resolving = base.log.is_none();
            base.ask(conn, ClientRequest::UseLog { name, id: base.log, check });
        }
        base.ask(conn, ClientRequest::Describe);
        Incoming::Up(welcome.node, address)
    }

    /// Pings silent peers, and closes connections that have been silent for too long. Returns the closed connections.
    pub(super) fn on_timer(&mut self, base: &mut Base) -> Vec<ConnectionId> {
        let mut silent = Vec::new();
        for (conn, link) in &mut self.links {
            let quiet = base.now.since(link.heard);
            if quiet >= SILENCE {
                silent.push(*conn);
                continue;
            }
            if matches!(link.state, LinkState::Open(_)) && quiet >= PING_AFTER && !link.pinged {
                link.pinged = true;
                base.push(ClientEffect::Send { conn: *conn, frame: Message::Ping.frame() });
            }
            let next = if quiet < PING_AFTER { PING_AFTER } else { SILENCE };
            base.wake_by(link.heard + next);
        }
        for conn in &silent {
            self.fail(base, *conn, "no sign of life".to_owned());
        }
        silent
    }

    /// Closes a connection to a silent or misbehaving peer, and starts the backoff for its address.
    pub(super) fn fail(&mut self, base: &mut Base, conn: ConnectionId, why: String) -> Incoming {
        let Some(link) = self.links.remove(&conn) else { return Incoming::Nothing };
        base.push(ClientEffect::Close { conn, reason: why.clone() });
        self.pause_after(base, &link, why);
        Incoming::Lost(None)
    }

    pub(super) fn close_all(&mut self, base: &mut Base) {
        while let Some((conn, _)) = self.links.first_key_value() {
            self.close(base, *conn, "the client was closed");
        }
    }

    fn close(&mut self, base: &mut Base, conn: ConnectionId, why: &str) {
        self.links.remove(&conn);
        base.push(ClientEffect::Close { conn, reason: why.to_owned() });
    }

    /// How many connections to an address in a row broke, or could not be made.
    pub(super) fn failures(&self, address: &Address) -> u32 {
        self.pauses.get(address).map_or(0, |pause| pause.failures)
    }

    /// Returns when the backoff for an address ends, or `None` if the address may be dialled now.
    fn pause(&self, address: &Address, now: Time) -> Option<Time> {
        self.pauses.get(address).map(|pause| pause.until).filter(|until| *until > now)
    }

    fn pause_after(&mut self, base: &mut Base, link: &Link, why: String) {
        let failures = self.failures(&link.address);
        let until = base.now + base.pause_after(failures, FIRST_PAUSE, LONGEST_PAUSE);
        let pause = Pause { failures: failures + 1, until };
        self.pauses.insert(link.address.clone(), pause);
        self.latest_denial.take_if(|(address, _)| *address == link.address);
        self.problem = Some(format!("{}: {why}", link.address));
        base.wake_by(until);
    }
}

impl Link {
    fn authenticate(&mut self, base: &mut Base, conn: ConnectionId) {
        self.token.clone_from(&base.config.token);
        if let Some(token) = &self.token {
            base.ask(conn, ClientRequest::Authenticate { token: token.secret.clone() });
        }
    }

    /// Whether this connection may become the home: it was not dialled for a specific node, and is not open yet.
    fn seeks_home(&self) -> bool {
        self.expected.is_none() && !matches!(self.state, LinkState::Open(_))
    }

    fn is_wanted(&self, wanted: &BTreeSet<NodeId>) -> bool {
        match (self.state, self.expected) {
            (LinkState::Open(node), _) | (_, Some(node)) => wanted.contains(&node),
            // Another home was found before this peer identified itself.
            (_, None) => false,
        }
    }
}

/// How long a dial may stay unanswered before the next candidate is dialled as well, as in Happy Eyeballs
/// (RFC 8305). All configured addresses are dialled within the first half of the connect timeout.
fn dial_interval(base: &Base) -> Duration {
    let addresses = u32::try_from(base.config.bootstrap.len()).unwrap_or(u32::MAX).max(1);
    (base.config.connect_timeout / 2 / addresses).clamp(SHORTEST_DIAL_INTERVAL, BESIDE)
}

/// The addresses to try for the home connection: the bootstrap addresses, then the addresses in the cluster view.
fn candidates(base: &Base, cluster: &Cluster) -> Vec<Address> {
    let mut candidates = base.config.bootstrap.clone();
    for address in cluster.addresses() {
        if !candidates.contains(address) {
            candidates.push(address.clone());
        }
    }
    candidates
}
