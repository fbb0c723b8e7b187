//! Identifier types, positions in a log (marks), and replica sets.
//!
//! A [`Mark`] is inclusive ("everything up to this id"), a `next_*` id is exclusive. "Nothing yet"
//! is [`Mark::NONE`], never a magic id.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec::hash::stable_hash;

macro_rules! names {
    ($($(#[$doc:meta])* $name:ident($inner:ty), $format:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
    )*};
}

names! {
    /// Identifies a named log. Ids are assigned in order of creation, and 0 is the log `default`.
    LogId(u32), "l{}";
    /// Identifies a node: a server, a storage node, or both. Each shard of a process has its own id.
    NodeId(u32), "node {}";
    /// Identifies a client instance. Chosen at random when the client starts.
    ClientId(u64), "c{:016x}";
    /// A transaction's offset in its partition, counted from 0 without gaps.
    TransactionId(u64), "{}";
    /// A random id that a partition gets when it is created. A replica only answers requests with its own creation id.
    CreationId(u64), "{:016x}";
    /// A random id that a journal gets when it is formatted. A wiped disk therefore has a new id.
    StorageId(u64), "{:016x}";
    /// The random id of an archive. Marks that were recorded for one archive do not apply to another.
    ArchiveId(u64), "{:016x}";
    /// Identifies a cluster. Nodes refuse data and requests that carry another cluster's key.
    ClusterKey(u64), "{:016x}";
    /// The version of a partition's assignment to a server.
    Generation(u64), "g{}";
    /// The increasing number in a [`SessionId`], comparable to a Raft term.
    Epoch(u64), "e{}";
    /// Numbers one client's mounts of one partition: only its newest counts.
    MountId(u64), "m{}";
    /// Counts how often a journal was opened.
    Incarnation(u64), "i{}";
    /// Counts the checkpoints of a journal.
    CheckpointNumber(u64), "{}";
    /// Identifies a branch of a partition's log after a recovery by force. 0 is the original log.
    Fork(u64), "{:x}";
}

impl ClusterKey {
    /// The key of the cluster with this name.
    pub fn named(name: &str) -> Self {
        // The same hash as `LockId::new(name, 0)`.
        Self(stable_hash(name.bytes().chain([0]).chain(0_u64.to_le_bytes())))
    }
}

/// The log that every cluster has, and that is meant where none is named.
pub const DEFAULT_LOG: &str = "default";

/// The distance between the node ids of a process's shards. The first shard's id is lower than this.
pub const SHARD_NUMBERS: u32 = 1000;

impl NodeId {
    /// Returns the node id of `shard`, counted from 0, in the process whose first shard is this node.
    ///
    /// ```
    /// use waltz_protocol::id::NodeId;
    ///
    /// assert_eq!([0, 1, 2].map(|shard| NodeId(3).of_shard(shard)), [3, 1003, 2003].map(NodeId));
    /// ```
    #[must_use]
    pub fn of_shard(self, shard: u32) -> Self {
        Self(self.0 + shard * SHARD_NUMBERS)
    }

    /// Returns the short form that session ids and transcripts use, such as `n3`.
    pub fn short(self) -> String {
        format!("n{}", self.0)
    }
}

/// One partition of one of the cluster's logs; transactions and locks are scoped to it.
///
/// The lowest 14 bits are the partition's number within its log, and the other bits are the [`LogId`]. So the
/// partitions of the log `default` are 0, 1, 2 and so on. A client uses one log, and refers to partitions only by their
/// numbers within it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PartitionId(pub u32);

impl PartitionId {
    /// The internal partition that stores the cluster metadata. Applications can't use it.
    pub const RECORD: Self = Self(u32::MAX);
    /// How many partitions a log can number.
    const NUMBERS: u32 = 1 << 14;

    /// Returns the id of partition `number` of `log`. An out-of-range number gives an id that no partition has.
    pub fn of(log: LogId, number: u32) -> Self {
        Self(log.0 * Self::NUMBERS + number.min(Self::NUMBERS - 1))
    }

    /// Returns the log that this partition belongs to.
    pub fn log(self) -> LogId {
        LogId(self.0 / Self::NUMBERS)
    }

    /// Returns the partition's number within its log, which is the id that clients use.
    #[must_use]
    pub fn within_log(self) -> Self {
        Self(self.0 % Self::NUMBERS)
    }
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.log() {
            LogId::DEFAULT => write!(f, "p{}", self.0),
            _ if *self == Self::RECORD => f.write_str("record"),
            log => write!(f, "{log}/p{}", self.within_log().0),
        }
    }
}

