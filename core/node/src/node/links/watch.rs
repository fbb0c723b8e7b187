//! The failure detector, which triggers failover.
//!
//! A node that shuts down announces it, and the port of a crashed node refuses connections. A hung or partitioned node
//! shows as unusually long silence on its connection. It is declared failed only when most other nodes confirm the
//! silence, because this node may be the isolated one. Silence during this node's own isolation does not count.
//!
//! A failed server blocks appends, so the nodes to which a server has recently sent records use shorter timeouts for
//! it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::id::NodeId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::time::Time;
use waltz_protocol::wire::Message;

use super::{LinkConfig, LinkEvent, Links, Peer, State, Wanted};
use crate::planted::NodeBug;

/// How much later than this one another node may start and not be missed.
const LATE_START: Duration = Duration::from_secs(1);
/// In how many microseconds an unusual silence is forgotten.
const MEMORY: u32 = 30_000_000;

/// For how long after its last records a server counts as being at work.
const AT_WORK: Duration = Duration::from_secs(10);

/// How closely a node is watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Pace {
    /// Silence after which it is asked whether it is there.
    ping_after: Duration,
    /// The least silence that is held against it.
    shortest: Duration,
}

impl Pace {
    /// How often it is looked at.
    fn look_every(self) -> Duration {
        self.ping_after / 2
    }

    /// How long one is silent that answers at once.
    fn natural(self) -> Duration {
        self.ping_after + self.look_every()
    }
}

/// The times of the watch. They are in proportion to [`LinkConfig::ping_after`]; the figures are for its default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WatchTimes {
    /// For most nodes: 150 and 450 ms.
    calm: Pace,
    /// For a server at work: 40 and 200 ms.
    quick: Pace,
    /// The most silence that is borne, whatever is usual: 2 s.
    longest: Duration,
}

impl WatchTimes {
    pub(super) fn of(config: &LinkConfig) -> Self {
        let part = config.ping_after / 50;
        Self {
            calm: Pace { ping_after: part * 15, shortest: part * 45 },
            quick: Pace { ping_after: part * 4, shortest: part * 20 },
            longest: config.ping_after.saturating_mul(4),
        }
    }
}

/// How a node was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) enum Loss {
    /// Its connection broke, and its port refused the next one.
    Ended,
    /// It said that it stops.
    Stopped,
    /// Neither this node nor others hear it.
    Silent,
}

/// What is usual on a connection, and what is unusual about it now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pulse {
    times: WatchTimes,
    /// Until when it is watched at the quick pace.
    at_work_until: Option<Time>,
    /// How much longer than is natural the longest silence of late was; it is forgotten little by little.
    late: Duration,
    /// Silence counts from here on, at the earliest.
    since: Time,
    /// Since when others are asked whether they hear it.
    doubted: Option<Time>,
    /// How many were asked last, and have not said.
    asked: usize,
    /// When they were.
    asked_at: Time,
    /// How many have to say that they don't.
    needed: usize,
}

impl Pulse {
    pub(super) fn new(now: Time, times: WatchTimes) -> Self {
        Self {
            times,
            at_work_until: None,
            late: Duration::ZERO,
            since: now,
            doubted: None,
            asked: 0,
            asked_at: now,
            needed: 0,
        }
    }

    fn pace(&self) -> Pace {
        if self.at_work_until.is_some() { self.times.quick } else { self.times.calm }
    }

    /// The longest silence that is nothing special.
    fn usual(&self) -> Duration {
        self.pace().natural() + self.late
    }

    /// A connection on which silences as long as `usual` are nothing special.
    fn patient(self, now: Time, usual: Duration) -> Self {
        let late = usual.min(self.times.longest).saturating_sub(self.pace().natural());
        Self { late, at_work_until: self.at_work_until, ..Self::new(now, self.times) }
    }

    /// Another connection: what was usual on the last one still is.
    pub(super) fn begin_anew(&mut self, now: Time) {
        *self = self.patient(now, self.usual());
    }

    /// Something came, at last. One silence alone is not usual: it counts up to what is borne.
    pub(super) fn beats(&mut self, now: Time, silence: Duration) {
        let silence = silence.min(now.since(self.since)).min(self.limit());
        let passed = u32::try_from(silence.as_micros()).unwrap_or(MEMORY).min(MEMORY);
        let forgotten = self.late * passed / MEMORY;
        let late = silence.saturating_sub(self.pace().natural());
        self.late = late.max(self.late.saturating_sub(forgotten));
        self.doubted = None;
        self.asked = 0;
        self.needed = 0;
    }

    fn limit(&self) -> Duration {
        assert!(self.late <= self.times.longest, "the usual silence exceeds the failure timeout");
        (self.usual() * 2).clamp(self.pace().shortest, self.times.longest)
    }

