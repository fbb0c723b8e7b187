//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_protocol::planted_bugs! {
    EntityBug:
    /// A decision without changes is answered from the cache, without asking for the log's end.
    EntityReadsStale,
    /// A change that `apply` rejects is refused at once, although the state may be stale.
    EntityRefusesStale,
    /// A decision without changes is answered before the changes that it has seen are committed.
    EntityAnswersEarly,
    /// A round's append does not check the entities that only its decisions without changes have read.
    EntityReadsUnlocked,
    /// A decision reports that nothing was appended, although its timeout has passed during its append.
    EntityTimeoutHidesAppend,
    /// A round appends the changes of a call that was withdrawn after it had run.
    EntityAppendsWithdrawn,
    /// Every claim is respected for 20 ms, however long its decision takes.
    EntityClaimIsShort,
    /// A claim is respected until its entity changes, even if its instance has died.
    EntityClaimNeverEnds,
    /// A job's entities are free for other calls as soon as its decision has run, and the job never claims them.
    EntityJobLosesPlace,
    /// A refusal of an append is reported to all decisions that have shared it.
    EntitySharesRefusal,
    /// A change is appended although the resulting state can't be copied.
    EntityCommitsUncopyable,
    /// One round appends two decisions with the same request name.
    EntityRepeatsNameInRound,
    /// A round does not search for its request names again after it has moved to a later mark.
    EntityTrustsOldSearch,
    /// A repeat is answered at once, although its decision may have derived the name from a stale state.
    EntityRepeatsStale,
    /// A decision with a condition of its own shares its round.
    EntitySharesCondition,
    /// A round ends at each rejected change, instead of going on with separate copies.
    EntityRestartsForEachRefusal,
    /// A call that joins a round is answered on a log end that was learned before the call began.
    EntityKeepsOldEnd,
    /// A round's append does not check the request names of its decisions without changes.
    EntityNamesUnlocked,
    /// A round goes on after a decision has attached a transaction that changes one of its entities.
    EntityIgnoresAttachedChange,
    /// An append in doubt also fails the decisions that had nothing in it.
    EntitySharesDoubt,
    /// A round's append has the earliest deadline of its decisions.
    EntitySharesDeadline,
    /// A round leaves behind the claims that its changes have not ended.
    EntityKeepsClaim,
    /// A call that keeps losing conflicts never fails.
    EntityNeverGivesUp,
    /// A job's call waits behind other jobs, although they wait for the entities that the job keeps.
    EntityJobWaitsForItself,
}
