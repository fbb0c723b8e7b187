//! The planted bugs of this crate: rules that a simulation breaks on purpose, to show that a check notices.

waltz_protocol::planted_bugs! {
    ClusterBug:
    /// The coordinator never ends a lease.
    LeaseForEver,
    /// A node that took over a partition continues to serve it when the cluster metadata names another node.
    KeepTakeover,
    /// A fenced server waits indefinitely for the cluster metadata to change.
    GiveWayForEver,
    /// Replicas on missing disks are left as they are until somebody commands otherwise.
    NeverHeal,
    /// A disk that was set back to an older state is taken for one that has forgotten nothing.
    TrustSetBack,
    /// A node that was taken for lost comes back although it reaches the coordinator alone.
    ReturnAlone,
    /// The name of a deleted log can be given to another one at once.
    ReuseLogName,
    /// Replicas of one partition are placed on shards of one process.
    ShareProcess,
    /// A controller's deadline stays due while its writes are in flight, so its node never sleeps.
    SpinWhilePlanning,
    /// A node that others have declared failed assigns a partition to itself again.
    ReclaimWhileFailed,
    /// A node that has lost its partitions gets them back without a probation.
    GivePartitionBack,
    /// Every probation is as short as the first.
    ForgetRelapses,
    /// A probation never ends.
    ProbationForEver,
    /// A node calls itself sick although most nodes have the same symptom.
    JudgeWithoutPeers,
    /// A failed server stays registered if it answers again before the metadata has the failover.
    ReturnWithoutProbation,
}
