//! Opens connections to other nodes and reconnects: immediately if a healthy connection broke, otherwise with backoff.

use waltz_io::{Context, Effect};
use waltz_protocol::net::{Address, ConnectionId};

use super::{Link, LinkEvent, Links, Loss, Peer, Pulse, RoundTrips, State, Wanted};

impl Wanted {
    /// The next dial goes to the other address, if there is one.
    fn take_turns(&mut self) {
        if let Some(elsewhere) = &mut self.elsewhere {
            std::mem::swap(&mut self.address, elsewhere);
        }
    }
}

impl Links {
    /// Keeps a connection to a peer from now on; a new address replaces the old connection.
    pub(in crate::node) fn want(
        &mut self,
        cx: &mut Context<'_>,
        peer: Peer,
        address: &Address,
    ) -> Vec<LinkEvent> {
        let mut events = Vec::new();
        match self.wanted.get_mut(&peer) {
            Some(wanted) if wanted.address == *address => {
                wanted.elsewhere.take_if(|_| wanted.is_up);
                return events;
            }
            Some(wanted) if wanted.elsewhere.as_ref() == Some(address) => return events,
            Some(wanted) => {
                wanted.address = address.clone();
                wanted.elsewhere = None;
                wanted.round_trips = RoundTrips::default();
                wanted.redial_at = cx.now;
                if let Some(conn) = wanted.link {
                    self.close(cx, conn, "its address changed", &mut events);
                }
                // Another node is asked instead, so closing this connection needs no event.
                events.retain(|event| {
                    !matches!(
                        event,
                        LinkEvent::Down(Peer::Coordinator | Peer::DuplicateId | Peer::Seed(_))
                    )
                });
            }
            None => {
                let wanted = Wanted {
                    address: address.clone(),
                    elsewhere: None,
                    link: None,
                    is_up: false,
                    redial_at: cx.now,
                    pause: self.config.redial_min,
                    since: cx.now,
                    heard: cx.now,
                    has_answered: false,
                    is_broken: true,
                    pulse: Pulse::new(cx.now, self.times),
                    round_trips: RoundTrips::default(),
                };
                self.wanted.insert(peer, wanted);
            }
        }
        self.redial(cx);
        events
    }

    /// A peer may listen here, and not where it is wanted. If it was not reached there, it is dialled here at
    /// once.
    pub(in crate::node) fn suggest(
        &mut self,
        cx: &mut Context<'_>,
        peer: Peer,
        address: &Address,
    ) -> Vec<LinkEvent> {
        let mut events = Vec::new();
        let Some(wanted) = self.wanted.get_mut(&peer) else { return events };
        if wanted.address == *address || wanted.elsewhere.as_ref() == Some(address) {
            return events;
        }
        if wanted.is_up {
            wanted.elsewhere = Some(address.clone());
            return events;
        }
        // A dial that fails leads to the other address.
        wanted.elsewhere = Some(address.clone());
        if let Some(conn) = wanted.link {
            self.close(cx, conn, "it may listen elsewhere", &mut events);
        } else {
            wanted.take_turns();
        }
        if let Some(wanted) = self.wanted.get_mut(&peer) {
            wanted.redial_at = cx.now;
        }
        self.redial(cx);
        events
    }

    /// Keeps connections to those peers only that are still needed.
    pub(in crate::node) fn keep(
        &mut self,
        cx: &mut Context<'_>,
        is_needed: impl Fn(Peer) -> bool,
        events: &mut Vec<LinkEvent>,
    ) {
        let needless = self.wanted.keys().copied().filter(|peer| !is_needed(*peer));
        let needless: Vec<_> = needless.collect();
        for peer in needless {
            if let Some(conn) = self.wanted.get(&peer).and_then(|wanted| wanted.link) {
                self.close(cx, conn, "it is no longer needed", events);
            }
            self.wanted.remove(&peer);
        }
    }

    /// A connection ended by itself. One that was good is dialled again at once.
    pub(in crate::node) fn on_closed(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        reason: &str,
        events: &mut Vec<LinkEvent>,
    ) {
        self.tell_failure(cx, conn, reason);
        self.forget(cx, conn, events);
        self.redial(cx);
    }

    /// Nobody listens where a peer was dialled.
    pub(in crate::node) fn on_refused(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        reason: &str,
        events: &mut Vec<LinkEvent>,
    ) {
        if let Some(Link { state: State::Dialing(peer), .. }) = self.links.get(&conn)
            && let Some(wanted) = self.wanted.get_mut(peer)
            && let Peer::Node(node) = *peer
            && wanted.is_broken
            && wanted.is_overdue(cx.now)
        {
            wanted.tell_once();
            events.push(LinkEvent::Lost(node, Loss::Ended, wanted.since));
        }
        self.on_closed(cx, conn, reason, events);
    }

    pub(super) fn forget(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        events: &mut Vec<LinkEvent>,
    ) {
        self.shown.remove(&conn);
        self.insisted.remove(&conn);
        let Some(link) = self.links.remove(&conn) else {
            return;
        };
        let (State::Dialing(peer) | State::Greeting(peer) | State::Ours(peer)) = link.state else {
            events.push(LinkEvent::Gone(conn));
            return;
        };
        let Some(wanted) = self.wanted.get_mut(&peer).filter(|wanted| wanted.link == Some(conn))
        else {
            return;
        };
        wanted.link = None;
        let pause = cx.random.between(wanted.pause / 2, wanted.pause);
        wanted.redial_at = cx.now + pause;
        wanted.pause = wanted.pause.saturating_mul(2).min(self.config.redial_max);
        if let Peer::Node(node) = peer {
            self.clocks.lost(node);
        }
        if std::mem::take(&mut wanted.is_up) {
            // One that comes up and breaks again and again is not dialled without a pause.
            if cx.now.since(wanted.since) >= self.config.redial_max {
                wanted.redial_at = cx.now;
            }
            wanted.since = cx.now;
            wanted.heard = link.heard;
            wanted.is_broken = true;
            events.push(LinkEvent::Down(peer));
            return;
        }
        wanted.take_turns();
        if !matches!(peer, Peer::Node(_)) {
            // Whoever asks around wants to know who can't be asked, too.
            events.push(LinkEvent::Down(peer));
        }
    }

    pub(super) fn redial(&mut self, cx: &mut Context<'_>) {
        for (peer, wanted) in &mut self.wanted {
            if wanted.link.is_some() || wanted.redial_at > cx.now {
                continue;
            }
            let conn = ConnectionId::dialed(self.dials);
            self.dials += 1;
            wanted.link = Some(conn);
            self.links.insert(conn, Link::strange(State::Dialing(*peer), cx.now));
            self.check_at = self.check_at.min(cx.now + self.config.ping_after);
            cx.effects.push(Effect::Connect { conn, address: wanted.address.clone() });
        }
    }
}
