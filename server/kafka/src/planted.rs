//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_core::planted_bugs! {
    KafkaBug:
    /// A Kafka group coordinator accepts commits from members of an earlier generation, and from expelled members.
    CommitOfOldGeneration,
    /// A fenced Kafka group coordinator takes the offsets over again, and keeps its members.
    KeepMembersWhenFenced,
    /// A Kafka group never expels a member that has stopped sending heartbeats.
    KeepSilentMember,
    /// A Kafka group resumes at an offset of another log that had the topic's name.
    OffsetOfOtherHistory,
    /// OffsetFetch reports an outage only for the whole request, and lists no partition.
    OutageAsNoOffset,
    /// The members of a Kafka group stay when another log takes the name of their topic.
    KeepMembersOfReplacedLog,
    /// A gap that one Kafka client has met moves the earliest offset of the others.
    GapOfOtherReader,
    /// One token can use all the memory of a Kafka listener.
    OneTokenTakesAll,
}
