//! Times the pings to other nodes. Each peer is compared with its own fastest answer, so distance is no fault.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_cluster::health::{Response, SAMPLE_INTERVAL};
use waltz_io::Context;
use waltz_protocol::id::NodeId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::time::Time;
use waltz_protocol::wire::Message;

use super::{Links, Peer, State};

/// An answer is late if it takes this much longer than twice the fastest round trip.
const LATE: Duration = Duration::from_millis(100);

/// The pings to one peer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct RoundTrips {
    /// When the unanswered pings of the current connection were sent. Answers come in order.
    unanswered: VecDeque<Time>,
    pub(super) pinged_at: Time,
    probed_at: Time,
    is_last_late: bool,
    /// When the last answer came that was not late.
    prompt_at: Time,
    fastest: Option<Duration>,
}

impl RoundTrips {
    pub(super) fn on_connected(&mut self, now: Time) {
        self.pinged_at = now;
        self.probed_at = now;
        self.unanswered.clear();
    }

    fn is_too_long(&self, round_trip: Duration) -> bool {
        self.fastest.is_some_and(|fastest| round_trip > 2 * fastest + LATE)
    }

    /// The age of the oldest unanswered ping.
    fn wait(&self, now: Time) -> Duration {
        self.unanswered.front().map_or(Duration::ZERO, |sent| now.since(*sent))
    }

    fn is_late(&self, now: Time) -> bool {
        now.since(self.prompt_at) > SAMPLE_INTERVAL
            && (self.is_last_late || self.is_too_long(self.wait(now)))
    }
}

impl Links {
    pub(super) fn ping(&mut self, cx: &mut Context<'_>, conn: ConnectionId) {
        let probe_interval = self.probe_interval();
        if let Some(trips) = self.round_trips(conn) {
            trips.unanswered.push_back(cx.now);
            trips.pinged_at = cx.now;
            if cx.now.since(trips.probed_at) >= probe_interval {
                trips.probed_at = cx.now;
                return self.send_probe(cx, conn, &Message::Ping);
            }
        }
        self.send(cx, conn, &Message::Ping);
    }

    pub(super) fn on_pong(&mut self, now: Time, conn: ConnectionId) {
        if let Some(trips) = self.round_trips(conn)
            && let Some(sent) = trips.unanswered.pop_front()
        {
            let round_trip = now.since(sent);
            trips.fastest = Some(trips.fastest.map_or(round_trip, |it| it.min(round_trip)));
            trips.is_last_late = trips.is_too_long(round_trip);
            if !trips.is_last_late {
                trips.prompt_at = now;
            }
        }
    }

    /// How each node that this node dials answers at the moment.
    pub(in crate::node) fn responses(&self, now: Time) -> BTreeMap<NodeId, Response> {
        let responses = self.wanted.iter().filter_map(|(peer, wanted)| {
            let Peer::Node(node) = *peer else { return None };
            let link = wanted.link.filter(|_| wanted.is_up).and_then(|conn| self.links.get(&conn));
            // A peer that was not asked, as during a pause of this node, is not silent.
            let silence =
                link.map(|link| now.since(link.answered).min(wanted.round_trips.wait(now)));
            let is_heard = silence.is_some_and(|silence| silence < self.config.ping_after);
            let response = match is_heard {
                false => Response::Silent,
                true if wanted.round_trips.is_late(now) => Response::Late,
                true => Response::Prompt,
            };
            Some((node, response))
        });
        responses.collect()
    }

    /// Whether a node was recently heard on a connection that it has opened.
    pub(in crate::node) fn is_dialed_by(&self, now: Time, node: NodeId) -> bool {
        let mut accepted = self.links.values().filter(|link| link.state == State::Node(node));
        accepted.any(|link| now.since(link.heard) < self.config.ping_after)
    }

    fn round_trips(&mut self, conn: ConnectionId) -> Option<&mut RoundTrips> {
        let State::Ours(peer @ Peer::Node(_)) = self.links.get(&conn)?.state else { return None };
        Some(&mut self.wanted.get_mut(&peer)?.round_trips)
    }
}
