//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_protocol::planted_bugs! {
    LeaderBug:
    /// A server takes one replica fewer than a majority for a quorum.
    QuorumMinusOne,
    /// A server counts copies on replicas that are still catching up.
    CountBeforeJoin,
    /// A server chooses the longest log, whatever session joined it last.
    ChooseByLength,
    /// A server counts majorities against the replica set it was told, not the log's.
    TrustStaleSet,
    /// A server opens every session of an epoch under one name.
    ReuseSession,
    /// After a reconnection a server takes everything it had sent for durable.
    ResumeBlindly,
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
    /// A server gives up a session that always waits for some answer, although answers come.
    GiveUpBusy,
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
    /// A server skips records of a client without a receipt for them.
    DropReceipt,
    /// A client whose feed was deferred gets no later turn.
    ForgetDeferred,
    /// A search begins where the log starts, and does not say that something before was trimmed.
    SearchSkipsTrimmed,
    /// A search tells the log's end without a quorum round.
    SearchWithoutRound,
    /// A server adds copied records after whatever record its log ends with.
    CopyAfterAnything,
    /// A server does not remove a lost member from a replica set of the maximum size, so it can't add a new one.
    NeverShrinkFullSet,
    /// A disk that its node has replaced stays in the replica set for as long as another new replica is unreachable.
    KeepReplacedDisk,
    /// Each report of damage starts another repair, even while one is in flight.
    RepairTwice,
    /// A lagging replica is sent the records that follow a trimmed change of the replica set.
    SendPastTrimmedChange,
    /// A server whose records wait for disk space sends nothing, and so never learns that it was fenced.
    SilentWhileFull,
    /// A server gives a final refusal without having a quorum confirm its session.
    RefuseUnconfirmed,
    /// A recovery by force that continues from the archive discards the records of a survivor.
    RecoveryDiscardsSurvivor,
    /// A read waits for the replica that was asked first, usually the local one, however long that takes.
    ReadOnlyLocally,
    /// Retention ignores the log's window for request names.
    TrimNames,
    /// A server declares request names expired before their window has passed.
    ExpireNamesEarly,
}
