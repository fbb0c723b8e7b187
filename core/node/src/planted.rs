//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_protocol::planted_bugs! {
    NodeBug:
    /// The coordinator says that a change is made before a quorum has it.
    AnswerUnrecorded,
    /// A founder whose disk is empty makes a cluster, although others know it as a part of theirs.
    FoundAgain,
    /// A node follows any cluster metadata that it finds, even another cluster's.
    JoinStrangers,
    /// A server that archives trims a log before the archive is registered there.
    TrimBeforeArchive,
    /// An application's consumer named `archive` moves the retention hold of the nodes' archive.
    ConsumerMovesHold,
    /// Retention ignores the hold of entities.
    TrimEntities,
    /// A Kafka group's offsets are read from a node's cache, without asking the coordinator whether it is current.
    OffsetsFromCache,
    /// A cluster carries out the requests of a follower after it has taken over.
    FollowAfterTakeover,
    /// After a fork, the archiver goes on at its mark from before the fork.
    ArchiveIgnoresFork,
    /// A sealed cluster goes on taking appends.
    AppendWhileSealed,
    /// A recovery by force gives up transactions that the archive has.
    RecoverWithoutArchive,
    /// A node confirms that a server is silent if it does not dial that server, even while it receives its records.
    ConfirmUnwatchedSilence,
    /// The cluster metadata gets more voters while only the first node knows how to bootstrap the cluster.
    SpreadBeforeBootstrap,
    /// A late reply ends a node's search for the coordinator, although its agent has given that connection up.
    TrustLateCoordinator,
    /// A node looks for the voters in its own replica of the metadata only when it starts.
    IgnoreReplicatedVoters,
    /// A node without a lease confirms that a name belongs to a log.
    ConfirmNameWithoutLease,
    /// A node without a lease serves reads of a named log without a quorum round.
    ReadWithoutLease,
    /// A node without a lease queues an admin request for a log whose name it has not confirmed.
    EditUnconfirmedLog,
    /// A sick node goes on hosting the coordinator.
    CoordinateWhileSick,
    /// A server without a replica of its own keeps reading from a slow node.
    ReadFromSickNode,
    /// A voter that can't open connections keeps starting elections.
    ElectWithoutOutbound,
    /// A coordinator that hears no quorum of voters goes on, and ends the leases of the other nodes.
    CoordinateWhileIsolated,
    /// A coordinator goes on until its next write, although its own replica has promised a newer session.
    CoordinateWhileFenced,
    /// A voter that receives no connections keeps winning elections.
    ElectWithoutInbound,
    /// A voter that has joined a new coordinator's session keeps searching elsewhere, and then starts an election.
    DeposeNewCoordinator,
    /// A sick voter starts its delayed election although another voter has just opened a session.
    DeposeWhileSick,
    /// A sick node that wins an election soon after its resignation hosts the coordinator for half a minute.
    ResignRarely,
    /// A node takes a connection for working although only small packets have crossed it.
    ProbeWithSmallPackets,
    /// A node keeps acknowledging writes to a journal whose files were removed or replaced.
    IgnoreRemovedJournal,
    /// A node agrees to finish an upgrade although a peer of the previous release is connected to it.
    FinishUpgradeEarly,
    /// A node keeps its connections to peers of the previous release after the upgrade is finished.
    KeepOlderPeers,
    /// Metadata that was restored after a loss lets new nodes accept the previous release again.
    ForgetUpgrade,
    /// An operator's trim removes transactions that a registered consumer still needs.
    TrimPastConsumers,
    /// A server trims without asking the coordinator whether it knows all consumers.
    TrimByCachedConsumers,
}
