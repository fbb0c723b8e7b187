//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_protocol::planted_bugs! {
    ReplicaBug:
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
    /// A replica keeps what lies beyond the chosen log's end.
    KeepLongerTail,
    /// A replica cuts everything above its low-water mark, not only what differs.
    CutToLowWater,
    /// A replica joins before its log equals the chosen one.
    JoinAnywhere,
    /// Copied records are taken for records of the copying session.
    CopyAsOwn,
    /// A suspect replica promises, votes and joins like any other.
    SuspectVotes,
    /// A replica takes repaired records of whatever session. (A correct server gives none: it shows where one is made
    /// to lie.)
    RepairUnchecked,
    /// A replica trims beyond what it knows to be committed. (A correct server never asks for it: it shows where one is
    /// made to lie.)
    TrimUncommitted,
    /// Recovery takes batches of an earlier incarnation of the journal for its own.
    OldBytesRevive,
    /// A storage node gives up the segments before its checkpoints, whatever records they hold.
    GiveUpHeld,
    /// An index stays as it is when a new session cuts its log, and so misses the records that follow.
    IndexSurvivesCut,
    /// An index stays as it is when its replica begins anew with another log.
    IndexSurvivesReset,
    /// An index that gave up a part for its memory says that nothing matches there.
    TrustShedIndex,
    /// A stored table of the index is used although the log has other records now.
    TableOutlivesLog,
    /// An index that loses a stored table does not index its records again.
    KeepIndexGap,
    /// A history that was kept for one session answers the next, which may have another log.
    HistoryOutlivesSession,
    /// A search leaves out records that can't be read.
    SearchSkipsDamage,
}
