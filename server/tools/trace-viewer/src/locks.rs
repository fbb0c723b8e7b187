//! For a violation that involves a lock, lists the transactions that used the lock and what the server knew at each.

use std::collections::{BTreeMap, BTreeSet};

use waltz_core::diagnostics::measure::ServingState;
use waltz_core::id::{PartitionId, TransactionId};
use waltz_core::locks::{LockId, LockKind};

use crate::about::LockUse;
use crate::event::{Event, Kind, Lane};
use crate::sessions::Line;
use crate::states::{Gauge, Value};
use crate::timeline::Timeline;

/// So many transactions that name the lock are told of, the last ones before the broken promise.
const MOST: usize = 8;

/// What a record does with a lock, as a verb.
pub(crate) fn verb(kind: LockKind) -> &'static str {
    match kind {
        LockKind::Write => "writes",
        LockKind::Read => "reads",
        LockKind::Append => "appends to",
    }
}

/// The partition, transaction and lock that a broken promise names.
fn accused(event: &Event) -> Option<(PartitionId, TransactionId, LockId)> {
    let (_, rest) = event.text.split_once("lock ").filter(|_| event.kind == Kind::Violation)?;
    let number = rest.split(|letter: char| !letter.is_ascii_hexdigit()).next()?;
    let lock = LockId(u64::from_str_radix(number, 16).ok()?);
    let (id, _) = event.about.ids?;
    Some((event.about.partition?, id, lock))
}

/// For each broken promise about a lock: the transactions that name it, and the servers that took them.
pub(crate) fn of(timeline: &Timeline) -> BTreeMap<usize, Vec<Line>> {
    let events = timeline.events.iter().enumerate();
    let accused: Vec<_> =
        events.clone().filter_map(|(number, event)| Some((number, accused(event)?))).collect();
    let mut uses: BTreeMap<(PartitionId, LockId), Vec<(TransactionId, Line)>> =
        accused.iter().map(|(_, (partition, _, lock))| ((*partition, *lock), Vec::new())).collect();
    if uses.is_empty() {
        return BTreeMap::new();
    }
    let mut seen = BTreeSet::new();
    for (number, event) in events {
        let (Some(partition), Some(server)) = (event.about.partition, event.host) else { continue };
        for used in &event.about.locks {
            let Some(lines) = uses.get_mut(&(partition, used.lock)) else { continue };
            let id = timeline.became.get(&used.attempt);
            if let Some(id) = id.filter(|_| seen.insert((used.attempt, used.lock))) {
                lines.push((*id, taken(timeline, (number, partition, server), *id, used)));
            }
        }
    }
    let told = accused.into_iter().map(|(number, (partition, id, lock))| {
        let named = uses[&(partition, lock)].iter().filter(|(other, _)| *other <= id);
        let mut lines: Vec<Line> = named.map(|(_, line)| line.clone()).collect();
        lines.drain(..lines.len().saturating_sub(MOST));
        let first = lines.first().map_or(number, |line| line.event);
        let last = lines.last().map_or(number, |line| line.event);
        lines.extend(openings(timeline, partition, first..last));
        lines.sort_by_key(|line| line.event);
        (number, lines)
    });
    told.collect()
}

/// A server takes a record that names the lock.
fn taken(
    timeline: &Timeline,
    (event, partition, server): (usize, PartitionId, Lane),
    id: TransactionId,
    used: &LockUse,
) -> Line {
    let verb = verb(used.kind);
    let computed_at = used.computed_at;
    let committed = timeline.states.at(event, (partition, server, Gauge::Committed)).text();
    let server = &timeline.hosts[server.0];
    let text = format!(
        "{server} takes {id}, which {verb} it, computed at {computed_at}; committed is {committed}"
    );
    Line { event, text, is_wrong: false }
}

/// Servers that open the partition meanwhile, and how much of the locks they know.
fn openings(
    timeline: &Timeline,
    partition: PartitionId,
    within: std::ops::Range<usize>,
) -> impl Iterator<Item = Line> {
    let opens = Value::Word(ServingState::Open.word());
    let servers = timeline
        .states
        .all()
        .filter(move |((of, _, gauge), _)| *of == partition && *gauge == Gauge::Serving);
    servers.flat_map(move |((_, server, _), series)| {
        let opened =
            series.iter().filter(|(event, value)| within.contains(event) && *value == opens);
        let events: Vec<usize> = opened.map(|(event, _)| *event).collect();
        let line = |event| {
            let known = match timeline.states.at(event, (partition, *server, Gauge::Locks)) {
                Value::Count(0) => "no change of any lock".to_owned(),
                known => format!("{} changes of locks", known.text()),
            };
            let server = &timeline.hosts[server.0];
            let text = format!("{server} begins to serve {partition}, and knows {known}");
            Line { event, text, is_wrong: false }
        };
        events.into_iter().map(line).collect::<Vec<_>>()
    })
}

#[cfg(test)]
mod tests {
    use waltz_core::id::{ClientId, Generation, Mark, ReqId};
    use waltz_core::time::Time;

    use super::*;
    use crate::testing::P0;
    use crate::{About, Notes};

    #[test]
    fn a_lock_tells_who_named_it_before_the_promise_was_broken() {
        let mut notes = Notes::default();
        let server = notes.lane("n1");
        let kinds = [LockKind::Write, LockKind::Read, LockKind::Write];
        for (sequence, kind) in (0..).zip(kinds) {
            let client = ClientId(1);
            let generation = Generation(1);
            let attempt = ReqId { client, generation, partition: P0, sequence };
            let used = LockUse { attempt, computed_at: Mark::NONE, kind, lock: LockId(0xaa) };
            let about = About { attempts: vec![attempt], ..About::partition(P0) };
            let taken = About { locks: vec![used], ..about.clone() };
            let named = About { ids: About::transaction(P0, TransactionId(sequence)).ids, ..about };
            for about in [taken, named] {
                let event = Event::new(Time(sequence), Kind::Message, String::new());
                notes.add(event.on(server).about(about));
            }
        }
        notes.accuse(Time(9), "promise 5: p0 1 depends on lock 00000000000000aa, which 0 changed");
        let lines = of(&notes.finish()).into_values().next().expect("a lock is named");
        let texts: Vec<_> = lines.iter().map(|line| line.text.as_str()).collect();
        let text =
            |id, verb| format!("n1 takes {id}, which {verb} it, computed at none; committed is -");
        assert_eq!(texts, [text(0, "writes"), text(1, "reads")]);
    }
}
