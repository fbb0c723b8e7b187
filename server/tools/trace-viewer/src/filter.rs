//! Filters trace events, for example by host, partition or transaction.

use std::collections::BTreeSet;

use waltz_core::id::{PartitionId, TransactionId};

use crate::event::{Event, Kind, Lane};
use crate::timeline::Timeline;

/// Events that pass every condition given; without any, all but pings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Filter {
    /// They concern this host.
    pub host: Option<String>,
    /// They concern this partition.
    pub partition: Option<PartitionId>,
    /// They belong to the story of this transaction.
    pub transaction: Option<(PartitionId, TransactionId)>,
    /// Pings, too.
    pub pings: bool,
}

impl Filter {
    /// The numbers of the events that pass, in order.
    pub(crate) fn choose(&self, timeline: &Timeline) -> Vec<usize> {
        let events = &timeline.events;
        let story = self.transaction.map(|(partition, id)| story(timeline, partition, id));
        let lane = |name: &String| timeline.hosts.iter().position(|host| host == name).map(Lane);
        let host = self.host.as_ref().map(lane);
        let passes = |number: &usize| {
            let event = &events[*number];
            let is_there = host.is_none_or(|host| {
                event.kind == Kind::Violation || host.is_some_and(|host| event.concerns(host))
            });
            let of =
                self.partition.is_none_or(|partition| event.about.partition == Some(partition));
            let is_wanted = story.as_ref().is_none_or(|story| story.contains(number));
            is_there && of && is_wanted && (self.pings || event.kind != Kind::Ping)
        };
        (0..events.len()).filter(passes).collect()
    }
}

/// Everything that names a transaction or says something of all up to it, and what befell the hosts
/// concerned meanwhile. Of marks that grow on one connection, the first that covers it: later ones bring
/// no news of it. What led to a broken promise belongs to it in any case.
fn story(timeline: &Timeline, partition: PartitionId, id: TransactionId) -> BTreeSet<usize> {
    let events = &timeline.events;
    let mut story = BTreeSet::new();
    let mut said = BTreeSet::new();
    for (number, event) in events.iter().enumerate() {
        let Event { host, peer, connection, about, .. } = event;
        if about.names(partition, id) {
            if about.is_cut() {
                said.clear();
            }
            story.insert(number);
        }
        let what = about.up_to.filter(|_| about.covers(partition, id)).map(|up_to| up_to.what);
        if what.is_some_and(|what| said.insert((what, *host, *peer, *connection))) {
            story.insert(number);
        }
    }
    let broken = story.iter().filter(|number| events[**number].kind == Kind::Violation);
    let causes: Vec<usize> = broken.flat_map(|number| timeline.causes(*number)).collect();
    story.extend(causes);
    let hosts: BTreeSet<Lane> = story
        .iter()
        .flat_map(|number| [events[*number].host, events[*number].peer])
        .flatten()
        .collect();
    let last = story.last().copied().unwrap_or_default();
    let befell = events.iter().enumerate().take(last).filter(|(_, event)| {
        let somewhere = event.host.is_none() || hosts.iter().any(|host| event.concerns(*host));
        event.kind.is_fault() && somewhere
    });
    let befell: Vec<usize> = befell.map(|(number, _)| number).collect();
    story.extend(befell);
    story
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{early_acknowledgement, two_transactions};

    const P0: PartitionId = PartitionId(0);

    fn lines(filter: Filter) -> Vec<String> {
        two_transactions().lines(&filter)
    }

    fn of(id: u64) -> Option<(PartitionId, TransactionId)> {
        Some((P0, TransactionId(id)))
    }

    #[test]
    fn a_transaction_keeps_the_marks_that_cover_it_and_the_faults_of_its_hosts() {
        let told = lines(Filter { transaction: of(0), ..Filter::default() });
        let has = |text: &str| told.iter().any(|line| line.contains(text));
        // The second acknowledgement covers both, and says so of the first transaction for the first time.
        assert!(has("append 0..0") && has("acked 1") && has("n2 loses power"), "{told:#?}");
        assert!(!has("append 1..1") && !has("acked 2") && !has("n3"), "{told:#?}");
    }

    #[test]
    fn the_message_that_caused_a_violation_belongs_to_the_transaction() {
        let timeline = early_acknowledgement();
        let told = timeline.lines(&Filter { transaction: of(0), ..Filter::default() });
        assert!(told.iter().any(|line| line.contains("n1 < n2 #2 p0 s1: acked 0")), "{told:#?}");
    }

    #[test]
    fn hosts_partitions_and_pings_are_chosen() {
        let all = lines(Filter::default());
        assert!(!all.iter().any(|line| line.contains("is anyone there?")));
        let pings = lines(Filter { pings: true, ..Filter::default() });
        assert_eq!(pings.len(), all.len() + 1);
        let on = |name: &str| lines(Filter { host: Some(name.to_owned()), ..Filter::default() });
        assert_eq!(on("n3").len(), 1);
        assert!(on("n2").iter().all(|line| line.contains("n2")) && on("n2").len() > 3);
        assert_eq!(on("n9").len(), 0);
        let other = Filter { partition: Some(PartitionId(1)), ..Filter::default() };
        assert_eq!(lines(other).len(), 0);
    }
}
