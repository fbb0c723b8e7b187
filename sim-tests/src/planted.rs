//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

use waltz_admin::planted::AdminBug;
use waltz_archive::planted::ArchiveBug;
use waltz_client::planted::ClientBug;
use waltz_core::planted::{PlantedBug, core_bugs};
use waltz_entities::planted::EntityBug;
use waltz_kafka::planted::KafkaBug;
use waltz_marks::planted::MarksBug;
use waltz_workers::planted::WorkerBug;

waltz_core::planted_bugs! {
    HarnessBug:
    /// The simulated operator replaces one of the only two disks that store the cluster metadata.
    WipeOneOfTwoVoters,
}

/// Lists the planted bugs of all crates.
pub fn all_bugs() -> Vec<PlantedBug> {
    [
        &core_bugs(),
        ClientBug::ALL,
        EntityBug::ALL,
        WorkerBug::ALL,
        ArchiveBug::ALL,
        KafkaBug::ALL,
        AdminBug::ALL,
        MarksBug::ALL,
        HarnessBug::ALL,
    ]
    .concat()
}
