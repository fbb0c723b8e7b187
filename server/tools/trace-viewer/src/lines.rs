//! Prints a timeline as text.

use waltz_core::time::Time;

use crate::event::{Event, Kind};
use crate::filter::Filter;
use crate::sessions::Line;
use crate::timeline::Timeline;
use crate::{locks, sessions};

/// The maximum number of steps that are printed as the cause of an invariant violation.
const STEPS: usize = 12;

impl Timeline {
    /// Formats the events that pass a filter, one per line. An invariant violation also gets the position of each log,
    /// and the steps that led to it.
    pub fn lines(&self, filter: &Filter) -> Vec<String> {
        self.told(filter.choose(self).into_iter())
    }

    /// Formats every invariant violation, with its time and its evidence.
    pub fn violations(&self) -> Vec<String> {
        let broken = |event: &usize| self.events[*event].kind == Kind::Violation;
        self.told((0..self.events.len()).filter(broken))
    }

    /// Formats an event as one line.
    pub fn line(&self, event: usize) -> String {
        let Event { at, kind, host, peer, connection, text, .. } = &self.events[event];
        let name = |lane: &crate::Lane| self.hosts[lane.0].as_str();
        let who = match (host.as_ref().map(name), peer.as_ref().map(name)) {
            (Some(host), Some(peer)) if connection.is_some() => format!("{host} < {peer} "),
            (Some(host), Some(peer)) => format!("{host} {peer} "),
            (Some(host), None) => format!("{host} "),
            _ => String::new(),
        };
        let connection = connection.map(|connection| format!("#{connection} ")).unwrap_or_default();
        let broken = if *kind == Kind::Violation { "BROKEN " } else { "" };
        format!("{} {who}{connection}{broken}{text}", seconds(*at))
    }

    /// Formats events as lines, with the evidence for violations.
    fn told(&self, events: impl Iterator<Item = usize>) -> Vec<String> {
        let locks = locks::of(self);
        let sessions = sessions::of(self);
        let mut lines = Vec::new();
        for event in events {
            lines.push(self.line(event));
            let named = locks.get(&event).into_iter().flatten();
            let began = self.events[event].about.partition.and_then(|one| sessions.get(&one));
            let wrong = began.into_iter().flatten().filter(|line| line.is_wrong);
            let said = named.chain(wrong.filter(|line| line.event < event));
            lines.extend(self.evidence(event, said));
        }
        lines
    }

    /// Formats the evidence for an invariant violation as indented lines.
    fn evidence<'a>(&self, event: usize, said: impl Iterator<Item = &'a Line>) -> Vec<String> {
        let Event { kind: Kind::Violation, about, .. } = &self.events[event] else {
            return Vec::new();
        };
        let said =
            said.map(|line| format!("    {} {}", seconds(self.events[line.event].at), line.text));
        let logs =
            about.partition.map(|partition| self.states.table(event, partition, &self.hosts));
        let logs = logs.unwrap_or_default().into_iter().map(|line| format!("    {line}"));
        let steps =
            self.causes(event).take(STEPS).map(|step| format!("    after {}", self.line(step)));
        said.chain(logs).chain(steps).collect()
    }
}

/// A time in seconds, to the microsecond.
fn seconds(at: Time) -> String {
    format!("{}.{:06}", at.0 / 1_000_000_000, at.0 / 1_000 % 1_000_000)
}

#[cfg(test)]
mod tests {
    use crate::testing::early_acknowledgement;

    #[test]
    fn a_broken_promise_comes_with_the_logs_and_with_what_led_to_it() {
        let lines = early_acknowledgement().violations();
        assert!(lines[0].starts_with("0.000009 BROKEN promise 2: p0 0 was shown"), "{lines:#?}");
        let ahead = "    n2: 0 in memory, none on disk, 0 as n1 believes, AHEAD OF ITS DISK";
        assert!(lines.iter().any(|line| line == ahead), "{lines:#?}");
        let steps: Vec<_> = lines.iter().filter(|line| line.contains("    after ")).collect();
        let told = ["is shown p0 0", "feed 0..0", "acked 0", "append 0..0", "append a record"];
        assert_eq!(steps.len(), told.len(), "{lines:#?}");
        assert!(steps.iter().zip(told).all(|(step, told)| step.contains(told)), "{steps:#?}");
    }
}
