//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_core::planted_bugs! {
    ArchiveBug:
    /// An archiver whose last turn failed goes on at the log's end, and leaves a gap.
    ResumeAtLogEnd,
    /// An archiver lets records be trimmed before it has written them.
    TrimUnarchived,
    /// A restore to a time that the archive does not cover opens an empty cluster.
    RestoreBeforeArchive,
    /// A log's age limit trims what a restore has just copied.
    TrimRestored,
    /// Retention goes on while a backup reads the logs.
    BackupWithoutHold,
    /// A log that is excluded from archiving stops the follower of all logs.
    ExclusionStopsFollower,
    /// A follower with an outdated restore point deletes the logs that were created since.
    RewindFollower,
    /// The last restore point of a deleted log is overwritten, so nothing records where the log ended.
    ForgetRestorePoint,
    /// A restore does not notice that a manifest is lost, and uses the one before it.
    SkipLostManifest,
    /// Compaction removes batches without waiting until the objects that replace them are written.
    DropBatchEarly,
    /// Pruning a restored log also removes the objects of the log that it was restored from.
    PruneSharedFolder,
    /// A move copies an archive while the nodes go on writing to the old place.
    MoveWithoutFence,
    /// A conditional write that the store refused because of a concurrent request counts as written.
    ConflictIsWritten,
    /// A node with an archive's old address reports the records that it lacks there as trimmed.
    MovedArchiveIsGap,
    /// A move of an archive leaves out the manifests that the store does not list yet.
    MoveOnlyListed,
    /// A takeover keeps trying to overtake a follower that stays ahead of it, and then fails.
    ChaseFollower,
    /// A restore waits for a log under a name that a follower has just changed.
    WaitForRenamedLog,
}
