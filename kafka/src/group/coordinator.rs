//! The state machine of all groups of one listener. It bounds their memory, and decides who may write offsets.
//!
//! A write gets its fencing token in the step that checks its sender's membership, and the cluster refuses a write
//! after one with a later token. Reading offsets is a write, too. So once a partition's new owner has read its offset,
//! no commit of an earlier owner can be stored, however long it was delayed.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_client::CreationId;
use waltz_core::cluster::kafka::FencingToken;
use waltz_core::planted::PlantedBug;
use waltz_core::time::Time;

use super::Membership;
use super::rebalance::{ITEM_BYTES, Members, Step};
use crate::error::{ErrorCode, Result};

/// The memory for all groups.
const MAX_BYTES: usize = 64 << 20;
/// What a group without members costs.
const GROUP_BYTES: usize = 2 << 10;
/// How long a group without members stays in memory.
const IDLE: Duration = Duration::from_secs(60);
/// How often groups without requests are checked for expiry.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The purpose of a write to a group's offsets.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose<'a> {
    Read,
    Commit(&'a Membership),
    Delete,
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) members: Members,
    /// The token of the last write.
    token: FencingToken,
    /// The topics whose offsets this term has taken over, with the identities that their partitions had then.
    topics: BTreeMap<String, Vec<CreationId>>,
    used: Time,
}

impl Group {
    fn bytes(&self) -> usize {
        let topics = self.topics.values().map(|logs| ITEM_BYTES + size_of_val(&logs[..]));
        GROUP_BYTES + self.members.bytes() + topics.sum::<usize>()
    }

    fn next_token(&mut self) -> FencingToken {
        self.token.sequence += 1;
        self.token
    }

    fn permit(&mut self, step: &Step, topic: &str, purpose: Purpose<'_>) -> Result<()> {
        match purpose {
            Purpose::Commit(who) => self.members.check_commit(step, who),
            Purpose::Delete if self.members.topics().contains(topic) => {
                Err(ErrorCode::GroupSubscribedToTopic)
            }
            Purpose::Read | Purpose::Delete => Ok(()),
        }
    }

    /// Returns the token for a write, and whether this term has taken the topic's offsets over already. `logs` are the
    /// current identities of the topic's partitions.
    pub(super) fn begin_write(
        &mut self,
        step: &mut Step,
        topic: &str,
        logs: &[CreationId],
        purpose: Purpose<'_>,
    ) -> Result<(FencingToken, bool)> {
        if let Some(known) = self.topics.get_mut(topic) {
            if known.iter().zip(logs).any(|(known, now)| known != now) {
                // The members' positions may be in the old log, and a commit without an epoch would not say so.
                self.members.expel_all(step);
                known.clear();
            }
            known.extend(logs.iter().skip(known.len()));
        }
        self.permit(step, topic, purpose)?;
        Ok((self.next_token(), self.topics.contains_key(topic)))
    }

    pub(super) fn has_taken_over(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    pub(super) fn on_taken_over(
        &mut self,
        token: FencingToken,
        topic: &str,
        logs: Vec<CreationId>,
    ) {
        if token.term == self.token.term {
            self.topics.entry(topic.to_owned()).or_insert(logs);
        }
    }

    /// Another coordinator has written the offsets, so its members may have consumed what these members own.
    pub(super) fn on_fenced(&mut self, step: &mut Step, token: FencingToken) {
        if token.term == self.token.term {
            if !step.planted.has(PlantedBug::KeepMembersWhenFenced) {
                self.members.expel_all(step);
            }
            self.token = FencingToken { term: step.random, sequence: 0 };
            self.topics.clear();
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Coordinator {
    groups: BTreeMap<String, Group>,
    bytes: usize,
    swept: Option<Time>,
}

impl Coordinator {
    /// Applies an input to a group, after its timeouts. The input may add up to `growth` bytes.
    pub(super) fn step<T>(
        &mut self,
        step: &mut Step,
        name: &str,
        growth: usize,
        input: impl FnOnce(&mut Group, &mut Step) -> Result<T>,
    ) -> Result<T> {
        self.sweep(step);
        let before = self.groups.get(name).map_or(0, Group::bytes);
        if (growth > 0 || before == 0) && self.bytes + growth > MAX_BYTES {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        let group = self.groups.entry(name.to_owned()).or_insert_with(|| Group {
            members: Members::default(),
            token: FencingToken { term: step.random, sequence: 0 },
            topics: BTreeMap::new(),
            used: step.now,
        });
        group.members.expire(step);
        let result = input(group, step);
        group.used = step.now;
        self.bytes = self.bytes - before + group.bytes();
        // A question about an unknown group leaves nothing behind.
        if group.bytes() == GROUP_BYTES && group.token.sequence == 0 && !group.members.was_joined()
        {
            self.unload(step, name);
        }
        result
    }

    /// Forgets a group. Its members have to join again.
    pub(super) fn unload(&mut self, step: &mut Step, name: &str) {
        if let Some(mut group) = self.groups.remove(name) {
            self.bytes -= group.bytes();
            group.members.expel_all(step);
        }
    }

    pub(super) fn all(&mut self, step: &mut Step) -> impl Iterator<Item = (&String, &Members)> {
        self.sweep(step);
        self.groups.iter().map(|(name, group)| (name, &group.members))
    }

    fn sweep(&mut self, step: &mut Step) {
        if self.swept.is_some_and(|swept| step.now.since(swept) < SWEEP_INTERVAL) {
            return;
        }
        self.groups.retain(|_, group| {
            group.members.expire(step);
            !group.members.is_empty() || step.now.since(group.used) < IDLE
        });
        (self.swept, self.bytes) = (Some(step.now), self.groups.values().map(Group::bytes).sum());
    }
}