/// The error for text that can't be parsed as a partition id.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0:?} is not a partition; write p0, or l2/p0 for a partition of a named log")]
pub struct NotAPartition(String);

impl FromStr for PartitionId {
    type Err = NotAPartition;

    fn from_str(text: &str) -> Result<Self, NotAPartition> {
        let read = || {
            let (log, number) = match text.split_once('/') {
                Some((log, number)) => (LogId(log.strip_prefix('l')?.parse().ok()?), number),
                None => (LogId::DEFAULT, text),
            };
            let is_bare = log != LogId::DEFAULT;
            let number = number.strip_prefix('p').or(is_bare.then_some(number))?.parse().ok()?;
            let partition = (log <= LogId::LAST).then(|| Self::of(log, number))?;
            (partition.within_log().0 == number).then_some(partition)
        };
        read().ok_or_else(|| NotAPartition(text.to_owned()))
    }
}

impl Default for LogId {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl LogId {
    /// The log that every cluster has.
    pub const DEFAULT: Self = Self(0);
    /// The highest possible log id.
    pub const LAST: Self = Self((1 << 18) - 2);
}

impl TransactionId {
    /// The first id of every partition.
    pub const FIRST: Self = Self(0);

    /// The id right after this one.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The mark that includes this id and everything before it.
    pub fn mark(self) -> Mark {
        Mark(self.0 + 1)
    }
}

/// An inclusive mark in a partition's log: everything up to an id, or nothing at all.
///
/// ```
/// use waltz_protocol::id::{Mark, TransactionId};
/// assert_eq!(Mark::NONE.next(), TransactionId(0));
/// assert_eq!(Mark::at(TransactionId(7)).id(), Some(TransactionId(7)));
/// assert!(Mark::NONE < Mark::at(TransactionId(0)));
/// ```
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Mark(u64);

impl Mark {
    /// The mark that includes no transaction.
    pub const NONE: Self = Self(0);

    /// Everything up to and including `id`.
    pub fn at(id: TransactionId) -> Self {
        id.mark()
    }

    /// Everything before `next`.
    pub fn before(next: TransactionId) -> Self {
        Self(next.0)
    }

    /// The last id included, if any.
    pub fn id(self) -> Option<TransactionId> {
        self.0.checked_sub(1).map(TransactionId)
    }

    /// The first id not included.
    pub fn next(self) -> TransactionId {
        TransactionId(self.0)
    }

    /// Whether `id` is at or before this mark.
    pub fn includes(self, id: TransactionId) -> bool {
        id.0 < self.0
    }

    /// How many ids are included.
    pub fn count(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id() {
            Some(id) => id.fmt(f),
            None => f.write_str("none"),
        }
    }
}

/// Identifies a session: the period in which one server leads a partition, like a term in Raft. Ids are ordered by
/// `epoch`, then `server`, then `nonce`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId {
    /// Higher than the epoch of every earlier session that the server knew of.
    pub epoch: Epoch,
    /// The node that leads the partition in this session.
    pub server: NodeId,
    /// Random for each session, so that a restarted server never resumes a session from before the restart.
    pub nonce: u64,
}

impl SessionId {
    /// What a replica stores and reports as its last joined session after it has discarded its log, while the replica
    /// set had this version. It is lower than the id of any session, because epochs start at 1.
    #[doc(hidden)]
    pub fn emptied(version: SetVersion) -> Self {
        Self { epoch: Epoch(0), server: NodeId(0), nonce: version.0 }
    }

