//! The connection handshake: handles `Hello` and `Welcome`, and negotiates the protocol version. No other message is
//! sent before it completes.

use waltz_io::{Context, Effect};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::report::Level;
use waltz_protocol::wire::{
    Hello, Message, Refusal, UNFINISHED_UPGRADE, Version, Welcome, Who, agree,
};

use super::{Link, LinkEvent, Links, Peer, State};

impl Links {
    pub(super) fn on_hello(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        hello: Hello,
        events: &mut Vec<LinkEvent>,
    ) {
        let foreign = hello.cluster.is_some_and(|cluster| cluster != self.cluster);
        let foreign = foreign.then_some(Refusal::Cluster(self.cluster));
        let version = foreign.map_or_else(|| agree(&hello, self.oldest()..=self.newest), Err);
        let version = version.and_then(|version| self.has_place(hello.who).map(|()| version));
        match version {
            Ok(version) => {
                let rights = self.rights(conn);
                let state = match hello.who {
                    Who::Node(node) => State::Node(node),
                    Who::Client(client) => State::Client(client),
                };
                self.links.insert(conn, Link::new(state, version, rights, cx.now));
                if let Err(refusal) = self.may_greet(conn, hello.who) {
                    return self.turn_away(cx, conn, refusal, events);
                }
                if matches!(state, State::Node(_)) {
                    cx.effects.push(Effect::LiftBounds { conn });
                }
                let welcome = Welcome { version, cluster: self.cluster, node: self.node };
                self.send(cx, conn, &Message::Welcome(welcome));
                if matches!(state, State::Node(_)) {
                    self.tell_clock(cx, conn);
                }
            }
            Err(refusal) => {
                if let Refusal::Full { most } = refusal {
                    let text =
                        format!("turned a client away: the limit of {most} clients is reached");
                    cx.report(Level::Warning, None, text);
                }
                if let Refusal::Version { .. } = refusal {
                    let peer = match hello.who {
                        Who::Node(node) => node.to_string(),
                        Who::Client(_) => "a client".to_owned(),
                    };
                    let text = match hello.newest.max(self.finished) < Version::PREVIOUS {
                        true => format!("turned {peer} away: {UNFINISHED_UPGRADE}"),
                        false => format!("turned {peer} away: {refusal}"),
                    };
                    self.complain(cx, Level::Warning, text);
                }
                self.send(cx, conn, &Message::Refused(refusal));
                self.close(cx, conn, &refusal.to_string(), events);
            }
        }
    }

    /// Whether one more of these may be connected.
    fn has_place(&self, who: Who) -> Result<(), Refusal> {
        let most = self.config.clients;
        // Only where there are so many connections is it worth counting them.
        let is_full = self.links.len() > most as usize && self.count().clients >= u64::from(most);
        match who {
            Who::Client(_) if is_full => Err(Refusal::Full { most }),
            Who::Client(_) | Who::Node(_) => Ok(()),
        }
    }

    pub(super) fn on_welcome(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        peer: Peer,
        welcome: Welcome,
        events: &mut Vec<LinkEvent>,
    ) {
        let expected = match peer {
            Peer::Coordinator | Peer::Seed(_) => welcome.node,
            Peer::Node(node) => node,
            Peer::DuplicateId => self.node,
        };
        if expected != welcome.node {
            if peer != Peer::DuplicateId {
                let text =
                    format!("expected {expected} at this address, but {} answered", welcome.node);
                self.complain(cx, Level::Warning, text);
            }
            self.close(cx, conn, "another node answers", events);
            return;
        }
        let version = welcome.version;
        if version < self.oldest() || version > self.newest {
            let text = format!("{peer} wants to speak version {version} of the protocol");
            self.complain(cx, Level::Error, text);
            self.close(cx, conn, "it wants to speak a version that was not offered", events);
            return;
        }
        let Some(wanted) = self.wanted.get_mut(&peer).filter(|wanted| wanted.link == Some(conn))
        else {
            return;
        };
        wanted.is_up = true;
        wanted.pause = self.config.redial_min;
        wanted.since = cx.now;
        wanted.has_answered = true;
        wanted.is_broken = false;
        wanted.pulse.begin_anew(cx.now);
        wanted.round_trips.on_connected(cx.now);
        let rights = self.rights(conn);
        self.links.insert(conn, Link::new(State::Ours(peer), version, rights, cx.now));
        events.push(LinkEvent::Up(peer));
    }
}