    /// What another node is told of a silence. One that is natural here confirms no doubt of a quicker watch.
    fn testify(&self, silence: Duration) -> Duration {
        let quick = self.times.quick;
        match silence < self.pace().natural() + quick.ping_after {
            true => silence.min(quick.shortest - quick.look_every()),
            false => silence,
        }
    }
}

impl Wanted {
    /// Whether it should have answered: one that never has may be starting.
    pub(super) fn is_overdue(&self, now: Time) -> bool {
        self.has_answered || now.since(self.since) >= LATE_START
    }

    /// Others hear of its loss. Of one that never answered they hear again: the cluster metadata, which says what it
    /// served, may not have been read.
    pub(super) fn tell_once(&mut self) {
        self.is_broken = !self.has_answered;
    }
}

impl Links {
    /// A peer said something after a silence. It is no measure of the peer when this node stood still, or
    /// heard nobody else either.
    pub(super) fn hear(&mut self, now: Time, peer: Peer, silence: Duration) {
        if matches!(peer, Peer::Node(node) if node != self.node) {
            let nobody_since = std::mem::replace(&mut self.heard_at, now);
            if now.since(nobody_since) >= self.times.calm.shortest {
                self.hears_again_since = now;
            }
        }
        let stood_still = now.since(self.watch_at) >= self.watch_pace().ping_after;
        let silence = silence.min(now.since(self.hears_again_since));
        if let Some(wanted) = self.wanted.get_mut(&peer) {
            wanted.pulse.beats(now, if stood_still { Duration::ZERO } else { silence });
        }
    }

    /// A server has sent records.
    pub(super) fn hear_work(&mut self, now: Time, server: NodeId) {
        let Some(Wanted { pulse, .. }) = self.wanted.get_mut(&Peer::Node(server)) else { return };
        if pulse.at_work_until.replace(now + AT_WORK).is_none() {
            // Its silence so far was of the calm pace.
            pulse.since = now;
            self.is_watch_quick = true;
            self.watch_at = self.watch_at.min(now + self.times.quick.look_every());
        }
    }

    /// The quickest pace at which any node is watched.
    fn watch_pace(&self) -> Pace {
        if self.is_watch_quick { self.times.quick } else { self.times.calm }
    }

    /// When this node heard another one last.
    pub(in crate::node) fn heard_at(&self) -> Time {
        self.heard_at
    }

    /// When it is looked again at who is silent; never, while nobody can be.
    pub(super) fn watch_deadline(&self) -> Option<Time> {
        let is_watched = |(peer, one): (&Peer, &Wanted)| {
            matches!(peer, Peer::Node(_)) && (one.is_up || one.is_broken)
        };
        self.wanted.iter().any(is_watched).then_some(self.watch_at)
    }

    /// Pings the nodes that are quiet, and asks others about those that are silent.
    pub(super) fn watch(&mut self, cx: &mut Context<'_>) {
        if cx.now < self.watch_at {
            return;
        }
        // Who stood still itself has not heard what came meanwhile: that time does not count.
        let stood_still =
            Some(cx.now.since(self.watch_at)).filter(|time| *time >= self.watch_pace().ping_after);
        self.is_watch_quick = false;
        for Wanted { pulse, .. } in self.wanted.values_mut() {
            pulse.at_work_until.take_if(|until| *until <= cx.now);
            self.is_watch_quick |= pulse.at_work_until.is_some();
        }
        self.watch_at = cx.now + self.watch_pace().look_every();
        let mut quiet = Vec::new();
        let mut silent = Vec::new();
        for (peer, wanted) in &mut self.wanted {
            let Peer::Node(node) = *peer else { continue };
            let up = wanted.link.filter(|_| wanted.is_up);
            let heard = match up.and_then(|conn| self.links.get(&conn)) {
                Some(link) => link.heard,
                None if wanted.is_broken && wanted.is_overdue(cx.now) => wanted.since,
                None => continue,
            };
            if let Some(time) = stood_still {
                wanted.pulse.since = cx.now.min(heard.max(wanted.pulse.since) + time);
            }
            let pace = wanted.pulse.pace();
            // A busy connection is pinged too, to time its round trip.
            let is_untimed =
                cx.now.since(wanted.round_trips.pinged_at) >= self.config.ping_after / 2;
            quiet.extend(up.filter(|_| is_untimed || cx.now.since(heard) >= pace.ping_after));
            let silence = cx.now.since(heard.max(wanted.pulse.since));
            let Pulse { asked, asked_at, .. } = wanted.pulse;
            let is_due = asked == 0 || cx.now.since(asked_at) >= pace.shortest;
            if silence >= wanted.pulse.limit() && is_due {
                silent.push(node);
            }
        }
        for conn in quiet {
            self.ping(cx, conn);
        }
        for node in silent {
            self.ask_about(cx, node);
        }
    }

