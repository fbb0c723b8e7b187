//! Deliberate faults that the test suite must catch. They exist only with the `planted-bugs`
//! feature, which nothing but the simulation turns on; without it [`Planted::has`] is `false` at
//! compile time.
//!
//! As in mutation testing, the bugs show that the checks can fail. They are enabled at several levels:
//!
//! - in one replica: `storage/tests/planted.rs`;
//! - in randomized component simulations: `core/explorer/`;
//! - in the model checker, which finds the shortest counterexample: `core/explorer/src/sessions/exhaustive.rs`;
//! - in whole clusters: `sim-tests/tests/planted.txt`.

use serde::{Deserialize, Serialize};

/// A protocol rule to break.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PlantedBug {
    /// A replica answers `Acked` before the records are durable.
    AcknowledgeBeforeSync,
    /// A replica answers `Opened` before the promise is durable.
    PromiseBeforeSync,
    /// A replica answers `Joined` before the join is durable.
    JoinBeforeSync,
    /// A replica serves sessions lower than its promise.
    SkipPromiseCheck,
    /// A replica still acknowledges a lower session after it has received an `Open`, if the
    /// records were on their way to the disk.
    OpenBeforeInFlight,
    /// What completes of a lower session is acknowledged under the promised one, as soon as that
    /// has written. (Answers leave in the order of the journal: before that nobody would listen.)
    StaleCompletion,
    /// A server takes one replica fewer than a majority for a quorum.
    QuorumMinusOne,
    /// A server counts copies on replicas that are still catching up.
    CountBeforeJoin,
    /// A server chooses the longest log, whatever session joined it last.
    ChooseByLength,
    /// A server counts majorities against the replica set it was told, not the log's.
    TrustStaleSet,
    /// A replica keeps what lies beyond the chosen log's end.
    KeepLongerTail,
    /// A replica cuts everything above its low-water mark, not only what differs.
    CutToLowWater,
    /// A replica joins before its log equals the chosen one.
    JoinAnywhere,
    /// A server opens every session of an epoch under one name.
    ReuseSession,
    /// After a reconnection a server takes everything it had sent for durable.
    ResumeBlindly,
    /// Copied records are taken for records of the copying session.
    CopyAsOwn,
    /// A suspect replica promises, votes and joins like any other.
    SuspectVotes,
    /// A replica takes repaired records of whatever session. (A correct server gives none: it shows where one is made
    /// to lie.)
    RepairUnchecked,
    /// A server replaces a replica in one change of the set.
    ReplaceInOneStep,
    /// A server changes the set again before the last change is committed.
    ChangeBeforeCommitted,
    /// A server takes a replica out of the set that alone can repair another one.
    DropDonor,
    /// A server counts replicas that the set does not name.
    CountLearner,
    /// A server counts the vote of an emptied replica in a replica set from before it was emptied.
    CountEmptied,
    /// A replica trims beyond what it knows to be committed. (A correct server never asks for it: it shows where one is
    /// made to lie.)
    TrimUncommitted,
    /// A server lets go by age or size what a registered consumer has not applied.
    TrimUnconsumed,
    /// A new session serves with an empty lock table that claims to know everything.
    ForgetLocks,
    /// Locks of records that are not committed yet do not count.
    IgnoreInFlightLocks,
    /// A mark below the lock window passes as if nothing had changed.
    IgnoreLockFloor,
    /// A new session checks an append before it has read the lock window back to the append's mark.
    CheckBeforeBackfill,
    /// An append passes an earlier one of its client that waits for the lock table.
    OvertakeHeldAppend,
    /// Clients are fed records before they are committed.
    FeedUncommitted,
    /// A feed that moves from the disk to memory leaves out a run.
    FeedGap,
    /// A feed that has read from the archive goes on with the log, whatever is still between.
    SkipUnarchived,
    /// A feed for which the archive could not be read is not read for again.
    ForgetUnarchived,
    /// An archive that can't be read now is taken for one that lacks what was asked for.
    FailedIsLacking,
    /// A mount is ready before earlier requests of its client are decided.
    ReadyWithoutDrain,
    /// A mount is ready without a quorum round.
    ReadyWithoutRound,
    /// Appends of an earlier mount are taken.
    AcceptStaleMount,
    /// A client sends an undecided append again under its old ReqId.
    DuplicateRequest,
    /// A client that is asked about an attempt in doubt tells that it is not in the log, as long as
    /// that is not decided.
    ResolveUndecided,
    /// A client tells of what was sent and is withdrawn that it never will be in the log.
    WithdrawSent,
    /// Recovery takes batches of an earlier incarnation of the journal for its own.
    OldBytesRevive,
    /// A storage node gives up the segments before its checkpoints, whatever records they hold.
    GiveUpHeld,
    /// The coordinator never ends a lease.
    LeaseForEver,
    /// A server gives up a session that always waits for some answer, although answers come.
    GiveUpBusy,
    /// A node that took over a partition continues to serve it when the cluster metadata names another node.
    KeepTakeover,
    /// A fenced server waits indefinitely for the cluster metadata to change.
    GiveWayForEver,
    /// The coordinator says that a change is made before a quorum has it.
    AnswerUnrecorded,
    /// A founder whose disk is empty makes a cluster, although others know it as a part of theirs.
    FoundAgain,
    /// Replicas on missing disks are left as they are until somebody commands otherwise.
    NeverHeal,
    /// A disk that was set back to an older state is taken for one that has forgotten nothing.
    TrustSetBack,
    /// A node follows any cluster metadata that it finds, even another cluster's.
    JoinStrangers,
    /// A node that was taken for lost comes back although it reaches the coordinator alone.
    ReturnAlone,
    /// The name of a deleted log can be given to another one at once.
    ReuseLogName,
    /// Replicas of one partition are placed on shards of one process.
    ShareProcess,
    /// A log keeps its name when it is recovered by force, so that marks of what is lost count for it.
    KeepLogName,
    /// A condition looks at the newest change of a lock alone, so an older match passes.
    ConditionSeesNewest,
    /// A server sends each member of an atomic group in a run of its own.
    SplitGroup,
    /// A server checks only the locks of the last member of an atomic group.
    CheckLastOfGroup,
    /// A server trims without regard to atomic groups.
    TrimInsideGroup,
    /// SQL callbacks commit a database transaction in the middle of an atomic group.
    ApplyPartOfGroup,
    /// A client returns a history as the server has matched it, by the ids of locks alone.
    IgnoreDigests,
    /// A client does not search for an earlier attempt of a named request.
    SkipRequestSearch,
    /// An index stays as it is when a new session cuts its log, and so misses the records that follow.
    IndexSurvivesCut,
    /// An index stays as it is when its replica begins anew with another log.
    IndexSurvivesReset,
    /// An index that gave up a part for its memory says that nothing matches there.
    TrustShedIndex,
    /// A server skips records of a client without a receipt for them.
    DropReceipt,
    /// A client lets the server skip a backlog that may contain its own undecided appends.
    SkipUndecided,
    /// A client whose feed was deferred gets no later turn.
    ForgetDeferred,
    /// A stored table of the index is used although the log has other records now.
    TableOutlivesLog,
    /// An index that loses a stored table does not index its records again.
    KeepIndexGap,
    /// A search of the archive finds nothing in the transactions that have no table.
    SkipUnindexed,
    /// A history that was kept for one session answers the next, which may have another log.
    HistoryOutlivesSession,
    /// A search leaves out records that can't be read.
    SearchSkipsDamage,
    /// A search begins where the log starts, and does not say that something before was trimmed.
    SearchSkipsTrimmed,
    /// A search tells the log's end without a quorum round.
    SearchWithoutRound,
    /// An archiver whose last turn failed goes on at the log's end, and leaves a gap.
    ResumeAtLogEnd,
    /// An archiver does not delete objects that another object contains.
    KeepDoubles,
    /// An archiver lets records be trimmed before it has written them.
    TrimUnarchived,
    /// A server that archives trims a log before the archive is registered there.
    TrimBeforeArchive,
    /// An application's consumer named `archive` moves the retention hold of the nodes' archive.
    ConsumerMovesHold,
    /// A server adds copied records after whatever record its log ends with.
    CopyAfterAnything,
    /// A consumer applies a batch to its database wherever the stored mark is.
    ClaimAnyMark,
    /// A consumer stores the final mark before it applies a batch, so an early commit skips transactions.
    MarkBeforeApply,
    /// A consumer does not check that its database transaction lasted through the whole batch.
    SkipSavepointCheck,
    /// A consumer assumes that a commit succeeded when the connection was lost during it.
    TrustLostCommit,
    /// A consumer goes on with a batch after the application caught a deadlock error.
    IgnoreCaughtDeadlock,
    /// A server ignores the retention hold of entities.
    TrimEntities,
    /// An entity applies the changes of another key whose lock has the same hash.
    EntityByLockAlone,
    /// A cached entity is used although the client's feed has left out one of its changes.
    EntityIgnoresGap,
    /// A decision without changes is answered from the cache, without asking for the log's end.
    EntityReadsStale,
    /// Entities are used with another number of partitions than the log records.
    EntityIgnoresLayout,
    /// An instance that could read a transaction keeps its changes after a repair has replaced them.
    EntityIgnoresRepair,
    /// A Kafka group coordinator accepts commits from members of an earlier generation, and from expelled members.
    CommitOfOldGeneration,
    /// A fenced Kafka group coordinator takes the offsets over again, and keeps its members.
    KeepMembersWhenFenced,
    /// A Kafka group's offsets are read from a node's cache, without asking the coordinator whether it is current.
    OffsetsFromCache,
    /// A Kafka group never expels a member that has stopped sending heartbeats.
    KeepSilentMember,
    /// A Kafka group resumes at an offset of another log that had the topic's name.
    OffsetOfOtherHistory,
    /// A worker commits results without checking that it has not been evicted.
    CommitLostJob,
    /// A job runs while an earlier job of its key waits for a retry.
    JobsOutOfOrder,
    /// A timer fires shortly before the partition's commit time reaches its deadline.
    FireTimerEarly,
    /// A timer's result is committed without the timer's lock.
    CompleteCancelledTimer,
    /// A worker's retention hold covers only its checkpoint.
    TrimUnfinishedJobs,
    /// A worker's checkpoint leaves out the pending timers.
    CheckpointDropsTimers,
    /// A worker delivers messages without checking what their destination has received.
    DeliverMessageTwice,
    /// A key store is used without replaying the erasures that it lacks.
    SkipErasureReplay,
    /// A cluster carries out the requests of a follower after it has taken over.
    FollowAfterTakeover,
    /// After a fork, the archiver goes on at its mark from before the fork.
    ArchiveIgnoresFork,
    /// A log is deleted without waiting for the archive.
    DeleteUnarchived,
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
    /// A sealed cluster goes on taking appends.
    AppendWhileSealed,
    /// Compaction removes batches without waiting until the objects that replace them are written.
    DropBatchEarly,
    /// Pruning a restored log also removes the objects of the log that it was restored from.
    PruneSharedFolder,
    /// A move copies an archive while the nodes go on writing to the old place.
    MoveWithoutFence,
    /// Retention resumes after a metadata loss without the holds of entities, workers and erasures.
    ConfirmWithoutHolds,
    /// A key store from before a restore is used although erasures that it lacks were trimmed.
    ReplayOnlyRetained,
    /// A conditional write that the store refused because of a concurrent request counts as written.
    ConflictIsWritten,
    /// A log is deleted without waiting for an archive that the nodes have not claimed yet.
    DeleteBeforeClaim,
    /// A node with an archive's old address reports the records that it lacks there as trimmed.
    MovedArchiveIsGap,
    /// A recovery by force gives up transactions that the archive has.
    RecoverWithoutArchive,
    /// A controller's deadline stays due while its writes are in flight, so its node never sleeps.
    SpinWhilePlanning,
    /// A client does not repeat a request whose connection it has closed because the partition has moved.
    ForgetClosedRequest,
    /// A client whose feed was trimmed fails without asking whether its shared database is further ahead.
    GiveUpOnTrim,
    /// A server does not remove a lost member from a replica set of the maximum size, so it can't add a new one.
    NeverShrinkFullSet,
    /// A disk that its node has replaced stays in the replica set for as long as another new replica is unreachable.
    KeepReplacedDisk,
    /// A node confirms that a server is silent if it does not dial that server, even while it receives its records.
    ConfirmUnwatchedSilence,
    /// A client keeps routing to a server whose failover was never recorded, although no node names that server any more.
    KeepUnrecordedRoute,
    /// Each report of damage starts another repair, even while one is in flight.
    RepairTwice,
    /// A lagging replica is sent the records that follow a trimmed change of the replica set.
    SendPastTrimmedChange,
    /// A server whose records wait for disk space sends nothing, and so never learns that it was fenced.
    SilentWhileFull,
    /// A node that others have declared failed assigns a partition to itself again.
    ReclaimWhileFailed,
    /// The cluster metadata gets more voters while only the first node knows how to bootstrap the cluster.
    SpreadBeforeBootstrap,
    /// A late reply ends a node's search for the coordinator, although its agent has given that connection up.
    TrustLateCoordinator,
    /// The simulated operator replaces one of the only two disks that store the cluster metadata.
    WipeOneOfTwoVoters,
    /// A client reports an exact conflict as inexact if it can't fetch the transaction or search the log in time.
    ConflictNeedsFetch,
    /// A feed that needs labels and times reads from a server of 0.1.0 (01b2313), which leaves them out.
    FeedWithoutLabels,
    /// A move of an archive leaves out the manifests that the store does not list yet.
    MoveOnlyListed,
    /// A takeover keeps trying to overtake a follower that stays ahead of it, and then fails.
    ChaseFollower,
    /// A restore waits for a log under a name that a follower has just changed.
    WaitForRenamedLog,
    /// A client puts each refused append at the front of its queue, so a batch is resent in reverse order.
    ResendInReverse,
    /// A client resends a lost append although a later append has committed.
    ResendOvertaken,
    /// A server gives a final refusal without having a quorum confirm its session.
    RefuseUnconfirmed,
    /// A client trusts that the `since` mark of a named request is in the log.
    TrustSinceMark,
    /// A client without callbacks fails permanently when retention passes its mark.
    StopWriterOnTrim,
    /// A node looks for the voters in its own replica of the metadata only when it starts.
    IgnoreReplicatedVoters,
    /// A process with an earlier definition of a worker makes that definition current again.
    RevertDefinition,
    /// A message's job id is derived from its delivery, which a restore can repeat.
    MessageIdFromDelivery,
    /// A job starts although the application has not applied its transaction.
    StartBeforeApply,
    /// A worker does not check whether the database still has what it has applied.
    TrustDatabase,
    /// An attempt that ends with its process never counts as failed.
    IgnoreCrashes,
    /// A job whose result keeps conflicting never fails.
    ConflictForEver,
    /// A job is retried however many of its earlier attempts still hang.
    RetryWhileStuck,
    /// OffsetFetch reports an outage only for the whole request, and lists no partition.
    OutageAsNoOffset,
    /// The members of a Kafka group stay when another log takes the name of their topic.
    KeepMembersOfReplacedLog,
    /// A gap that one Kafka client has met moves the earliest offset of the others.
    GapOfOtherReader,
    /// One token can use all the memory of a Kafka listener.
    OneTokenTakesAll,
    /// A consumer retries a batch at its full size, although its database has too few locks for it.
    NeverSplitBatch,
    /// An instance waits for ever for another one to apply a batch, although that one is gone.
    NeverTakeOverApplying,
    /// An instance takes any progress of another one for the whole batch that it waits for.
    AnyProgressIsAll,
    /// Partitions that abort each other in the database keep applying at the same time.
    IgnoreCollisions,
    /// A decision on an entity that shares a transaction with earlier ones loses what it has attached.
    EntityDropsAttachments,
    /// A job's changes of an entity are committed although the entity has changed since they were decided.
    JobChangesStaleEntity,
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
    /// A worker runs its handler for imported events.
    ImportedEventIsJob,
    /// A node without a lease confirms that a name belongs to a log.
    ConfirmNameWithoutLease,
    /// A node without a lease serves reads of a named log without a quorum round.
    ReadWithoutLease,
    /// A node without a lease queues an admin request for a log whose name it has not confirmed.
    EditUnconfirmedLog,
    /// A batch commits although a migration has rewritten a table since its snapshot.
    ApplyToRewrittenTable,
    /// A decision counts although a migration has rewritten a table since its snapshot.
    DecideOnRewrittenTable,
    /// A client does not read the stored mark of a partition that has nothing to apply.
    TrustQuietPartition,
    /// An instance that is frozen inside a batch keeps its locks in the database.
    WaitForFrozenInstance,
    /// A recovery by force that continues from the archive discards the records of a survivor.
    RecoveryDiscardsSurvivor,
    /// A log's deletion waits for the archive without stopping appends first.
    DeleteWhileAppending,
}

