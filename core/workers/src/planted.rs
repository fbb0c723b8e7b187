//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_protocol::planted_bugs! {
    WorkerBug:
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
    /// A process with an earlier definition of a worker makes that definition current again.
    RevertDefinition,
    /// A partition that has missed a worker's creation applies the latest definition to its past events.
    BackdateDefinition,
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
    /// A worker that closes during an attempt leaves the attempt's claim behind, as a crash does.
    CloseIsCrash,
    /// A process keeps the jobs that it has taken while another job runs in isolation.
    IsolationKeepsJobs,
    /// All attempts of a job run in the process that owns its slot.
    RetryInOneProcess,
    /// A process holds back a job that it has borrowed, in order to lend it again.
    BorrowerLendsBack,
    /// A job waits for the rest of the application's feed to end.
    JobWaitsForRest,
    /// A job is ordered only by the first entity that its transaction changes.
    OrderByFirstEntity,
    /// A job is retried although its handler has called the failure final.
    RetryFinalFailure,
    /// A job whose attempts are used up is parked, although the application has a function that ends it.
    ParkExhaustedJob,
    /// The handler of an exhausted job runs again after the function that ends the job has failed.
    ForgetExhaustion,
    /// A change that the process can't read fails the attempt.
    UnreadableUsesAttempt,
    /// A process keeps the slot of a job whose change it can't read.
    UnreadableKeepsSlot,
    /// The failures of a job's finished part count against its next part.
    PartInheritsFailures,
    /// The result of a job's part is committed without a record of that part.
    PartLeavesNoTrace,
    /// A process passes over a type of change that a newer release has added to the worker's subscription.
    PassOverAddedChange,
    /// The errors of failed jobs don't make a worker's checkpoints rarer.
    CheckpointIgnoresItsSize,
    /// All members of a large roster answer every join.
    EveryJoinCallsRoll,
    /// Processes with an earlier definition suspect each other because of jobs that none of them can run.
    UnknownEventIsWork,
    /// A job's changes of an entity are committed although the entity has changed since they were decided.
    JobChangesStaleEntity,
    /// A worker runs its handler for imported events.
    ImportedEventIsJob,
    /// A client with trials appends a job's result without trying it.
    SkipResultTrial,
    /// A tried result or a final decision is appended without checking that its attempt still has the job.
    SubmitResultOfLostJob,
    /// The locks of a tried result are checked against the trial's mark, and not the mark that its handler has read.
    TriedResultIgnoresHandlerMark,
    /// A closing worker waits only one lease for a final decision, or for the trial of a result.
    CloseDropsTriedResult,
    /// A schedule's new definition begins only after the next run of the old one.
    ScheduleKeepsOldTimer,
    /// A process with an earlier definition of a schedule makes it current when it restarts.
    RestartRevertsSchedule,
    /// A schedule computes its next deadline from the current time, although it should make up missed runs.
    ScheduleSkipsMissedRuns,
    /// A resumed schedule makes up the runs of its pause.
    ResumeMakesUpPause,
    /// The deadline of a timer without a state is not compared with the schedule's definition.
    TrustOldScheduler,
}