    /// The inverse of [`Self::emptied`]. `None` for the id of a session.
    #[doc(hidden)]
    pub fn emptied_at(self) -> Option<SetVersion> {
        Some(SetVersion(self.nonce)).filter(|version| self == Self::emptied(*version))
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{:08x}", self.epoch, self.server.short(), self.nonce as u32)
    }
}

/// Uniquely identifies one attempt to append, like a producer id and sequence number in Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReqId {
    /// The client that sent the attempt.
    pub client: ClientId,
    /// The version of the partition's server assignment under which the attempt was sent.
    pub generation: Generation,
    /// The partition to append to.
    pub partition: PartitionId,
    /// The lower 32 bits count the client's attempts on this partition. The upper 32 bits are chosen at random whenever
    /// a mount becomes ready, so that clients that accidentally share a client id still have different ReqIds.
    pub sequence: u64,
}

impl fmt::Display for ReqId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}/{}", self.client, self.generation, self.partition, self.sequence)
    }
}

/// A member of a replica set: a node, and the disk that the node had when it was added.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The storage node.
    pub node: NodeId,
    /// The id of the node's journal. A node that restarts with another journal is a different member.
    pub storage: StorageId,
}

/// The most replicas of a partition, one that is being replaced beside its successor included.
pub const MAX_MEMBERS: usize = 8;

/// The replicas of a partition. A quorum is a majority of this set.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ReplicaSet(pub Vec<Member>);

impl ReplicaSet {
    /// How many replicas make a majority.
    pub fn quorum(&self) -> usize {
        self.0.len() / 2 + 1
    }

    /// Whether exactly this node with exactly this disk is a replica.
    #[inline]
    pub fn contains(&self, member: Member) -> bool {
        self.0.contains(&member)
    }

    /// Whether the set is valid: not empty, not too large, and without duplicates.
    pub fn is_sound(&self) -> bool {
        let distinct: BTreeSet<_> = self.0.iter().collect();
        (1..=MAX_MEMBERS).contains(&self.0.len()) && distinct.len() == self.0.len()
    }

    /// Returns a copy of this set with `member` added.
    pub fn with(&self, member: Member) -> Self {
        Self(self.0.iter().copied().chain([member]).collect())
    }

    /// Returns a copy of this set without `member`.
    pub fn without(&self, member: Member) -> Self {
        Self(self.0.iter().copied().filter(|other| *other != member).collect())
    }

    /// The nodes of the set.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.0.iter().map(|member| member.node)
    }
}

/// A position in a log, given by the last record and the last membership change before it.
///
/// Within one log, neither field decreases from one position to a later one.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Position {
    /// The last record.
    pub last: Mark,
    /// The last change of the replica set.
    pub version: SetVersion,
}

/// The version of a partition's replica set. It starts at 0 and increases with each membership change.
///
/// The lower 24 bits count changes, and the upper 40 bits are the log's [`Fork`]. A recovery by force picks a greater
/// fork and restarts the count at 0. So a version also identifies the branch of the log, and a later set always has a
/// greater version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SetVersion(pub u64);

impl Default for SetVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl SetVersion {
    /// The set a partition is created with.
    pub const FIRST: Self = Self(0);

    const FORK_BITS: u32 = 40;
    const COUNT_BITS: u32 = 64 - Self::FORK_BITS;

    /// The version of the next change.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns the first version of a new fork, or `None` if the fork numbers are exhausted. `random` distinguishes
    /// independent forks of the same log.
    pub fn forked(self, random: u32) -> Option<Self> {
        let fork = self.fork().0 + 1 + u64::from(random);
        (fork < 1 << Self::FORK_BITS).then_some(Self(fork << Self::COUNT_BITS))
    }

    /// Returns the fork that this version belongs to.
    pub fn fork(self) -> Fork {
        Fork(self.0 >> Self::COUNT_BITS)
    }

    /// Whether this version can directly follow `before`: it is the next version, or the first of a new fork.
    pub fn follows(self, before: Self) -> bool {
        self.forks(before) || before.0.checked_add(1) == Some(self.0)
    }

