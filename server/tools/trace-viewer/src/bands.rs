//! Computes the time intervals ("bands") in which a host is down, has a fault, or serves a partition.

use std::collections::BTreeMap;

use waltz_core::diagnostics::measure::ServingState;

use crate::event::{Event, Kind, Lane};
use crate::states::{Gauge, Value};
use crate::timeline::Timeline;
use crate::words::partition_text;

/// Something that lasts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Band {
    /// On which host; none: everywhere.
    pub(crate) host: Option<Lane>,
    /// `down`, `fault` or `session`.
    pub(crate) kind: &'static str,
    /// In words.
    pub(crate) name: String,
    /// The event that it begins with.
    pub(crate) from: usize,
    /// The event that ends it, or the last one.
    pub(crate) to: usize,
}

/// All of a run, in the order of their ends.
pub(crate) fn of(timeline: &Timeline) -> Vec<Band> {
    let mut bands = Vec::new();
    let mut down: BTreeMap<Lane, usize> = BTreeMap::new();
    let mut faults: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    let band =
        |host, kind, name: &str, (from, to)| Band { host, kind, name: name.to_owned(), from, to };
    for (number, event) in timeline.events.iter().enumerate() {
        match (event.kind, event.host) {
            (Kind::Crash, Some(host)) => {
                down.entry(host).or_insert(number);
            }
            (Kind::Boot, Some(host)) => {
                let from = down.remove(&host);
                bands.extend(from.map(|from| band(Some(host), "down", "down", (from, number))));
            }
            (Kind::Begins(name), _) => faults.entry(name).or_default().push(number),
            (Kind::Ends(name), _) => {
                let began = faults.get_mut(name).filter(|began| !began.is_empty());
                if let Some(from) = began.map(|began| began.remove(0)) {
                    let hosts = hosts(&timeline.events[from]);
                    bands.extend(hosts.map(|host| band(host, "fault", name, (from, number))));
                }
            }
            _ => {}
        }
    }
    let end = timeline.events.len().saturating_sub(1);
    for (host, from) in down {
        bands.push(band(Some(host), "down", "down", (from, end)));
    }
    for (name, began) in faults {
        for from in began {
            let hosts = hosts(&timeline.events[from]);
            bands.extend(hosts.map(|host| band(host, "fault", name, (from, end))));
        }
    }
    bands.extend(sessions(timeline, end));
    bands
}

/// The hosts that a fault strikes; none, if it strikes no single one.
fn hosts(event: &Event) -> impl Iterator<Item = Option<Lane>> {
    let peer = event.peer.filter(|peer| event.host != Some(*peer));
    std::iter::once(event.host).chain(peer.map(Some))
}

fn sessions(timeline: &Timeline, end: usize) -> Vec<Band> {
    let mut bands = Vec::new();
    let serving = timeline.states.all().filter(|((.., gauge), _)| *gauge == Gauge::Serving);
    for ((partition, host, _), series) in serving {
        let ends = series.iter().skip(1).map(|(from, _)| *from).chain([end]);
        let open = series
            .iter()
            .zip(ends)
            .filter(|((_, value), _)| *value == Value::Word(ServingState::Open.word()));
        bands.extend(open.map(|((from, _), to)| Band {
            host: Some(*host),
            kind: "session",
            name: format!("serves {}", partition_text(*partition)),
            from: *from,
            to,
        }));
    }
    bands
}

#[cfg(test)]
mod tests {
    use waltz_core::time::Time;

    use super::*;
    use crate::{Notes, testing};

    #[test]
    fn crashes_last_until_the_next_boot_and_faults_until_they_are_over() {
        let mut notes = Notes::default();
        let one = notes.lane("n1");
        let other = notes.lane("n2");
        let kinds = [
            (Kind::Crash, one),
            (Kind::Begins("slow-disk"), other),
            (Kind::Boot, one),
            (Kind::Begins("paused"), one),
            (Kind::Ends("slow-disk"), other),
        ];
        for (kind, host) in kinds {
            notes.add(Event::new(Time(1), kind, String::new()).on(host));
        }
        let found = of(&notes.finish());
        let found: Vec<_> =
            found.iter().map(|it| (it.host, it.name.as_str(), it.from, it.to)).collect();
        let expected = [
            (Some(one), "down", 0, 2),
            (Some(other), "slow-disk", 1, 4),
            (Some(one), "paused", 3, 4),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_session_is_a_band() {
        let bands = of(&testing::valid_acknowledgement());
        assert_eq!(bands.len(), 1);
        assert_eq!((bands[0].kind, bands[0].name.as_str()), ("session", "serves p0"));
    }
}
