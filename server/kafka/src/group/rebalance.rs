//! The state machine of one group's members: Kafka's classic rebalance protocol.
//!
//! ```text
//!            a member joins, leaves or expires           all have joined, or the timeout
//!   Stable ───────────────────────────────────▶ Joining ────────────────────────────────▶ Syncing
//!      ▲                                           ▲─────── the members change again ────────┤
//!      └──────────────────────────── the leader sends the assignment ────────────────────────┘
//! ```
//!
//! Join and sync requests may have to wait. Each has a ticket, and gets exactly one reply unless it is refused at once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use waltz_core::planted::Planted;
use waltz_core::time::Time;

use super::{Join, JoinOutcome, Joined, MemberName, Membership};
use crate::error::{ErrorCode, Result};
use crate::planted::KafkaBug;
use crate::wire::groups::{Description, MemberDescription};

const SESSION_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(1800);
const MAX_MEMBERS: usize = 1000;
const MAX_PROTOCOLS: usize = 16;
/// What a member, an id or a name costs in memory besides its text.
pub(super) const ITEM_BYTES: usize = 128;

pub(super) type Ticket = u64;

/// One step's inputs from the environment, and its replies to waiting requests.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) now: Time,
    /// Fresh random bits, for a member id or a term.
    pub(super) random: u64,
    pub(super) planted: Planted,
    pub(super) joined: Vec<(Ticket, Result<JoinOutcome>)>,
    pub(super) synced: Vec<(Ticket, Result<Bytes>)>,
}

impl Step {
    pub(super) fn new(now: Time, random: u64, planted: Planted) -> Self {
        Self { now, random, planted, joined: Vec::new(), synced: Vec::new() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Stable,
    Joining {
        deadline: Time,
    },
    Syncing {
        deadline: Time,
    },
}

#[derive(Debug)]
struct Member {
    request: Join,
    /// The memory of `request`.
    bytes: usize,
    heard: Time,
    joining: Option<Ticket>,
    syncing: Option<Ticket>,
    assignment: Bytes,
}

impl Join {
    fn bytes(&self) -> usize {
        let texts = [&self.client, &self.protocol_type]
            .into_iter()
            .chain(&self.member.instance)
            .chain(&self.topics);
        let protocols = self.protocols.iter().map(|(name, metadata)| name.len() + metadata.len());
        texts.map(String::len).chain(protocols).map(|bytes| ITEM_BYTES + bytes).sum()
    }

    fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, metadata)| metadata)
    }
}

impl Member {
    fn refuse_waiting(&mut self, step: &mut Step, code: ErrorCode) {
        step.joined.extend(self.joining.take().map(|ticket| (ticket, Err(code))));
        self.end_sync(step, Err(code));
    }

    fn end_sync(&mut self, step: &mut Step, result: Result<Bytes>) {
        if let Some(ticket) = self.syncing.take() {
            self.heard = step.now;
            step.synced.push((ticket, result));
        }
    }
}

/// The members of one group.
#[derive(Debug, Default)]
pub(super) struct Members {
    phase: Phase,
    generation: i32,
    protocol: String,
    leader: String,
    members: BTreeMap<String, Member>,
    /// The ids that were handed out and have not joined yet, with their expiry.
    invited: BTreeMap<String, Time>,
}

impl Members {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether a consumer has ever joined.
    pub(super) fn was_joined(&self) -> bool {
        self.generation > 0
    }

    pub(super) fn bytes(&self) -> usize {
        let members = self.members.values().map(|member| member.bytes + member.assignment.len());
        members.sum::<usize>() + 2 * ITEM_BYTES * self.invited.len()
    }

    /// The bytes that a join adds at most. A member that joins again replaces its earlier request.
    pub(super) fn growth_by_join(&self, request: &Join) -> usize {
        let replaced = self.members.get(&request.member.id).map_or(0, |member| member.bytes);
        request.bytes().saturating_sub(replaced)
    }

