//! Maps a node's lease ids to 63-bit ids, which are safe in every external coordinator.
//!
//! etcd up to 3.4.19 and 3.5.2 loses leases with a negative id when it restarts, and their keys then never expire.

use std::collections::BTreeMap;

use waltz_core::coordinator::{LeaseId, Versioned};
use waltz_core::io::CoordinatorEvent;
use waltz_core::wire::{FromCoordinator, ToCoordinator};

/// The leases of one node, by the numbers that the engine has for them.
#[derive(Debug, Default)]
pub(crate) struct LeaseNumbers(BTreeMap<LeaseId, LeaseId>);

impl LeaseNumbers {
    /// Names the engine's number in place of the node's.
    pub(crate) fn translate_request(&mut self, request: &mut ToCoordinator) {
        match request {
            ToCoordinator::KeepAlive { lease, .. }
            | ToCoordinator::Release { lease }
            | ToCoordinator::CompareAndSet { lease: Some(lease), .. } => {
                let number = LeaseId((lease.0 & !(1 << 63)).max(1));
                self.0.insert(number, *lease);
                *lease = number;
            }
            ToCoordinator::CompareAndSet { lease: None, .. }
            | ToCoordinator::Get { .. }
            | ToCoordinator::Watch { .. } => {}
        }
    }

    /// Names the node's leases as it knows them. Those of others it knows by the engine's numbers alone.
    pub(crate) fn translate_event(&self, event: &mut CoordinatorEvent) {
        let CoordinatorEvent::Message(message) = event else { return };
        match message {
            FromCoordinator::Alive { lease } => self.restore(lease),
            FromCoordinator::Conflict { current, .. }
            | FromCoordinator::Value { current, .. }
            | FromCoordinator::Changed { current, .. } => {
                current.iter_mut().for_each(|value| self.restore_in(value));
            }
            FromCoordinator::Snapshot { entries, .. } => {
                entries.iter_mut().for_each(|(_, value)| self.restore_in(value));
            }
            FromCoordinator::Set { .. }
            | FromCoordinator::Refused { .. }
            | FromCoordinator::NotHere
            | FromCoordinator::Elsewhere { .. } => {}
        }
    }

    fn restore_in(&self, value: &mut Versioned) {
        value.lease.iter_mut().for_each(|lease| self.restore(lease));
    }

    fn restore(&self, lease: &mut LeaseId) {
        if let Some(own) = self.0.get(lease) {
            *lease = *own;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use waltz_core::coordinator::Revision;

    use super::*;

    #[test]
    fn a_node_finds_its_lease_as_it_named_it_and_the_engine_hears_no_negative_number() {
        let mut numbers = LeaseNumbers::default();
        for own in [LeaseId(u64::MAX), LeaseId(7), LeaseId(1 << 63)] {
            let mut request = ToCoordinator::KeepAlive { lease: own, ttl_ms: 1000 };
            numbers.translate_request(&mut request);
            let ToCoordinator::KeepAlive { lease: number, .. } = request else { unreachable!() };
            assert!(number.0.cast_signed() > 0, "{number:?}");
            let value = |lease| Versioned {
                revision: Revision(1),
                value: Bytes::new(),
                lease: Some(LeaseId(lease)),
            };
            let entries = vec![("a".into(), value(number.0)), ("b".into(), value(9))];
            let told = FromCoordinator::Snapshot { prefix: "".into(), entries };
            let mut event = CoordinatorEvent::Message(told);
            numbers.translate_event(&mut event);
            let CoordinatorEvent::Message(FromCoordinator::Snapshot { entries, .. }) = event else {
                unreachable!()
            };
            let leases: Vec<_> = entries.iter().map(|(_, value)| value.lease).collect();
            assert_eq!(leases, [Some(own), Some(LeaseId(9))]);
        }
    }
}
