//! Collects trace events during a run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use waltz_core::diagnostics::measure::Measurements;
use waltz_core::id::{Mark, ReqId, TransactionId};
use waltz_core::journal::EntryHead;
use waltz_core::time::Time;

use crate::about::About;
use crate::causes;
use crate::event::{Event, Kind, Lane, Sent};
use crate::states::{self, Gauge, States, Value};
use crate::timeline::Timeline;
use crate::words::{self, partition_text};

/// What was noted of a run so far. Events are noted in the order in which they happen.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Notes {
    hosts: Vec<String>,
    events: Vec<Event>,
    /// The last event on each host.
    latest: BTreeMap<Lane, usize>,
    /// Messages in flight, by connection and sender: they arrive in the order in which they set out.
    sent: BTreeMap<(u64, Lane), VecDeque<Sent>>,
    states: States,
    /// Nodes that have booted and did not say yet what they found on their disks.
    booted: BTreeSet<Lane>,
    /// Broken promises, in words.
    accusations: BTreeSet<String>,
}

impl Notes {
    /// The host of this name.
    pub fn lane(&mut self, name: &str) -> Lane {
        let known = self.hosts.iter().position(|host| host == name);
        Lane(known.unwrap_or_else(|| {
            self.hosts.push(name.to_owned());
            self.hosts.len() - 1
        }))
    }

    /// When the last event was.
    pub fn now(&self) -> Time {
        self.events.last().map_or(Time::ZERO, |event| event.at)
    }

    /// Something happened.
    pub fn add(&mut self, mut event: Event) {
        let number = self.events.len();
        event.text = words::shortened(event.text);
        if let (Some(connection), Some(peer), None) = (event.connection, event.peer, event.sent) {
            event.sent = self.sent.get_mut(&(connection, peer)).and_then(VecDeque::pop_front);
        }
        if let Some(host) = event.host {
            self.latest.insert(host, number);
            if event.kind == Kind::Crash {
                self.forget(number, host);
            }
            if event.kind == Kind::Boot {
                self.booted.insert(host);
            }
        }
        self.events.push(event);
    }

    /// A host sends a message over a connection; it is an event once it arrives.
    pub fn send(&mut self, at: Time, connection: u64, from: Lane) {
        let sent = Sent { at, after: self.events.len() };
        self.sent.entry((connection, from)).or_default().push_back(sent);
    }

    /// An entry is on a host's disk.
    pub fn durable(&mut self, at: Time, host: Lane, entry: &EntryHead) {
        let (text, about) = words::entry(entry);
        if let (Some(partition), Some(end)) = (entry.partition(), states::end_after(entry)) {
            self.states.set(self.events.len(), (partition, host, Gauge::Disk), Value::Mark(end));
        }
        let event = Event::new(at, Kind::Durable, format!("on disk: {text}"));
        self.add(event.on(host).about(about));
    }

    /// A promise is broken. The same words are noted once.
    pub fn accuse(&mut self, at: Time, text: &str) {
        if self.accusations.insert(text.to_owned()) {
            let event = Event::new(at, Kind::Violation, text.to_owned());
            self.add(event.about(About::named_in(text)));
        }
    }

    /// A node says this of itself after a turn.
    pub fn measure(&mut self, at: Time, node: Lane, measured: &Measurements) {
        let event = self.event_at(at, node);
        let mut shown: BTreeMap<_, _> =
            measured.replicas.iter().map(|replica| states::of_replica(node, replica)).collect();
        if self.booted.remove(&node) {
            self.recover(event, node, &shown);
        }
        for served in &measured.partitions {
            shown.extend(states::of_served(node, served, |name| self.lane(&name)));
        }
        for key in self.states.showing(|key| is_told_by(key, node)) {
            if !shown.contains_key(&key) {
                self.states.set(event, key, Value::Gone);
            }
        }
        for (key, value) in shown {
            let before = self.states.now(key);
            let (partition, replica, gauge) = key;
            let disk = self.states.now((partition, replica, Gauge::Disk));
            let is_new = self.states.set(event, key, value) && value.is_ahead_of(before);
            // A node's recording knows no disk but its own.
            let is_wrong = disk != Value::Gone && value.is_ahead_of(disk);
            if is_new && matches!(gauge, Gauge::Believed(_)) && is_wrong {
                self.suspect(at, node, (key, value, disk));
            }
        }
    }

