//! Tests of the retention holds, and of their stored form.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::cluster::{MAX_HOLDS, OperatorRefusal};
use crate::id::{Mark, TransactionId};

const LOG: LogId = LogId(3);

fn archive(id: u64, all_partitions: bool) -> HoldsChange {
    let hold = ArchiveHold { archive: ArchiveId(id), all_partitions };
    HoldsChange::Archive { log: LOG, consumer: "archive".to_owned(), hold }
}

fn remove_archive(log: LogId, is_registered: bool) -> HoldsChange {
    HoldsChange::RemoveArchive { log, consumer: "archive".to_owned(), is_registered }
}

#[test]
fn a_hold_can_not_move_to_another_archive() {
    let mut holds = RetentionHolds::default();
    holds.change(&archive(7, true)).expect("it is the first");
    holds.change(&archive(7, false)).expect("it is the same");
    let known = ArchiveId(7);
    let other = OperatorRefusal::OtherArchive { consumer: "archive".to_owned(), known };
    assert_eq!(holds.change(&archive(8, true)), Err(other.clone()));
    holds.change(&remove_archive(LOG, true)).expect("it can be");
    assert_eq!(holds.change(&archive(8, true)), Err(other), "marks are left of it");
    holds.change(&remove_archive(LOG, false)).expect("it can be");
    assert_eq!(holds, RetentionHolds::default());
    holds.change(&archive(8, true)).expect("it is the first again");
}

#[test]
fn a_partition_is_kept_until_its_archives_are_registered_there() {
    let mut holds = RetentionHolds::default();
    let is_kept = |holds: &RetentionHolds, registered: &str| {
        holds.blocks_trimming(LOG, |one| one == registered)
    };
    assert!(!is_kept(&holds, "audit"), "there are no holds");
    holds.change(&archive(7, false)).expect("it is the first");
    assert!(!is_kept(&holds, "audit"), "it is wanted where it is registered");
    holds.change(&archive(7, true)).expect("it is the same");
    holds.change(&archive(7, false)).expect("it is the same");
    assert!(is_kept(&holds, "audit") && !is_kept(&holds, "archive"));
    holds.change(&remove_archive(LOG, true)).expect("it can be");
    assert!(!is_kept(&holds, "audit"));
}

#[test]
fn logs_that_are_made_later_are_kept_as_well() {
    let mut holds = RetentionHolds::default();
    let made = LogId(9);
    let consumer = "archive".to_owned();
    let archive = ArchiveId(7);
    let change = HoldsChange::ArchiveNewLogs { consumer, archive };
    holds.change(&change).expect("it is the first");
    assert!(holds.blocks_trimming(made, |_| false) && !holds.blocks_trimming(made, |_| true));
    assert_eq!(holds.archives(made)["archive"].archive, archive);
    let mut restored = RetentionHolds::default();
    restored.change(&HoldsChange::Merge { holds: holds.clone() }).expect("it can be");
    assert_eq!(restored, holds);
    holds.change(&remove_archive(made, false)).expect("it can be");
    assert_eq!(holds, RetentionHolds::default());
}

#[test]
fn the_claim_of_a_command_never_becomes_that_of_the_nodes() {
    let mut holds = RetentionHolds::default();
    for (name, id) in [(ARCHIVE_HOLD, 7), (ARCHIVE_CONSUMER, 8)] {
        let consumer = name.to_owned();
        let archive = ArchiveId(id);
        holds.change(&HoldsChange::ArchiveNewLogs { consumer, archive }).expect("it is new");
    }
    for name in [ARCHIVE_HOLD, ARCHIVE_CONSUMER] {
        let log = LOG;
        let consumer = name.to_owned();
        let is_registered = false;
        holds
            .change(&HoldsChange::RemoveArchive { log, consumer, is_registered })
            .expect("it can be");
        assert_eq!(holds.archive_hold(), ARCHIVE_HOLD);
    }
    assert_eq!(holds, RetentionHolds::default());
}