impl PlantedBug {
    /// Every rule that can be broken.
    pub const ALL: [Self; 184] = [
        Self::AcknowledgeBeforeSync,
        Self::PromiseBeforeSync,
        Self::JoinBeforeSync,
        Self::SkipPromiseCheck,
        Self::OpenBeforeInFlight,
        Self::StaleCompletion,
        Self::QuorumMinusOne,
        Self::CountBeforeJoin,
        Self::ChooseByLength,
        Self::TrustStaleSet,
        Self::KeepLongerTail,
        Self::CutToLowWater,
        Self::JoinAnywhere,
        Self::ReuseSession,
        Self::ResumeBlindly,
        Self::CopyAsOwn,
        Self::SuspectVotes,
        Self::RepairUnchecked,
        Self::ReplaceInOneStep,
        Self::ChangeBeforeCommitted,
        Self::DropDonor,
        Self::CountLearner,
        Self::CountEmptied,
        Self::TrimUncommitted,
        Self::TrimUnconsumed,
        Self::ForgetLocks,
        Self::IgnoreInFlightLocks,
        Self::IgnoreLockFloor,
        Self::CheckBeforeBackfill,
        Self::OvertakeHeldAppend,
        Self::FeedUncommitted,
        Self::FeedGap,
        Self::SkipUnarchived,
        Self::ForgetUnarchived,
        Self::FailedIsLacking,
        Self::ReadyWithoutDrain,
        Self::ReadyWithoutRound,
        Self::AcceptStaleMount,
        Self::DuplicateRequest,
        Self::ResolveUndecided,
        Self::WithdrawSent,
        Self::OldBytesRevive,
        Self::GiveUpHeld,
        Self::LeaseForEver,
        Self::GiveUpBusy,
        Self::KeepTakeover,
        Self::GiveWayForEver,
        Self::AnswerUnrecorded,
        Self::FoundAgain,
        Self::NeverHeal,
        Self::TrustSetBack,
        Self::JoinStrangers,
        Self::ReturnAlone,
        Self::ReuseLogName,
        Self::ShareProcess,
        Self::KeepLogName,
        Self::ConditionSeesNewest,
        Self::SplitGroup,
        Self::CheckLastOfGroup,
        Self::TrimInsideGroup,
        Self::ApplyPartOfGroup,
        Self::IgnoreDigests,
        Self::SkipRequestSearch,
        Self::IndexSurvivesCut,
        Self::IndexSurvivesReset,
        Self::TrustShedIndex,
        Self::DropReceipt,
        Self::SkipUndecided,
        Self::ForgetDeferred,
        Self::TableOutlivesLog,
        Self::KeepIndexGap,
        Self::SkipUnindexed,
        Self::HistoryOutlivesSession,
        Self::SearchSkipsDamage,
        Self::SearchSkipsTrimmed,
        Self::SearchWithoutRound,
        Self::ResumeAtLogEnd,
        Self::KeepDoubles,
        Self::TrimUnarchived,
        Self::TrimBeforeArchive,
        Self::ConsumerMovesHold,
        Self::CopyAfterAnything,
        Self::ClaimAnyMark,
        Self::MarkBeforeApply,
        Self::SkipSavepointCheck,
        Self::TrustLostCommit,
        Self::IgnoreCaughtDeadlock,
        Self::TrimEntities,
        Self::EntityByLockAlone,
        Self::EntityIgnoresGap,
        Self::EntityReadsStale,
        Self::EntityIgnoresLayout,
        Self::EntityIgnoresRepair,
        Self::CommitOfOldGeneration,
        Self::KeepMembersWhenFenced,
        Self::OffsetsFromCache,
        Self::KeepSilentMember,
        Self::OffsetOfOtherHistory,
        Self::CommitLostJob,
        Self::JobsOutOfOrder,
        Self::FireTimerEarly,
        Self::CompleteCancelledTimer,
        Self::TrimUnfinishedJobs,
        Self::CheckpointDropsTimers,
        Self::DeliverMessageTwice,
        Self::SkipErasureReplay,
        Self::FollowAfterTakeover,
        Self::ArchiveIgnoresFork,
        Self::DeleteUnarchived,
        Self::RestoreBeforeArchive,
        Self::TrimRestored,
        Self::BackupWithoutHold,
        Self::ExclusionStopsFollower,
        Self::RewindFollower,
        Self::ForgetRestorePoint,
        Self::SkipLostManifest,
        Self::AppendWhileSealed,
        Self::DropBatchEarly,
        Self::PruneSharedFolder,
        Self::MoveWithoutFence,
        Self::ConfirmWithoutHolds,
        Self::ReplayOnlyRetained,
        Self::ConflictIsWritten,
        Self::DeleteBeforeClaim,
        Self::MovedArchiveIsGap,
        Self::RecoverWithoutArchive,
        Self::SpinWhilePlanning,
        Self::ForgetClosedRequest,
        Self::GiveUpOnTrim,
        Self::NeverShrinkFullSet,
        Self::KeepReplacedDisk,
        Self::ConfirmUnwatchedSilence,
        Self::KeepUnrecordedRoute,
        Self::RepairTwice,
        Self::SendPastTrimmedChange,
        Self::SilentWhileFull,
        Self::ReclaimWhileFailed,
        Self::SpreadBeforeBootstrap,
        Self::TrustLateCoordinator,
        Self::WipeOneOfTwoVoters,
        Self::ConflictNeedsFetch,
        Self::FeedWithoutLabels,
        Self::MoveOnlyListed,
        Self::ChaseFollower,
        Self::WaitForRenamedLog,
        Self::ResendInReverse,
        Self::ResendOvertaken,
        Self::RefuseUnconfirmed,
        Self::TrustSinceMark,
        Self::StopWriterOnTrim,
        Self::IgnoreReplicatedVoters,
        Self::RevertDefinition,
        Self::MessageIdFromDelivery,
        Self::StartBeforeApply,
        Self::TrustDatabase,
        Self::IgnoreCrashes,
        Self::ConflictForEver,
        Self::RetryWhileStuck,
        Self::OutageAsNoOffset,
        Self::KeepMembersOfReplacedLog,
        Self::GapOfOtherReader,
        Self::OneTokenTakesAll,
        Self::NeverSplitBatch,
        Self::NeverTakeOverApplying,
        Self::AnyProgressIsAll,
        Self::IgnoreCollisions,
        Self::EntityDropsAttachments,
        Self::JobChangesStaleEntity,
        Self::KeepKeysAfterReplay,
        Self::IgnoreRivalKeys,
        Self::SharePersonsOfLogs,
        Self::ImportIgnoresRival,
        Self::ImportTrustsFilter,
        Self::ImportIgnoresTrim,
        Self::ImportedEventIsJob,
        Self::ConfirmNameWithoutLease,
        Self::ReadWithoutLease,
        Self::EditUnconfirmedLog,
        Self::ApplyToRewrittenTable,
        Self::DecideOnRewrittenTable,
        Self::TrustQuietPartition,
        Self::WaitForFrozenInstance,
        Self::RecoveryDiscardsSurvivor,
        Self::DeleteWhileAppending,
    ];
}

/// Selects a deliberate bug that Waltz's own simulations must detect. Applications use [`Planted::NONE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Planted {
    #[cfg(feature = "planted-bugs")]
    bug: Option<PlantedBug>,
}

impl Planted {
    /// Whether this build can plant bugs. It changes the encoding of every state that includes a `Planted`.
    #[doc(hidden)]
    pub const ARE_BUILT_IN: bool = cfg!(feature = "planted-bugs");

    /// No bug is enabled.
    pub const NONE: Self = Self {
        #[cfg(feature = "planted-bugs")]
        bug: None,
    };

    /// Enables one bug.
    #[cfg(feature = "planted-bugs")]
    pub fn bug(bug: PlantedBug) -> Self {
        Self { bug: Some(bug) }
    }

    /// Whether `bug` is enabled. Always false without the `planted-bugs` feature.
    #[cfg_attr(not(feature = "planted-bugs"), expect(unused_variables))]
    #[inline]
    pub fn has(self, bug: PlantedBug) -> bool {
        #[cfg(feature = "planted-bugs")]
        {
            self.bug == Some(bug)
        }
        #[cfg(not(feature = "planted-bugs"))]
        {
            false
        }
    }
}