    /// All is noted.
    pub fn finish(mut self) -> Timeline {
        let became = self.resolve();
        causes::find(&mut self.events, self.hosts.len());
        Timeline { hosts: self.hosts, events: self.events, states: self.states, became }
    }

    /// The event that a change belongs to: the host's last one, if that was just now.
    fn event_at(&self, at: Time, host: Lane) -> usize {
        let own = self.latest.get(&host).copied().filter(|event| self.events[*event].at == at);
        own.unwrap_or(self.events.len().saturating_sub(1))
    }

    /// What only the memory of a host had is gone.
    fn forget(&mut self, event: usize, host: Lane) {
        for key in self.states.showing(|key| is_told_by(key, host)) {
            self.states.set(event, key, Value::Gone);
        }
    }

    /// A node that has booted knows what is on its disk, and no more than that.
    fn recover(&mut self, event: usize, node: Lane, found: &BTreeMap<states::Key, Value>) {
        for key in self.states.showing(|(_, host, gauge)| *host == node && *gauge == Gauge::Disk) {
            if !found.contains_key(&(key.0, node, Gauge::Memory)) {
                self.states.set(event, key, Value::Gone);
            }
        }
        for ((partition, ..), value) in found {
            self.states.set(event, (*partition, node, Gauge::Disk), *value);
        }
    }

    /// A server takes a replica to be further than its disk is.
    fn suspect(&mut self, at: Time, server: Lane, told: (states::Key, Value, Value)) {
        let ((partition, replica, _), believed, disk) = told;
        let name = partition_text(partition);
        let text = format!(
            "takes {} to have {name} up to {} on its disk, which ends at {}",
            self.hosts[replica.0],
            believed.text(),
            disk.text()
        );
        let end = |value| if let Value::Mark(mark) = value { mark } else { Mark::NONE };
        let about =
            About { ids: Some((end(disk).next(), end(believed))), ..About::partition(partition) };
        self.add(Event::new(at, Kind::Belief, text).on(server).with(replica).about(about));
    }

    /// Finds the transactions that attempts became, and names them where they had no id yet.
    fn resolve(&mut self) -> BTreeMap<ReqId, TransactionId> {
        let mut became: BTreeMap<ReqId, TransactionId> = BTreeMap::new();
        for event in &self.events {
            if let Some((first, _)) = event.about.ids {
                let ids = (first.0..).map(TransactionId);
                became.extend(event.about.attempts.iter().copied().zip(ids));
            }
        }
        for event in self.events.iter_mut().filter(|event| event.about.ids.is_none()) {
            let ids = event.about.attempts.iter().filter_map(|attempt| became.get(attempt));
            let first = ids.clone().min();
            let last = ids.max();
            event.about.ids = first.zip(last).map(|(first, last)| (*first, last.mark()));
        }
        became
    }
}

/// Whether it is this host's memory that a gauge shows.
fn is_told_by((_, lane, gauge): &states::Key, host: Lane) -> bool {
    match gauge {
        Gauge::Disk => false,
        Gauge::Believed(server) => *server == host,
        _ => *lane == host,
    }
}

#[cfg(test)]
mod tests {
    use crate::event::Kind;
    use crate::testing::{early_acknowledgement, valid_acknowledgement};

    fn beliefs(timeline: &crate::Timeline) -> Vec<&str> {
        let beliefs = timeline.events().iter().filter(|event| event.kind == Kind::Belief);
        beliefs.map(|event| event.text.as_str()).collect()
    }

    #[test]
    fn a_belief_that_is_ahead_of_a_disk_is_an_event() {
        assert_eq!(beliefs(&valid_acknowledgement()), [""; 0]);
        let text = "takes n2 to have p0 up to 0 on its disk, which ends at none";
        assert_eq!(beliefs(&early_acknowledgement()), [text]);
    }

    #[test]
    fn an_append_is_about_the_transaction_that_it_became() {
        let timeline = valid_acknowledgement();
        let append = &timeline.events()[timeline.number_of("append a record")];
        let first = append.about.ids.map(|(first, _)| first.0);
        assert_eq!((append.host.is_some(), first), (true, Some(0)));
    }
}