#[test]
fn logs_are_held_until_they_are_confirmed() {
    let mut holds = RetentionHolds::default();
    let logs = [LogId(0), LogId(2)].into();
    holds.change(&HoldsChange::SuspendTrimming { logs }).expect("it can be");
    assert!(
        holds.blocks_trimming(LogId(0), |_| true) && !holds.blocks_trimming(LogId(1), |_| true)
    );
    holds.change(&HoldsChange::Confirm { log: LogId(0) }).expect("it can be");
    assert_eq!((holds.of(LogId(0)), holds.losses()), (None, 1));
    assert!(holds.of(LogId(2)).is_some_and(|holds| holds.is_unconfirmed));
    holds.change(&HoldsChange::Forget { log: LogId(2) }).expect("it can be");
    assert_eq!(holds.of(LogId(2)), None);
}

fn after(changes: impl IntoIterator<Item = HoldsChange>) -> RetentionHolds {
    let mut holds = RetentionHolds::default();
    for change in changes {
        holds.change(&change).unwrap();
    }
    holds
}

fn begin_deletion(attempt: &str) -> HoldsChange {
    HoldsChange::BeginDeletion { log: LOG, attempt: attempt.to_owned() }
}

fn archive_new_logs(consumer: &str, id: u64) -> HoldsChange {
    HoldsChange::ArchiveNewLogs { consumer: consumer.to_owned(), archive: ArchiveId(id) }
}

#[test]
fn a_log_is_being_deleted_until_every_attempt_is_cancelled() {
    let mut holds = after(["a", "b", "a"].map(begin_deletion));
    assert!(holds.archives(LOG).is_empty() && !holds.is_being_deleted(LogId(4)));
    for attempt in ["a", "b"].map(str::to_owned) {
        assert!(holds.is_being_deleted(LOG));
        holds.change(&HoldsChange::CancelDeletion { log: LOG, attempt }).unwrap();
    }
    assert_eq!(holds, RetentionHolds::default());
}

#[test]
fn attempts_to_delete_a_log_are_bounded() {
    assert!(RetentionHolds::default().change(&begin_deletion(&"x".repeat(48))).is_err());
    let mut holds = after((0..MAX_HOLDS).map(|number| begin_deletion(&number.to_string())));
    assert!(holds.change(&begin_deletion("another")).is_err());
    assert_eq!(holds.change(&begin_deletion("0")), Ok(()), "a retry adds nothing");
}

#[test]
fn an_exemption_overrides_the_nodes_archive_until_it_is_withdrawn() {
    let exempt = |is_exempt| HoldsChange::Exempt { log: LOG, is_exempt };
    let mut holds = after([archive_new_logs(ARCHIVE_HOLD, 7), archive(8, true), exempt(true)]);
    assert!(holds.change(&archive(8, true)).is_err());
    holds.change(&remove_archive(LOG, false)).unwrap();
    assert!(holds.is_exempt(LOG) && holds.archives(LOG).is_empty());
    holds.change(&exempt(false)).unwrap();
    assert!(holds.archives(LOG).into_keys().eq([ARCHIVE_HOLD]));
}

#[test]
fn a_copy_brings_back_neither_exemptions_nor_deletions() {
    let holds = after([HoldsChange::Exempt { log: LOG, is_exempt: true }, begin_deletion("a")]);
    assert_eq!(after([HoldsChange::Merge { holds }]), RetentionHolds::default());
}

#[test]
fn the_legacy_name_of_the_nodes_hold_is_migrated_in_two_steps() {
    let mut holds = after([archive_new_logs(ARCHIVE_CONSUMER, 7), archive(7, true)]);
    holds.finish_hold_migration();
    assert_eq!(holds.node_hold_name(), NodeHoldName::Legacy);
    holds.change(&archive_new_logs(ARCHIVE_HOLD, 7)).unwrap();
    assert_eq!(holds.node_hold_name(), NodeHoldName::Migrating);
    holds.finish_hold_migration();
    assert_eq!(holds.node_hold_name(), NodeHoldName::System);
    assert!(holds.of(LOG).unwrap().archives.keys().eq([ARCHIVE_HOLD]));
}