    fn ask_about(&mut self, cx: &mut Context<'_>, node: NodeId) {
        let others = self
            .wanted
            .iter()
            .filter(|(peer, one)| matches!(peer, Peer::Node(other) if *other != node) && one.is_up);
        let asked = Message::AskHeard { node };
        let others: Vec<_> = others.filter_map(|(_, one)| one.link).collect();
        for conn in &others {
            self.send(cx, *conn, &asked);
        }
        if let Some(wanted) = self.wanted.get_mut(&Peer::Node(node)) {
            wanted.pulse.asked = others.len();
            wanted.pulse.needed = others.len() / 2 + 1;
            wanted.pulse.asked_at = cx.now;
            wanted.pulse.doubted.get_or_insert(cx.now);
        }
    }

    /// Another node wants to know how long this one has not heard a third.
    pub(super) fn tell_heard(&mut self, cx: &mut Context<'_>, conn: ConnectionId, node: NodeId) {
        let silence = self.silence_of(cx.now, node).map(|silence| silence.as_millis());
        let silence_ms = silence.map_or(u32::MAX, |ms| u32::try_from(ms).unwrap_or(u32::MAX));
        self.send(cx, conn, &Message::Heard { node, silence_ms });
    }

    /// The silence of a node as it is reported to others, or `None` without a connection to it.
    fn silence_of(&self, now: Time, node: NodeId) -> Option<Duration> {
        if let Some(wanted) = self.wanted.get(&Peer::Node(node)) {
            let link = wanted.link.filter(|_| wanted.is_up).and_then(|conn| self.links.get(&conn));
            let heard = link.map_or(wanted.heard, |link| link.heard);
            return Some(wanted.pulse.testify(now.since(heard)));
        }
        if self.planted.has(NodeBug::ConfirmUnwatchedSilence) {
            return None;
        }
        // A node that only stores does not dial a node that only serves, but receives its pings.
        let accepted = self.links.values().filter(|link| link.state == State::Node(node));
        let heard = accepted.map(|link| link.heard).max()?;
        Some(Pulse::new(now, self.times).testify(now.since(heard)))
    }

    /// Another node says how long it has not heard a third that this one has asked about.
    pub(super) fn on_heard(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        silence_ms: u32,
        events: &mut Vec<LinkEvent>,
    ) {
        let peer = Peer::Node(node);
        let Some(wanted) = self.wanted.get_mut(&peer).filter(|one| one.pulse.asked > 0) else {
            return;
        };
        if wanted.pulse.doubted < Some(self.hears_again_since) {
            // It was this node that heard nobody. The third one may be heard in a moment, too.
            wanted.pulse.begin_anew(cx.now);
            return;
        }
        wanted.pulse.asked -= 1;
        let silence = Duration::from_millis(silence_ms.into());
        if silence < wanted.pulse.limit() / 2 {
            let is_heard =
                wanted.pulse.doubted.is_some_and(|doubted| silence < cx.now.since(doubted));
            if is_heard {
                // Only the way between the two is bad: it is no reason to move anything.
                wanted.pulse = wanted.pulse.patient(cx.now, wanted.pulse.limit());
            } else {
                // The other one has heard it last before it was silent here, and is asked again.
                wanted.pulse.asked = 0;
            }
            return;
        }
        if silence < wanted.pulse.limit() {
            // Both may wait for something that got lost on its way: the other one is asked again.
            wanted.pulse.asked = 0;
            return;
        }
        wanted.pulse.needed -= 1;
        if wanted.pulse.needed > 0 {
            return;
        }
        // If the node returns, it gets a longer timeout.
        wanted.pulse = wanted.pulse.patient(cx.now, wanted.pulse.limit() * 3 / 4);
        let conn = wanted.link;
        let broke = wanted.since;
        let up = conn.filter(|_| wanted.is_up).and_then(|conn| self.links.get(&conn));
        let since = up.map_or(broke, |link| link.heard);
        if let Some(conn) = conn {
            self.close(cx, conn, "neither this node nor others hear it", events);
        }
        if let Some(wanted) = self.wanted.get_mut(&peer) {
            wanted.tell_once();
        }
        events.push(LinkEvent::Lost(node, Loss::Silent, since));
    }

    /// Tells all who may have to take over that this node stops.
    pub(in crate::node) fn take_leave(&mut self, cx: &mut Context<'_>) {
        let nodes = self.links.iter().filter(|(_, link)| matches!(link.state, State::Node(_)));
        let told: Vec<_> = nodes.map(|(conn, _)| *conn).collect();
        for conn in told {
            self.send(cx, conn, &Message::Leaving);
        }
    }
}
