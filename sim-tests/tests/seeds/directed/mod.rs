//! Directed tests for the planted bugs that random runs reach too rarely. Each steps a few state machines through one
//! situation, and panics if they handle it wrongly. `planted.rs` runs each test with and without its bug.

mod agents;
mod client;
mod node;
mod sessions;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use waltz_archive::Archive;
use waltz_core::id::{Member, NodeId, ReplicaSet, StorageId};
use waltz_core::planted::{Planted, PlantedBug};
use waltz_sim_tests::is_one_of_two_voters;

use crate::conflicting_store::ConflictingStore;

const TICK: Duration = Duration::from_millis(10);

/// The directed test that detects a bug.
pub(crate) fn test_of(bug: PlantedBug) -> Option<fn(Planted)> {
    Some(match bug.name() {
        "LeaseForEver" => agents::an_expired_lease_unregisters_its_node,
        "ReclaimWhileFailed" => agents::a_node_declared_failed_does_not_reclaim_its_partition,
        "KeepTakeover" => agents::a_takeover_ends_once_the_metadata_has_an_assignment_as_new,
        "ReturnAlone" => agents::a_node_declared_failed_returns_only_when_it_hears_another,
        "GiveWayForEver" => agents::a_fenced_server_resumes_if_no_failover_is_recorded,
        "KeepUnrecordedRoute" => client::a_client_forgets_a_failover_that_was_never_recorded,
        "ForgetClosedRequest" => {
            client::an_unanswered_request_follows_its_partition_to_a_new_server
        }
        "TrustLateCoordinator" => node::a_late_reply_does_not_end_coordinator_discovery,
        "IgnoreReplicatedVoters" => node::a_new_voter_learns_its_role_from_its_own_replica,
        "ConfirmUnwatchedSilence" => {
            node::a_node_vouches_for_a_server_that_it_hears_and_does_not_dial
        }
        "NeverShrinkFullSet" => sessions::a_full_replica_set_drops_a_lost_member_to_add_a_new_one,
        "KeepReplacedDisk" => sessions::a_replaced_disk_leaves_while_another_learner_is_away,
        "RepairTwice" => sessions::damage_reported_during_a_repair_starts_no_second_one,
        "SendPastTrimmedChange" => sessions::a_replica_behind_a_trimmed_set_change_starts_over,
        "SilentWhileFull" => sessions::a_server_blocked_by_a_full_disk_learns_that_it_is_fenced,
        "WipeOneOfTwoVoters" => the_operator_spares_a_disk_that_becomes_the_second_voter,
        "ConflictIsWritten" => a_conditional_write_is_repeated_after_a_conflict,
        _ => return None,
    })
}

fn the_operator_spares_a_disk_that_becomes_the_second_voter(planted: Planted) {
    let disk = |node: u32| Member { node: NodeId(node), storage: StorageId(node.into()) };
    let voters = |count| ReplicaSet((1..=count).map(disk).collect());
    // The metadata spreads from one disk to three, one change at a time.
    assert!(is_one_of_two_voters(disk(2), [voters(1), voters(2)].into_iter(), planted));
    assert!(!is_one_of_two_voters(disk(3), [voters(2), voters(3)].into_iter(), planted));
}

fn a_conditional_write_is_repeated_after_a_conflict(planted: Planted) {
    let store = Arc::new(ConflictingStore::default());
    let archive = Archive::in_store(store, "archive".into(), || 1).with_planted(planted);
    let claim = async {
        archive.own("site").await?;
        archive.owner().await
    };
    let owner = claim.now_or_never().expect("the store never waits");
    assert_eq!(owner.expect("the store works").as_deref(), Some("site"));
}
