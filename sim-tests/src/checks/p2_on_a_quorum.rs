//! Promise 2: a transaction is on a quorum when it is reported as committed, no truncation leaves it on fewer replicas,
//! and it survives the loss of any minority of replicas and a crash of all.
//!
//! The quorum is counted in the newest replica set that is durable on a quorum of its own members. Trimmed records were
//! on a quorum earlier.

use super::Evidence;
use crate::replicas::Replicas;

pub(super) fn check(evidence: &Evidence) -> Vec<String> {
    let mut broken = Vec::new();
    for ((partition, id), shown) in &evidence.shown {
        let replicas = Replicas::of(&evidence.logs, *partition);
        let (copies, quorum) =
            replicas.copies(*id, |stored| stored.record().req_id() == shown.req_id);
        if copies < quorum {
            broken.push(format!(
                "{partition} {id} ({}) was committed and is on {copies} disks; {quorum} must hold it",
                shown.req_id
            ));
        }
    }
    broken
}
