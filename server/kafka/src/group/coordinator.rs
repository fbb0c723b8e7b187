//! The state machine of all groups of one listener. It divides their memory, and decides who may write offsets.
//!
//! A write gets its fencing token in the step that checks its sender's membership, and the cluster refuses a write
//! after one with a later token. Reads write nothing, so they fence nobody. Instead, the coordinator notes the last
//! write of a topic's offsets before its members read them. If another coordinator writes after that, the members'
//! positions may be outdated, and they are expelled before they can commit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use waltz_client::CreationId;
use waltz_client::operator::LogId;
use waltz_core::cluster::kafka::{FencingToken, GroupAction};
use waltz_core::codec::hash::stable_hash;
use waltz_core::time::{Time, WallTime};

use super::Membership;
use super::rebalance::{ITEM_BYTES, Members, Step};
use crate::error::{ErrorCode, Result};
use crate::planted::KafkaBug;
use crate::tenant::{Tenant, room};

/// The memory for all groups.
const MAX_BYTES: usize = 64 << 20;
/// What a group without members costs.
const GROUP_BYTES: usize = 2 << 10;
/// How long a group without members stays in memory.
pub(super) const IDLE: Duration = Duration::from_secs(60);
/// How often groups without requests are checked for expiry.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// How often a group's heartbeats check whether its topics still have the same logs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The token and the log whose share of the memory a group uses. The log is `None` if it reads no existing topic.
pub(super) type Account = (Tenant, Option<LogId>);

/// A group's name, and the token that has begun it. Members with other tokens can join it (`scope.rs`).
pub(super) type GroupId<'a> = (&'a str, Tenant);

/// The purpose of a write to a group's offsets.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose<'a> {
    Commit(&'a Membership),
    Delete,
    /// Records that the group is in use at this time.
    Renew(WallTime),
    /// Deletes the offsets of an unused group, if this is still their last write.
    Expire(FencingToken),
}

/// What the cluster metadata has of one topic and a group's offsets in it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observed<'a> {
    pub(super) topic: &'a str,
    /// The identities of the topic's partitions.
    pub(super) logs: &'a [CreationId],
    /// The last write of the offsets.
    pub(super) token: Option<FencingToken>,
}

/// The state of a topic on which the members' positions are based.
#[derive(Debug)]
struct Baseline {
    partitions: usize,
    /// A hash of the identities of these partitions.
    logs: u64,
    token: Option<FencingToken>,
}

fn hash(logs: &[CreationId]) -> u64 {
    stable_hash(logs.iter().flat_map(|log| log.0.to_le_bytes()))
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) members: Members,
    account: Account,
    /// The token of the last write.
    token: FencingToken,
    /// By topic. They are dropped with the last member.
    baselines: BTreeMap<String, Baseline>,
    used: Time,
    /// When a heartbeat last compared the baselines with the topics.
    checked: Time,
    /// Whether it has had members or commits since [`Coordinator::take_active`].
    is_active: bool,
}

impl Group {
    fn new(step: &Step) -> Self {
        Self {
            members: Members::default(),
            account: Account::default(),
            token: FencingToken { term: step.random, sequence: 0 },
            baselines: BTreeMap::new(),
            used: step.now,
            checked: step.now,
            is_active: false,
        }
    }

    /// Whether this group has made the write with this token.
    pub(super) fn has_written(&self, token: FencingToken) -> bool {
        token.term == self.token.term
    }

    fn bytes(&self) -> usize {
        GROUP_BYTES + self.members.bytes() + ITEM_BYTES * self.baselines.len()
    }

    fn expire(&mut self, step: &mut Step) {
        self.members.expire(step);
        self.note_members();
    }

    fn note_members(&mut self) {
        match self.members.is_empty() {
            true => self.baselines.clear(),
            false => self.is_active = true,
        }
    }

    fn expel_all(&mut self, step: &mut Step) {
        self.members.expel_all(step);
        self.baselines.clear();
    }

    /// Whether there are members, and they have no baseline in this topic yet.
    pub(super) fn lacks_baseline(&self, topic: &str) -> bool {
        !self.members.is_empty() && !self.baselines.contains_key(topic)
    }

