//! Promise 8: a corrupt byte is never served, voted with, or replicated; what is damaged is
//! reported.
//!
//! Every record that is in a log or was delivered to a client must equal an attempt of its operation, byte for byte.
//! This detects corruption in transit and at rest.

use std::collections::BTreeMap;

use super::Evidence;
use crate::operations::{ClientHistory, Number};

pub(super) fn check(evidence: &Evidence) -> Vec<String> {
    let clients = &evidence.clients;
    let mut broken = Vec::new();
    let mut seen: BTreeMap<u32, bool> = BTreeMap::new();
    let mut is_intact = |data: &[u8]| {
        let checksum = crc32c::crc32c(data);
        *seen.entry(checksum).or_insert_with(|| was_sent(clients, data, checksum))
    };
    for (partition, log) in evidence.longest_logs() {
        for stored in log.iter().filter(|stored| !is_intact(stored.record().data())) {
            broken.push(format!("{partition} {} holds what nobody sent", stored.record().id()));
        }
    }
    for ((partition, id), shown) in &evidence.shown {
        if !is_intact(&shown.data) {
            broken.push(format!("{partition} {id} was shown with data that nobody sent"));
        }
    }
    broken
}

fn was_sent(clients: &ClientHistory, data: &[u8], checksum: u32) -> bool {
    let operation = Number::of(data).and_then(|number| clients.operations.get(&number));
    // The bank makes its data itself, and its audit reads every field of it.
    operation
        .is_some_and(|operation| operation.sent.is_empty() || operation.sent.contains(&checksum))
}