    /// Whether this version starts a new fork when it directly follows `before`.
    pub fn forks(self, before: Self) -> bool {
        self.fork() > before.fork() && self.count() == 0
    }

    fn count(self) -> u64 {
        self.0 & ((1 << Self::COUNT_BITS) - 1)
    }
}

impl fmt::Display for SetVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.fork() {
            Fork::NONE => write!(f, "v{}", self.count()),
            fork => write!(f, "v{} of fork {fork}", self.count()),
        }
    }
}

impl Default for Fork {
    fn default() -> Self {
        Self::NONE
    }
}

impl Fork {
    /// The log as it was created.
    pub const NONE: Self = Self(0);
}

impl CreationId {
    /// Returns the identity of the partition's log after `fork`. Clients, consumers and archives use this identity,
    /// while replicas continue to use the original creation id.
    #[must_use]
    pub fn forked(self, fork: Fork) -> Self {
        match fork {
            Fork::NONE => self,
            Fork(fork) => Self(stable_hash([self.0, fork].into_iter().flat_map(u64::to_le_bytes))),
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.last, self.version)
    }
}

/// Consecutive records, both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct IdRange {
    /// The first.
    pub first: TransactionId,
    /// The last; not before the first.
    pub last: TransactionId,
}

impl IdRange {
    /// Whether the range has this id.
    #[inline]
    pub fn contains(self, id: TransactionId) -> bool {
        self.first <= id && id <= self.last
    }
}

impl fmt::Display for IdRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..={}", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_flag_of_an_emptied_replica_keeps_its_meaning() {
        let stored = SessionId { epoch: Epoch(0), server: NodeId(0), nonce: 7 };
        assert_eq!(stored.emptied_at(), Some(SetVersion(7)));
        assert_eq!(SessionId { epoch: Epoch(1), ..stored }.emptied_at(), None);
    }

    #[test]
    fn a_fork_is_greater_than_all_sets_before_it_and_counts_from_0() {
        let before = SetVersion(17);
        let [one, other] = [0, 5].map(|random| before.forked(random).expect("there is room"));
        assert!(before < one && one < other && one.forks(before) && one.follows(before));
        assert_eq!((one.fork(), other.fork(), before.fork()), (Fork(1), Fork(6), Fork::NONE));
        assert!(one.next().follows(one) && !one.next().follows(before) && !one.next().forks(one));
        assert!(!before.follows(before) && !before.follows(one) && !one.follows(other));
        assert!(SetVersion(18).follows(before) && !SetVersion(19).follows(before));
        assert!(!SetVersion(0).follows(SetVersion(u64::MAX)));
        assert_eq!([before, one.next()].map(|set| set.to_string()), ["v17", "v1 of fork 1"]);
    }

    #[test]
    fn a_log_forks_many_times_and_then_no_more() {
        let forks = std::iter::successors(Some(SetVersion::FIRST), |set| set.forked(u32::MAX));
        let forks: Vec<_> = forks.collect();
        assert_eq!(forks.len(), 256);
        assert!(forks.windows(2).all(|pair| pair[1].forks(pair[0])));
    }

    #[test]
    fn each_fork_gives_a_log_another_name() {
        let creation = CreationId(7);
        assert_eq!(creation.forked(Fork::NONE), creation);
        let names: BTreeSet<_> = (0..100).map(|fork| creation.forked(Fork(fork))).collect();
        assert_eq!(names.len(), 100);
        // Databases keep it.
        assert_eq!(creation.forked(Fork(1)), CreationId(7907411941948481282));
    }

    #[test]
    fn partitions_are_read_as_they_are_written() {
        for partition in [PartitionId(0), PartitionId(17), PartitionId::of(LogId(2), 3)] {
            assert_eq!(partition.to_string().parse(), Ok(partition));
        }
        assert_eq!("l2/3".parse(), Ok(PartitionId::of(LogId(2), 3)), "as people write it");
        for text in
            ["", "0", "p", "px", "l1", "l1/", "l0/0", "l1/p99999", "l4294967295/p0", "record"]
        {
            assert!(text.parse::<PartitionId>().is_err(), "{text}");
        }
    }
}