    /// The bytes that the leader's assignments add at most, which replace those of the last generation.
    pub(super) fn growth_by_sync(&self, assignments: &[(String, Bytes)]) -> usize {
        let new: usize = assignments.iter().map(|(_, assignment)| assignment.len()).sum();
        new.saturating_sub(self.members.values().map(|member| member.assignment.len()).sum())
    }

    pub(super) fn topics(&self) -> BTreeSet<String> {
        let all: BTreeSet<_> =
            self.members.values().flat_map(|member| &member.request.topics).collect();
        all.into_iter().cloned().collect()
    }

    pub(super) fn subscribes_to(&self, topic: &str) -> bool {
        self.members.values().any(|member| member.request.topics.contains(topic))
    }

    /// Whether this id was handed out here, and has not expired.
    pub(super) fn has_id(&self, id: &str) -> bool {
        self.members.contains_key(id) || self.invited.contains_key(id)
    }

    pub(super) fn has(&self, name: &MemberName) -> bool {
        self.has_id(&name.id) || self.static_member(name).is_some()
    }

    pub(super) fn join(
        &mut self,
        step: &mut Step,
        ticket: Ticket,
        mut request: Join,
    ) -> Result<()> {
        if !SESSION_TIMEOUTS.contains(&request.session_timeout) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        let is_new = request.member.id.is_empty();
        let previous = match self.static_member(&request.member) {
            restarted if is_new => restarted,
            None if self.invited.contains_key(&request.member.id) => None,
            _ => Some(self.member(&request.member)?.request.member.id.clone()),
        };
        self.check_protocols(&request, previous.as_ref())?;
        if is_new {
            if previous.is_none() && self.members.len() + self.invited.len() >= MAX_MEMBERS {
                return Err(ErrorCode::GroupMaxSizeReached);
            }
            let prefix = request.member.instance.as_ref().unwrap_or(&request.client);
            request.member.id = format!("{prefix:.100}-{:016x}", step.random);
            if request.needs_id_first && request.member.instance.is_none() {
                self.invited.insert(request.member.id.clone(), step.now + request.session_timeout);
                step.joined.push((ticket, Ok(JoinOutcome::RetryAs(request.member.id))));
                return Ok(());
            }
        }
        let id = request.member.id.clone();
        self.invited.remove(&id);
        let mut previous = previous.and_then(|id| self.members.remove(&id));
        let keeps_generation =
            previous.as_ref().is_some_and(|Member { request: before, .. }| match self.phase {
                // A static member has restarted.
                Phase::Stable if is_new => {
                    before.topics == request.topics && request.metadata(&self.protocol).is_some()
                }
                // The leader joins again when the partitions of a topic have changed.
                Phase::Stable => before.protocols == request.protocols && id != self.leader,
                Phase::Syncing { .. } => before.protocols == request.protocols && !is_new,
                Phase::Joining { .. } => false,
            });
        if let Some(previous) = &mut previous {
            previous.refuse_waiting(
                step,
                if is_new { ErrorCode::FencedInstanceId } else { ErrorCode::RebalanceInProgress },
            );
        }
        let was_leader =
            previous.as_ref().is_some_and(|previous| previous.request.member.id == self.leader);
        let assignment = previous.map(|previous| previous.assignment).unwrap_or_default();
        let bytes = request.bytes();
        let joining = (!keeps_generation).then_some(ticket);
        self.members.insert(
            id.clone(),
            Member { request, bytes, heard: step.now, joining, syncing: None, assignment },
        );
        // A restarted leader is told its old id as the leader's, so it does not compute an assignment that nobody gets.
        if keeps_generation {
            step.joined.push((ticket, Ok(self.joined(&id))));
        }
        if was_leader {
            self.leader = id;
        }
        if !keeps_generation {
            self.rebalance(step);
        }
        Ok(())
    }

    /// Checks that the members would still have an assignor in common.
    fn check_protocols(&self, request: &Join, replaced: Option<&String>) -> Result<()> {
        let others = || {
            self.members.iter().filter(|(id, _)| Some(*id) != replaced).map(|(_, one)| &one.request)
        };
        let fits = !request.protocol_type.is_empty()
            && request.protocols.len() <= MAX_PROTOCOLS
            && others().all(|other| other.protocol_type == request.protocol_type)
            && request
                .protocols
                .iter()
                .any(|(name, _)| others().all(|other| other.metadata(name).is_some()));
        fits.then_some(()).ok_or(ErrorCode::InconsistentGroupProtocol)
    }

