//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_protocol::planted_bugs! {
    ClientBug:
    /// A client returns a history as the server has matched it, by the ids of locks alone.
    IgnoreDigests,
    /// A client does not search for an earlier attempt of a named request.
    SkipRequestSearch,
    /// A lookup joins a shared search that was already sent without its query.
    JoinSentSearch,
    /// A shared search that has reached its limit of matches counts as complete.
    TrustCutSharedSearch,
    /// An entity applies the changes of another key whose lock has the same hash.
    EntityByLockAlone,
    /// A cached entity is used although the client's feed has left out one of its changes.
    EntityIgnoresGap,
    /// Entities are used with another number of partitions than the log records.
    EntityIgnoresLayout,
    /// An entity whose home is not recorded is created without a record of its place.
    EntityLeavesNoPlace,
    /// An entity whose home is not recorded counts as new if it has no place, although another partition has its changes.
    EntitySearchesOnlyPlace,
    /// An append without an entity's code compares the versions only before its first conflict.
    InspectorTrustsOldVersion,
    /// A later page of an entity's changes resolves repairs that are newer than its version.
    InspectorResolvesNewerRepair,
    /// An instance that could read a transaction keeps its changes after a repair has replaced them.
    EntityIgnoresRepair,
    /// An entity applies a transaction that is only tagged with its key, although changes have to be declared.
    EntityAppliesTag,
    /// An entity applies a change although its type lacks one of the change's fields.
    EntityAppliesInPart,
    /// A change without a key is repaired again while the read model still reports its stall.
    EntityRepairsTwice,
    /// A read model does not look ahead for the repairs of the changes that it applies.
    ReadModelIgnoresRepairs,
    /// A read model passes a change that does not name its key, as if it belonged to another application.
    ReadModelMissesUnnamedChange,
    /// A read model passes an erasure like a transaction of another application.
    ReadModelDropsErasures,
    /// A read model that has to skip one change skips all changes of its transaction.
    ReadModelSkipsOtherChanges,
    /// A change that only the read model refuses can't be repaired.
    RepairIgnoresReadModel,
    /// A key store is used without replaying the erasures that it lacks.
    SkipErasureReplay,
    /// A key store from before a restore is used although erasures that it lacks were trimmed.
    ReplayOnlyRetained,
    /// A log is deleted without waiting for an archive that the nodes have not claimed yet.
    DeleteBeforeClaim,
    /// A client reports an exact conflict as inexact if it can't fetch the transaction or search the log in time.
    ConflictNeedsFetch,
    /// A search for a request name skips a trimmed range although the names in it have not expired.
    SkipUnexpiredNames,
    /// A client refuses a request name because of holds that the coordinator has not confirmed.
    TrustStaleNameHolds,
    /// A decision on an entity that shares a round with earlier ones loses what it has attached.
    EntityDropsAttachments,
    /// A vault uses keys that it has read before it replayed the erasures of their persons.
    KeepKeysAfterReplay,
    /// A vault encrypts with the keys that it has generated, although a rival has stored other ones first.
    IgnoreRivalKeys,
    /// All logs of a key store share their persons.
    SharePersonsOfLogs,
    /// An import appends its rows without checking that no other run has appended any since it read the log.
    ImportIgnoresRival,
    /// An import takes a key that its Bloom filter may contain for one that is in the log.
    ImportTrustsFilter,
    /// An import assumes that the trimmed part of a log has none of its rows.
    ImportIgnoresTrim,
    /// A client does not read the stored mark of a partition that has nothing to apply.
    TrustQuietPartition,
    /// A log's deletion waits for the archive without stopping appends first.
    DeleteWhileAppending,
    /// Tried decisions don't write their service's lock, so a trial misses an append that is still in flight.
    TrialWithoutLock,
    /// A caller is refused because of an earlier decision of its trial, which the log has not committed.
    AnswerBeforeAppend,
    /// A decision that has not read through the trial is not checked against the trial's earlier decisions.
    IgnoreOwnTrial,
    /// One trial appends two decisions with the same request name.
    RepeatNameInTrial,
    /// A decision with an older mark gets the trial's mark, without a search for conflicts in between.
    RaiseMarkUnchecked,
    /// A decision sees rows that were written with a guessed id or time.
    DecideOnGuess,
    /// A trial commits rows that were written with a wrong id or time.
    CommitGuess,
    /// A rebuild applies to a copy whose marks another client has written.
    RebuildOnForeignMarks,
    /// A rebuild reads the log before it has registered its retention hold.
    RebuildWithoutHold,
    /// A rebuild keeps its retention hold ahead of a copy that has lost transactions.
    RebuildHoldNeverGoesBack,
    /// A rebuild reports that it has caught up when it reaches the end that the log had at its start.
    CaughtUpWithOldEnd,
    /// A trial commits although another writer's record precedes its own.
    CommitTrialOverOthers,
    /// Readers see all decisions of a trial as one atomic group.
    MergeGroupsOfTrial,
    /// A trial begins only when no record of another writer is left to apply.
    TrialAwaitsQuietLog,
    /// A trial waits without a limit for a slow decision.
    AwaitSlowDecision,
    /// A call gets an error that only an earlier decision of its trial has caused.
    FailInSharedTrial,
    /// A trial waits without a limit for an `apply` that is blocked.
    AwaitSlowApply,
    /// A trial keeps the mark locked for as long as the log is unavailable.
    HoldMarkWithoutLog,
    /// A decision joins a trial whose snapshot is older than its submission.
    JoinOlderSnapshot,
    /// A serving database registers no consumer.
    DatabaseWithoutHold,
    /// A serving database keeps its consumer ahead of its mark after it has lost transactions.
    DatabaseHoldNeverGoesBack,
}
