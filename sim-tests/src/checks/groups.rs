//! Checks that the log has all members of an atomic group or none, and that no replica is trimmed in the middle of one.
//!
//! It does not rely on the protocol's group label. The workload writes each member's position into its header.

use super::Evidence;
use crate::workloads::groups::position_in;

pub(super) fn check(evidence: &Evidence) -> Vec<String> {
    let mut broken = Vec::new();
    for (partition, log) in evidence.longest_logs().into_iter().filter(|_| evidence.plan.groups) {
        let mut next = 0;
        for record in log.iter().map(|stored| stored.record()) {
            let (index, length) = position_in(record.header());
            if index != next {
                broken.push(format!(
                    "{partition} {} is member {index} where {next} is due",
                    record.id()
                ));
            }
            next = (index + 1) % length;
        }
        let replicas = evidence.logs.values().filter_map(|logs| logs.get(&partition));
        for id in replicas.filter_map(|replica| replica.start().id()) {
            let trimmed =
                log.get(id.0 as usize).map(|stored| position_in(stored.record().header()));
            if trimmed.is_some_and(|(index, length)| index + 1 < length) {
                broken.push(format!("{partition} {id} is trimmed without the rest of its group"));
            }
        }
    }
    broken
}