    pub(super) fn sync(
        &mut self,
        step: &mut Step,
        ticket: Ticket,
        who: &Membership,
        assignments: Vec<(String, Bytes)>,
    ) -> Result<()> {
        self.heartbeat(step, who)?;
        let member = self.member(&who.member)?;
        member.refuse_waiting(step, ErrorCode::RebalanceInProgress);
        member.syncing = Some(ticket);
        if self.phase != Phase::Stable && who.member.id == self.leader {
            self.members.values_mut().for_each(|member| member.assignment = Bytes::new());
            for (id, assignment) in assignments {
                self.members.entry(id).and_modify(|member| member.assignment = assignment);
            }
            self.phase = Phase::Stable;
        }
        if self.phase == Phase::Stable {
            self.members
                .values_mut()
                .for_each(|member| member.end_sync(step, Ok(member.assignment.clone())));
        }
        Ok(())
    }

    pub(super) fn heartbeat(&mut self, step: &Step, who: &Membership) -> Result<()> {
        self.hear(step, who)?;
        match self.phase {
            Phase::Joining { .. } => Err(ErrorCode::RebalanceInProgress),
            Phase::Stable | Phase::Syncing { .. } => Ok(()),
        }
    }

    /// Checks that a member may commit. It may while the group is joining, when it gives up its partitions.
    pub(super) fn check_commit(&mut self, step: &Step, who: &Membership) -> Result<()> {
        if who.generation < 0 && self.is_empty()
            || step.planted.has(KafkaBug::CommitOfOldGeneration)
        {
            return Ok(());
        }
        self.hear(step, who)?;
        match self.phase {
            Phase::Syncing { .. } => Err(ErrorCode::RebalanceInProgress),
            Phase::Stable | Phase::Joining { .. } => Ok(()),
        }
    }

    pub(super) fn leave(&mut self, step: &mut Step, name: &MemberName) -> Result<()> {
        let id = match self.static_member(name) {
            // An operator removes a static member by its instance id alone.
            Some(id) if name.id.is_empty() => id,
            _ if self.invited.remove(&name.id).is_some() => return Ok(()),
            _ => self.member(name)?.request.member.id.clone(),
        };
        self.expel(step, |member| member.request.member.id == id);
        Ok(())
    }

    /// Expels the members whose session has expired, and those that a rebalance has waited for in vain.
    pub(super) fn expire(&mut self, step: &mut Step) {
        let now = step.now;
        self.invited.retain(|_, expiry| *expiry > now);
        let is_overdue = matches!(self.phase, Phase::Joining { deadline } | Phase::Syncing { deadline } if deadline <= now);
        let has_sessions = !step.planted.has(KafkaBug::KeepSilentMember);
        self.expel(step, |member| {
            let is_silent = has_sessions && member.heard + member.request.session_timeout <= now;
            member.joining.or(member.syncing).is_none() && (is_overdue || is_silent)
        });
    }

    pub(super) fn expel_all(&mut self, step: &mut Step) {
        self.expel(step, |_| true);
    }

    fn expel(&mut self, step: &mut Step, is_expelled: impl Fn(&Member) -> bool) {
        let before = self.members.len();
        for (_, mut member) in self.members.extract_if(.., |_, member| is_expelled(member)) {
            member.refuse_waiting(step, ErrorCode::UnknownMemberId);
        }
        if self.members.len() < before {
            self.rebalance(step);
        }
    }

