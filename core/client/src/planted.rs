//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_protocol::planted_bugs! {
    ClientMachineBug:
    /// A client sends an undecided append again under its old ReqId.
    DuplicateRequest,
    /// A client that is asked about an attempt in doubt tells that it is not in the log, as long as
    /// that is not decided.
    ResolveUndecided,
    /// A client tells of what was sent and is withdrawn that it never will be in the log.
    WithdrawSent,
    /// A client lets the server skip a backlog that may contain its own undecided appends.
    SkipUndecided,
    /// A client does not repeat a request whose connection it has closed because the partition has moved.
    ForgetClosedRequest,
    /// A client whose feed was trimmed fails without asking whether its shared database is further ahead.
    GiveUpOnTrim,
    /// A client keeps routing to a server whose failover was never recorded, although no node names that server any more.
    KeepUnrecordedRoute,
    /// A client puts each refused append at the front of its queue, so a batch is resent in reverse order.
    ResendInReverse,
    /// A client resends a lost append although a later append has committed.
    ResendOvertaken,
    /// A client resends an append after its search, although a later append is in flight or has committed.
    ResendSearchedOutOfOrder,
    /// A client without callbacks fails permanently when retention passes its mark.
    StopWriterOnTrim,
    /// A client appends the rest of a trial although one of its calls has ended.
    AppendPartOfTrial,
    /// A conflict or a size limit of one decision fails all decisions of its trial.
    ShareFailuresOfTrial,
    /// A context waits without a limit for a transaction that can't be applied.
    WaitBehindStall,
    /// A client executes a context that is about to expire, although others are waiting.
    ExecuteHopelessCalls,
    /// An instance reads the mark for each batch that another one applies, although nothing waits for it.
    ObserveEachBatch,
    /// A decision does not wait for the transactions that a resting feed has held back.
    DecideBehindRest,
    /// A context declines although the application lacks transactions that were committed before its call.
    RefuseOnOldState,
    /// A refusal is confirmed by a request for the end of the log that was made before it.
    ShareEarlierCheck,
    /// A context appends although the application fails to apply an earlier transaction.
    AppendBehindStall,
}
