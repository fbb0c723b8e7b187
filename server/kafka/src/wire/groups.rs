//! The requests and answers of a group coordinator, apart from their encoding.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

/// Identifies a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberName {
    /// The id that the coordinator gave it. Empty before it has joined.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
}

/// A consumer's claim to be a member. A consumer that assigns partitions to itself has generation -1 and no name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// The last rebalance in which it took part.
    pub generation: i32,
    /// The member.
    pub member: MemberName,
}

/// A JoinGroup request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Join {
    /// The member.
    pub member: MemberName,
    /// Its `client.id`.
    pub client: String,
    /// The address that it connects from.
    pub host: String,
    /// Whether a new member gets its id before it joins, so that a retry adds no second member (KIP-394).
    pub needs_id_first: bool,
    /// How long it may be silent before it is expelled.
    pub session_timeout: Duration,
    /// How long a rebalance waits for it.
    pub rebalance_timeout: Duration,
    /// The kind of group, usually `consumer`.
    pub protocol_type: String,
    /// Its assignors with their metadata, in the order of preference.
    pub protocols: Vec<(String, Bytes)>,
    /// The topics that it subscribes to.
    pub topics: BTreeSet<String>,
}

/// The answer to a [`Join`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinOutcome {
    /// The consumer is a member of this generation.
    Joined(Joined),
    /// The consumer must join again with this id.
    RetryAs(String),
}

/// What a member learns of a generation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Joined {
    /// The generation.
    pub generation: i32,
    /// The chosen assignor.
    pub protocol: String,
    /// The id of the member that assigns the partitions.
    pub leader: String,
    /// The member's own id.
    pub member: String,
    /// For the leader, all members with their metadata.
    pub members: Vec<(MemberName, Bytes)>,
}

/// An offset as consumers commit and fetch it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offset {
    /// The next record to read.
    pub offset: i64,
    /// The leader epoch of the last record read, or -1.
    pub epoch: i32,
    /// The consumer's own text.
    pub metadata: String,
}

/// A group as admin tools see it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Description {
    pub(crate) state: &'static str,
    pub(crate) protocol_type: String,
    pub(crate) protocol: String,
    pub(crate) members: Vec<MemberDescription>,
}

impl Description {
    /// Shows two groups with one name as one. A group without members adds nothing.
    pub(crate) fn merge(&mut self, other: Self) {
        match self.members.is_empty() {
            true => *self = other,
            false => self.members.extend(other.members),
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct MemberDescription {
    pub(crate) name: MemberName,
    pub(crate) client: String,
    pub(crate) host: String,
    pub(crate) metadata: Bytes,
    pub(crate) assignment: Bytes,
}