    pub(super) fn set_baseline(&mut self, Observed { topic, logs, token }: Observed<'_>) {
        if self.lacks_baseline(topic) {
            let baseline = Baseline { partitions: logs.len(), logs: hash(logs), token };
            self.baselines.insert(topic.to_owned(), baseline);
        }
    }

    /// Returns the topics that this member's heartbeat should pass to [`Self::compare_logs`].
    pub(super) fn topics_to_check(&mut self, step: &Step, who: &Membership) -> Vec<String> {
        if step.now.since(self.checked) < CHECK_INTERVAL
            || self.members.heartbeat(step, who).is_err()
        {
            return Vec::new();
        }
        self.checked = step.now;
        self.baselines.keys().cloned().collect()
    }

    /// Expels the members if a partition has got another history. A member without leader epochs would otherwise keep
    /// its position. `logs` is empty while no log has the topic's name.
    pub(super) fn compare_logs(&mut self, step: &mut Step, topic: &str, logs: &[CreationId]) {
        let Some(known) = self.baselines.get_mut(topic).filter(|_| !logs.is_empty()) else {
            return;
        };
        if logs.get(..known.partitions).map(hash) == Some(known.logs) {
            known.partitions = logs.len();
            known.logs = hash(logs);
        } else if !step.planted.has(KafkaBug::KeepMembersOfReplacedLog) {
            tracing::warn!(
                "expelled the members of a Kafka group, because {topic} was forked, restored or replaced"
            );
            self.expel_all(step);
        }
    }

    pub(super) fn permit(&mut self, step: &Step, topic: &str, purpose: Purpose<'_>) -> Result<()> {
        match purpose {
            Purpose::Commit(who) => self.members.check_commit(step, who),
            Purpose::Delete if self.members.subscribes_to(topic) => {
                Err(ErrorCode::GroupSubscribedToTopic)
            }
            Purpose::Expire(_) if self.is_active => Err(ErrorCode::NonEmptyGroup),
            Purpose::Delete | Purpose::Renew(_) | Purpose::Expire(_) => Ok(()),
        }
    }

    /// Returns the token for a write, and the takeover that must come first if another term has written last.
    pub(super) fn begin_write(
        &mut self,
        step: &mut Step,
        observed: Observed<'_>,
        purpose: Purpose<'_>,
    ) -> Result<(FencingToken, Option<GroupAction>)> {
        let Observed { topic, logs, token: last } = observed;
        self.permit(step, topic, purpose)?;
        self.compare_logs(step, topic, logs);
        let is_own = last.is_some_and(|last| self.has_written(last));
        let is_fenced = !is_own && self.baselines.get(topic).is_some_and(|old| old.token != last);
        if is_fenced && !step.planted.has(KafkaBug::KeepMembersWhenFenced) {
            // The members of the other coordinator may have consumed what these members own.
            self.expel_all(step);
        }
        self.permit(step, topic, purpose)?;
        match purpose {
            Purpose::Commit(_) => {
                self.is_active = true;
                self.set_baseline(observed);
            }
            Purpose::Renew(now) => self.token.sequence = self.token.sequence.max(now.0),
            Purpose::Expire(unused) if !is_own && last != Some(unused) => {
                return Err(ErrorCode::NonEmptyGroup);
            }
            Purpose::Delete | Purpose::Expire(_) => {}
        }
        self.token.sequence += 1;
        Ok((self.token, (!is_own).then_some(GroupAction::TakeOver(last))))
    }
}

/// The bytes of all groups, by account.
#[derive(Debug, Default)]
struct Usage {
    total: usize,
    accounts: BTreeMap<Account, usize>,
}

impl Usage {
    fn add(&mut self, group: &Group) {
        let bytes = group.bytes();
        self.total += bytes;
        *self.accounts.entry(group.account).or_default() += bytes;
    }

    fn remove(&mut self, group: &Group) {
        let bytes = group.bytes();
        self.total -= bytes;
        if let Some(held) = self.accounts.remove(&group.account).filter(|held| *held > bytes) {
            self.accounts.insert(group.account, held - bytes);
        }
    }