/// Release 0.1.5 wrote these bytes after the same changes. They have every kind of entry.
#[test]
fn the_stored_form_keeps_its_bytes() {
    let consumer = ARCHIVE_HOLD.to_owned();
    let mut holds = after([
        archive_new_logs(ARCHIVE_HOLD, 7),
        archive_new_logs(ARCHIVE_CONSUMER, 8),
        archive(8, true),
        begin_deletion("b7"),
        HoldsChange::RemoveArchive { log: LOG, consumer, is_registered: true },
        HoldsChange::Exempt { log: LogId(4), is_exempt: true },
        HoldsChange::SuspendTrimming { logs: [LogId(4), LogId(5)].into() },
        HoldsChange::ReleaseName { name: "orders".to_owned(), log: LOG },
        HoldsChange::ReleaseName { name: "audit".to_owned(), log: LOG },
        HoldsChange::ReleaseName { name: "audit".to_owned(), log: LogId(4) },
    ]);
    holds.set_metadata_fork(Fork(2));
    let point = ForkPoint { from: Fork(0), to: Fork(6), at: TransactionId(9).mark() };
    holds.fork(PartitionId(1), point);
    let golden = hex::decode(include_str!("golden.hex").replace('\n', "")).unwrap();
    assert_eq!(postcard::to_stdvec(&holds).unwrap(), golden);
    assert_eq!(postcard::from_bytes(&golden), Ok(holds));
}

/// Changes of a few logs, with the names and ids that are special in the stored form.
fn changes() -> impl Strategy<Value = HoldsChange> {
    let names = select(vec![ARCHIVE_CONSUMER, ARCHIVE_HOLD, "other", "__waltz.deletion.other"]);
    let ids = select(vec![0, 7, 7, 8, u64::MAX]);
    (0..10, 0..3_u32, names, ids, any::<bool>()).prop_map(|(kind, log, name, id, flag)| {
        let (log, name) = (LogId(log), name.to_owned());
        let hold = ArchiveHold { archive: ArchiveId(id), all_partitions: flag };
        match kind {
            0 => HoldsChange::ReleaseName { name, log },
            1 => HoldsChange::Archive { log, consumer: name, hold },
            2 => archive_new_logs(&name, id),
            3 => HoldsChange::RemoveArchive { log, consumer: name, is_registered: flag },
            4 => HoldsChange::SuspendTrimming { logs: [log].into() },
            5 => HoldsChange::Confirm { log },
            6 => HoldsChange::Forget { log },
            7 => HoldsChange::Exempt { log, is_exempt: flag },
            8 => HoldsChange::BeginDeletion { log, attempt: name },
            _ => HoldsChange::CancelDeletion { log, attempt: name },
        }
    })
}

proptest! {
    #[test]
    fn every_reachable_state_is_read_back_as_it_was_stored(
        steps in prop::collection::vec((changes(), 0..12_u32), 0..300),
    ) {
        let mut holds = RetentionHolds::default();
        let mut copy = holds.clone();
        for (change, also) in steps {
            // A refused change must leave a valid state, too.
            let _ = holds.change(&change);
            let point = ForkPoint { from: Fork(0), to: Fork(1), at: Mark::NONE };
            match also {
                0 => copy = holds.clone(),
                1 => holds.change(&HoldsChange::Merge { holds: copy.clone() }).unwrap(),
                2 => holds.finish_hold_migration(),
                3 => holds.fork(PartitionId(holds.losses()), point),
                _ => {}
            }
            let stored = postcard::to_stdvec(&holds).unwrap();
            prop_assert_eq!(postcard::from_bytes(&stored), Ok(holds.clone()));
        }
    }
}