    /// Begins a rebalance unless one is collecting members, and begins the next generation once all have joined.
    fn rebalance(&mut self, step: &mut Step) {
        let timeouts = self
            .members
            .values()
            .map(|member| member.request.rebalance_timeout.max(*SESSION_TIMEOUTS.start()));
        let deadline = step.now + timeouts.max().unwrap_or_default();
        if !matches!(self.phase, Phase::Joining { .. }) {
            self.phase = Phase::Joining { deadline };
            self.members
                .values_mut()
                .for_each(|member| member.end_sync(step, Err(ErrorCode::RebalanceInProgress)));
        }
        if self.members.values().any(|member| member.joining.is_none()) {
            return;
        }
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.protocol = self.vote().unwrap_or_default();
        assert!(
            self.members.values().all(|member| member.request.metadata(&self.protocol).is_some()),
            "the members have an assignor in common"
        );
        self.phase = if self.is_empty() { Phase::Stable } else { Phase::Syncing { deadline } };
        if !self.members.contains_key(&self.leader) {
            self.leader = self.members.keys().next().cloned().unwrap_or_default();
        }
        let replies = self
            .members
            .iter()
            .filter_map(|(id, member)| Some((member.joining?, Ok(self.joined(id)))));
        step.joined.extend(replies);
        for member in self.members.values_mut() {
            member.joining = None;
            member.heard = step.now;
        }
    }

    /// Each member votes for its favourite among the assignors that all support.
    fn vote(&self) -> Option<String> {
        let requests = || self.members.values().map(|member| &member.request);
        let names = requests().next()?.protocols.iter().map(|(name, _)| name);
        let common =
            names.filter(|name| requests().all(|request| request.metadata(name).is_some()));
        let mut votes: BTreeMap<_, usize> = common.map(|name| (name, 0)).collect();
        for request in requests() {
            let (favourite, _) =
                request.protocols.iter().find(|(name, _)| votes.contains_key(name))?;
            *votes.entry(favourite).or_default() += 1;
        }
        votes.into_iter().max_by_key(|(_, count)| *count).map(|(name, _)| name.clone())
    }

    fn joined(&self, id: &str) -> JoinOutcome {
        let listed = self.members.values().take_while(|_| id == self.leader);
        JoinOutcome::Joined(Joined {
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            member: id.to_owned(),
            members: listed
                .map(|member| (member.request.member.clone(), self.metadata(member)))
                .collect(),
        })
    }

    fn metadata(&self, member: &Member) -> Bytes {
        member.request.metadata(&self.protocol).cloned().unwrap_or_default()
    }

    /// Returns the id of the member that has this name's instance id now.
    fn static_member(&self, name: &MemberName) -> Option<String> {
        name.instance.as_ref()?;
        let found =
            self.members.iter().find(|(_, member)| member.request.member.instance == name.instance);
        found.map(|(id, _)| id.clone())
    }

    fn member(&mut self, name: &MemberName) -> Result<&mut Member> {
        if self.static_member(name).is_some_and(|id| id != name.id) {
            return Err(ErrorCode::FencedInstanceId);
        }
        self.members.get_mut(&name.id).ok_or(ErrorCode::UnknownMemberId)
    }

    /// Renews the session of a member of the current generation.
    fn hear(&mut self, step: &Step, who: &Membership) -> Result<()> {
        let is_current = who.generation == self.generation;
        let member = self.member(&who.member)?;
        is_current.then(|| member.heard = step.now).ok_or(ErrorCode::IllegalGeneration)
    }

    pub(super) fn describe(&self) -> Description {
        let state = match self.phase {
            Phase::Stable if self.is_empty() => "Empty",
            Phase::Stable => "Stable",
            Phase::Joining { .. } => "PreparingRebalance",
            Phase::Syncing { .. } => "CompletingRebalance",
        };
        let is_stable = self.phase == Phase::Stable;
        let members = self.members.values().map(|member| MemberDescription {
            name: member.request.member.clone(),
            client: member.request.client.clone(),
            host: member.request.host.clone(),
            metadata: if is_stable { self.metadata(member) } else { Bytes::new() },
            assignment: member.assignment.clone(),
        });
        let protocol_type =
            self.members.values().next().map_or("consumer", |one| &one.request.protocol_type);
        Description {
            state,
            protocol_type: protocol_type.to_owned(),
            protocol: if is_stable { self.protocol.clone() } else { String::new() },
            members: members.collect(),
        }
    }
}
