//! Finds for each event the one that led to it.
//!
//! A message is caused by the last event on its sender's host, before it was sent, that concerns the same
//! records. So an acknowledgement leads back to the entry that became durable, or, if there is none, to
//! the message that was acknowledged too early.

use std::time::Duration;

use waltz_core::id::{Mark, TransactionId};
use waltz_core::time::Time;

use crate::about::About;
use crate::event::{Event, Kind, Lane};

/// So many events of a host are looked through for one that fits.
const LOOK_BACK: usize = 512;

/// A host does in so much time what it does at once.
const AT_ONCE: Duration = Duration::from_micros(1);

/// A fault this long ago still explains why a connection ended.
const SILENCE: Duration = Duration::from_secs(12);

/// Fills in what led to each event.
pub(crate) fn find(events: &mut [Event], hosts: usize) {
    let mut on = vec![Vec::new(); hosts];
    for number in 0..events.len() {
        events[number].cause = cause(events, &on, number);
        let Event { host, peer, kind, .. } = events[number];
        // A fault between two hosts is one of both.
        let peer = peer.filter(|peer| kind.is_fault() && Some(*peer) != host);
        host.into_iter().chain(peer).for_each(|lane| on[lane.0].push(number));
    }
}

fn cause(events: &[Event], on: &[Vec<usize>], number: usize) -> Option<usize> {
    let event = &events[number];
    let before = |lane: Lane, limit: usize| {
        let seen = &on[lane.0];
        seen[..seen.partition_point(|other| *other < limit)].iter().rev().copied().take(LOOK_BACK)
    };
    match (event.kind, event.host, event.peer, event.sent) {
        (Kind::Violation, ..) => of_violation(events, number),
        (Kind::Message | Kind::Ping, _, Some(from), Some(sent)) => {
            // What is sent for no other reason is sent because there is a connection again.
            let opened = |other: &usize| {
                let other = &events[*other];
                event.kind == Kind::Message
                    && other.kind == Kind::Opened
                    && event.host.is_some_and(|host| other.concerns(host))
            };
            related(events, before(from, sent.after), event, sent.at)
                .or_else(|| before(from, sent.after).find(opened))
        }
        (Kind::Opened, Some(host), Some(peer), _) => before(host, number)
            .find(|other| events[*other].kind == Kind::Closed && events[*other].concerns(peer)),
        (Kind::Opened | Kind::Begins(_) | Kind::Fault, ..) => None,
        (Kind::Boot, Some(host), ..) => {
            before(host, number).find(|other| events[*other].kind == Kind::Crash)
        }
        (Kind::Crash, Some(host), ..) => before(host, number)
            .find(|other| events[*other].kind == Kind::Fault && events[*other].at == event.at),
        (Kind::Closed, host, peer, _) => {
            let ends = host.into_iter().chain(peer);
            let harms = |other: &usize| {
                let other = &events[*other];
                matches!(other.kind, Kind::Crash | Kind::Fault | Kind::Begins(_))
                    && other.at + SILENCE >= event.at
            };
            ends.filter_map(|lane| before(lane, number).find(harms)).max()
        }
        (_, Some(host), ..) => related(events, before(host, number), event, event.at),
        _ => related(events, (0..number).rev().take(LOOK_BACK), event, event.at),
    }
}

/// The last of these events that is about the same records; or else about the same partition, if it was
/// at that time.
fn related(
    events: &[Event],
    candidates: impl Iterator<Item = usize>,
    event: &Event,
    at: Time,
) -> Option<usize> {
    let about = &event.about;
    let wanted = wanted(&event.about);
    let mut at_once = None;
    for candidate in candidates {
        let other = &events[candidate];
        let is_input = !matches!(other.kind, Kind::Ping | Kind::Belief | Kind::Violation);
        if !is_input || about.partition.is_some() && other.about.partition != about.partition {
            continue;
        }
        if wanted.is_some_and(|wanted| concerns(&other.about, wanted)) {
            return Some(candidate);
        }
        // A disk takes its time.
        let is_at_once = other.at + AT_ONCE >= at || event.kind == Kind::Durable;
        if at_once.is_none() && is_at_once {
            at_once = Some(candidate);
            if wanted.is_none() {
                return at_once;
            }
        }
    }
    at_once
}

/// The records that an event reports on.
fn wanted(about: &About) -> Option<(TransactionId, Mark)> {
    let told = about.up_to.filter(|up_to| matches!(up_to.what, "acked" | "committed"));
    about.ids.or_else(|| told?.mark.id().map(|id| (id, Mark::at(id))))
}

/// Whether something brings any of these records, or acknowledges them.
fn concerns(about: &About, (first, last): (TransactionId, Mark)) -> bool {
    let brings = about.ids.is_some_and(|(start, end)| start < last.next() && first < end.next());
    brings || about.up_to.is_some_and(|it| it.what == "acked" && it.mark.includes(first))
}

/// A promise that is found broken at once was broken by the last event about the transaction. At the end
/// of a run, the last entry tells why a record is gone, and the first one how it came to be. What names no
/// transaction and is found at once, as a panic is, came of what a host took in last.
fn of_violation(events: &[Event], number: usize) -> Option<usize> {
    let event = &events[number];
    let is_input = |other: &Event| !matches!(other.kind, Kind::Belief | Kind::Violation);
    let Some((partition, (first, _))) = event.about.partition.zip(event.about.ids) else {
        let took = |other: &usize| events[*other].host.is_some() && is_input(&events[*other]);
        return (0..number).rev().find(took).filter(|_| event.text.starts_with("a panic"));
    };
    let names =
        |other: &usize| is_input(&events[*other]) && events[*other].about.names(partition, first);
    let last = (0..number).rev().find(names)?;
    if events[last].at == event.at {
        return Some(last);
    }
    let is_entry = |other: &usize| events[*other].kind == Kind::Durable && names(other);
    let latest = (0..number).rev().find(is_entry).filter(|entry| events[*entry].about.is_cut());
    // A cut before that removed other records of this id.
    let brings = |other: &usize| is_entry(other) && !events[*other].about.is_cut();
    latest.or_else(|| (0..number).find(brings)).or(Some(last))
}

#[cfg(test)]
mod tests {
    use crate::event::Kind;
    use crate::testing::{early_acknowledgement, panic, valid_acknowledgement};

    #[test]
    fn an_acknowledgement_leads_back_to_the_disk_or_to_what_came_too_early() {
        for (timeline, expected) in
            [(valid_acknowledgement(), Kind::Durable), (early_acknowledgement(), Kind::Message)]
        {
            let acknowledged = timeline.number_of("acked 0");
            let cause = timeline.causes(acknowledged).next().expect("it has one");
            assert_eq!(timeline.events()[cause].kind, expected, "{}", timeline.line(cause));
        }
    }

    #[test]
    fn a_panic_leads_back_to_what_was_taken_in_last() {
        let timeline = panic();
        let cause = timeline.causes(timeline.number_of("a panic")).next().expect("it has one");
        assert!(timeline.line(cause).contains("is shown p0 0"), "{}", timeline.line(cause));
    }
}
