//! Summarizes the start of each session (view change): the logs that the replicas reported, and the one chosen.

use std::collections::{BTreeMap, BTreeSet};

use waltz_core::diagnostics::transcript::short;
use waltz_core::id::{Mark, PartitionId, SessionId};
use waltz_core::log::LogSummary;

use crate::about::Beginning;
use crate::event::Lane;
use crate::states::{Gauge, Value};
use crate::timeline::Timeline;

/// A sentence about an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    /// The event.
    pub(crate) event: usize,
    /// The sentence.
    pub(crate) text: String,
    /// Whether what it says must not be.
    pub(crate) is_wrong: bool,
}

/// A replica's vote for a session.
struct Vote<'a> {
    replica: Lane,
    joined: Option<SessionId>,
    last: Mark,
    /// Its own server's log is never sent.
    log: Option<&'a LogSummary>,
}

/// The sessions of all partitions, in the order in which they began.
pub(crate) fn of(timeline: &Timeline) -> BTreeMap<PartitionId, Vec<Line>> {
    let mut lines: BTreeMap<PartitionId, Vec<Line>> = BTreeMap::new();
    let mut joined: BTreeMap<(PartitionId, Lane), Vec<SessionId>> = BTreeMap::new();
    // With the event of the first vote: the server's own replica has voted before that.
    let mut votes: BTreeMap<(PartitionId, SessionId), (usize, Vec<Vote<'_>>)> = BTreeMap::new();
    // Who votes later is told the same choice, and has no part in it.
    let mut chosen: BTreeSet<(PartitionId, SessionId)> = BTreeSet::new();
    for (number, event) in timeline.events.iter().enumerate() {
        let (Some(partition), Some(beginning)) = (event.about.partition, &event.about.beginning)
        else {
            continue;
        };
        match (&**beginning, event.host, event.peer) {
            (Beginning::Join(session), Some(replica), _) => {
                joined.entry((partition, replica)).or_default().push(*session);
            }
            (Beginning::Vote { session, joined, log }, _, Some(replica)) => {
                let vote = Vote { replica, joined: *joined, last: log.last, log: Some(log) };
                let voted = votes.entry((partition, *session));
                voted.or_insert_with(|| (number, Vec::new())).1.push(vote);
            }
            (Beginning::Choice { session, log }, _, Some(server)) => {
                let name = (partition, *session);
                let Some((first, mut votes)) = votes.remove(&name) else { continue };
                if !chosen.insert(name) {
                    continue;
                }
                let own = timeline.states.at(first, (partition, server, Gauge::Disk));
                if let Value::Mark(last) = own {
                    // By now it may have joined this one.
                    let before = joined.get(&(partition, server)).into_iter().flatten();
                    let joined = before.rev().find(|one| *one != session).copied();
                    votes.push(Vote { replica: server, joined, last, log: None });
                }
                let (text, is_wrong) = told(&timeline.hosts, server, session, &votes, log);
                lines.entry(partition).or_default().push(Line { event: number, text, is_wrong });
            }
            _ => {}
        }
    }
    lines
}

/// Says how a session began, and whether it goes on with the wrong log.
fn told(
    hosts: &[String],
    server: Lane,
    session: &SessionId,
    votes: &[Vote<'_>],
    chosen: &LogSummary,
) -> (String, bool) {
    let name = |lane: Lane| &hosts[lane.0];
    let session_text =
        |joined: Option<SessionId>| joined.map_or("none".to_owned(), |it| short(&it));
    let vote_text = |vote: &Vote<'_>| {
        format!("{} ({}, up to {})", name(vote.replica), session_text(vote.joined), vote.last)
    };
    let greatness = |vote: &Vote<'_>| (vote.joined, vote.last);
    let greatest = votes.iter().map(greatness).max();
    // What the server itself had may be unknown, and have been greater.
    let is_complete = votes.iter().any(|vote| vote.log.is_none());
    let lacking = votes.iter().filter(|_| is_complete).find(|vote| {
        let shared = vote.log.map(|log| log.common(chosen).map(|at| at.last));
        Some(greatness(vote)) == greatest && shared.is_some_and(|it| it != Some(chosen.last))
    });
    let mut text = format!(
        "{} of {} goes on up to {}, of {}",
        short(session),
        name(server),
        chosen.last,
        votes.iter().map(vote_text).collect::<Vec<_>>().join(", ")
    );
    if let Some(vote) = lacking {
        text.push_str(&format!(
            ": not with the log of {}, which had joined the latest session",
            name(vote.replica)
        ));
    }
    (text, lacking.is_some())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use waltz_core::id::{Epoch, NodeId, ReplicaSet, SetVersion, StorageId, TransactionId};
    use waltz_core::journal::EntryHead;
    use waltz_core::log::SetChange;
    use waltz_core::time::Time;
    use waltz_core::wire::{FromReplica, Message, ReplicaAnswer, ReplicaRequest, ToReplica};

    use super::*;
    use crate::Notes;
    use crate::testing::{P0, receive};

    const fn session(epoch: u64) -> SessionId {
        SessionId { epoch: Epoch(epoch), server: NodeId(1), nonce: 5 }
    }

    /// A log with this many records of the first session.
    fn log(records: u64) -> LogSummary {
        let set = SetChange::initial(SetVersion::FIRST, ReplicaSet(Vec::new()));
        let sessions = if records == 0 { Vec::new() } else { vec![(session(1), TransactionId(0))] };
        LogSummary { sessions, last: Mark::before(TransactionId(records)), ..LogSummary::new(set) }
    }

    /// How the third session begins if it goes on with so many records. One replica has a record of the
    /// first session, the other one has joined the second, which had none.
    fn beginning(chosen: u64) -> Line {
        let mut notes = Notes::default();
        let server = notes.lane("n1");
        let creation = waltz_core::id::CreationId(1);
        let set = SetChange::initial(SetVersion::FIRST, ReplicaSet(Vec::new()));
        let create = EntryHead::Create { partition: P0, creation, set };
        notes.durable(Time(0), server, &create);
        for (replica, joined, records) in [("n2", 1, 1), ("n3", 2, 0)] {
            let answer = ReplicaAnswer::Opened {
                storage: StorageId(1),
                normal: Some(session(joined)),
                log: log(records),
                low_water: Mark::NONE,
                damaged: Vec::new(),
            };
            let opened = FromReplica { partition: P0, session: session(3), answer };
            let opened = Message::FromReplica(opened).with(Bytes::new());
            receive(&mut notes, 1, 1, (replica, "n1"), &opened);
        }
        let request = ReplicaRequest::Adopt { chosen: log(chosen) };
        let adopt = ToReplica { partition: P0, creation, session: session(3), request };
        receive(&mut notes, 2, 1, ("n1", "n2"), &Message::ToReplica(adopt).with(Bytes::new()));
        let mut lines = of(&notes.finish()).remove(&P0).expect("a session began");
        lines.pop().expect("it is told")
    }

    #[test]
    fn a_session_has_to_go_on_with_the_log_of_who_joined_the_latest_one() {
        let valid = beginning(0);
        let votes = "n2 (s1, up to 0), n3 (s2, up to none), n1 (none, up to none)";
        assert_eq!(valid.text, format!("s3 of n1 goes on up to none, of {votes}"));
        assert!(!valid.is_wrong);
        let wrong = beginning(1);
        assert!(wrong.is_wrong && wrong.text.contains("not with the log of n3"), "{}", wrong.text);
    }
}