    /// A token gets a share of the memory, and each of its logs a share of that.
    fn room(&self, step: &Step, account @ (tenant, _): Account) -> usize {
        let of_tenant = self.accounts.range((tenant, None)..).take_while(|(of, _)| of.0 == tenant);
        let held = of_tenant.map(|(_, bytes)| bytes).sum();
        let free = room(MAX_BYTES.saturating_sub(self.total), held, step.planted);
        room(free, self.accounts.get(&account).copied().unwrap_or(0), step.planted)
    }
}

#[derive(Debug, Default)]
pub(super) struct Coordinator {
    groups: BTreeMap<(String, Tenant), Group>,
    usage: Usage,
    swept: Option<Time>,
}

impl Coordinator {
    /// Applies an input that needs no more memory to a group, after its timeouts.
    pub(super) fn step<T>(
        &mut self,
        step: &mut Step,
        (name, founder): GroupId<'_>,
        input: impl FnOnce(&mut Group, &mut Step) -> T,
    ) -> T {
        self.sweep(step);
        let key = (name.to_owned(), founder);
        let known = self.groups.remove(&key).inspect(|group| self.usage.remove(group));
        let mut group = known.unwrap_or_else(|| Group::new(step));
        group.expire(step);
        let result = input(&mut group, step);
        group.note_members();
        group.used = step.now;
        // A question about an unknown group leaves nothing behind.
        if group.bytes() > GROUP_BYTES || group.token.sequence > 0 || group.members.was_joined() {
            self.usage.add(&group);
            self.groups.insert(key, group);
        }
        result
    }

    /// Applies an input that may create the group and add `growth` bytes to it. Returns `None` if they don't fit.
    /// A group keeps its account while it has members, and otherwise passes to `account`.
    pub(super) fn grow<T>(
        &mut self,
        step: &mut Step,
        id @ (name, founder): GroupId<'_>,
        account: Account,
        growth: usize,
        input: impl FnOnce(&mut Group, &mut Step) -> T,
    ) -> Option<T> {
        self.sweep(step);
        let (account, bytes) = match self.groups.get(&(name.to_owned(), founder)) {
            Some(group) if !group.members.is_empty() || group.account == account => {
                (group.account, growth)
            }
            Some(group) => (account, group.bytes() + growth),
            None => (account, GROUP_BYTES + growth),
        };
        (bytes <= self.usage.room(step, account)).then(|| {
            self.step(step, id, |group, step| {
                group.account = account;
                input(group, step)
            })
        })
    }

    /// Forgets a group. Its members have to join again.
    pub(super) fn unload(&mut self, step: &mut Step, (name, founder): GroupId<'_>) {
        if let Some(mut group) = self.groups.remove(&(name.to_owned(), founder)) {
            self.usage.remove(&group);
            group.expel_all(step);
        }
    }

    /// Returns the groups with this name, each with its founder.
    pub(super) fn named(&mut self, step: &mut Step, name: &str) -> Vec<(Tenant, &Group)> {
        self.sweep(step);
        let from_first = self.groups.range((name.to_owned(), Tenant::default())..);
        let named = from_first.take_while(|((other, _), _)| other == name);
        named.map(|((_, founder), group)| (*founder, group)).collect()
    }

    pub(super) fn all(&mut self, step: &mut Step) -> impl Iterator<Item = (GroupId<'_>, &Members)> {
        self.sweep(step);
        self.groups
            .iter()
            .map(|((name, founder), group)| ((name.as_str(), *founder), &group.members))
    }

    /// Returns the groups that have had members or commits since the last call, if that was less than [`IDLE`] ago.
    pub(super) fn take_active(&mut self, step: &mut Step) -> BTreeSet<String> {
        self.sweep(step);
        let active = self.groups.iter_mut().filter_map(|((name, _), group)| {
            let has_members = !group.members.is_empty();
            std::mem::replace(&mut group.is_active, has_members).then(|| name.clone())
        });
        active.collect()
    }

    fn sweep(&mut self, step: &mut Step) {
        if self.swept.is_some_and(|swept| step.now.since(swept) < SWEEP_INTERVAL) {
            return;
        }
        self.groups.retain(|_, group| {
            group.expire(step);
            !group.members.is_empty() || step.now.since(group.used) < IDLE
        });
        self.swept = Some(step.now);
        self.usage = Usage::default();
        self.groups.values().for_each(|group| self.usage.add(group));
    }
}
