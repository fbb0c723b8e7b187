//! Runs the coordinator's state machine: checks that a request is this listener's to answer and that its caller may
//! make it, and lets joins and syncs wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use waltz_client::operator::{LogId, NodeId};
use waltz_client::{Address, Planted};
use waltz_core::cluster::kafka::{GroupOffsets, KafkaView, MAX_GROUP_NAME, Selection};
use waltz_core::codec::hash::stable_hash;
use waltz_core::time::Time;
use waltz_runtime::{Clock, Runtime};

use super::coordinator::{Coordinator, Group, GroupId};
use super::rebalance::{Members, Step, Ticket};
use super::scope::{Visibility, visibility};
use super::{Join, JoinOutcome, MemberName, Membership};
use crate::caller::{Topics, including};
use crate::error::{ErrorCode, Result};
use crate::tenant::Tenant;
use crate::wire::groups::Description;
use crate::{Caller, lock};

/// How often a waiting request checks its group's timeouts.
const TICK: Duration = Duration::from_millis(200);
/// How long a listener without contact to the cluster metadata lets clients wait for their offsets. Then it sends them
/// to look for another coordinator.
const CUT_OFF_TIMEOUT: Duration = Duration::from_secs(30);

type Waiters<T> = BTreeMap<Ticket, oneshot::Sender<Result<T>>>;

#[derive(Default)]
struct State {
    coordinator: Coordinator,
    last_ticket: Ticket,
    joins: Waiters<JoinOutcome>,
    syncs: Waiters<Bytes>,
    /// Since when the node is known to have no contact with the coordinator of the cluster metadata.
    cut_off: Option<Time>,
}

/// The groups that one listener coordinates.
pub struct Groups {
    node: NodeId,
    pub(super) clock: Clock,
    pub(super) planted: Planted,
    pub(super) refused_commits: Arc<AtomicU64>,
    random: Box<dyn Fn() -> u64 + Send + Sync>,
    state: Mutex<State>,
}

/// One caller's access to one group. Its methods fail with the codes of the Kafka requests that they are named after.
#[derive(Clone, Copy)]
pub struct GroupHandle<'a> {
    pub(super) groups: &'a Groups,
    pub(super) caller: &'a Caller,
    pub(super) name: &'a str,
    /// Which of the groups with this name it is. It is the caller's own until `scope.rs` finds another.
    pub(super) founder: Tenant,
}

impl Groups {
    pub(crate) fn new(node: NodeId, runtime: impl Runtime, planted: Planted) -> Self {
        let clock = Clock::of(runtime.clone());
        Self {
            node,
            clock,
            planted,
            refused_commits: Arc::default(),
            random: Box::new(move || runtime.random()),
            state: Mutex::default(),
        }
    }

    /// Returns a handle to the group with this name, which need not exist.
    pub fn get<'a>(&'a self, caller: &'a Caller, name: &'a str) -> GroupHandle<'a> {
        GroupHandle { groups: self, caller, name, founder: caller.tenant }
    }

    /// Returns the counter of commits that the cluster metadata had no room for.
    pub fn refused_commits(&self) -> Arc<AtomicU64> {
        self.refused_commits.clone()
    }

    pub(super) fn take_active(&self) -> BTreeSet<String> {
        self.step(|state, step| state.coordinator.take_active(step))
    }

    /// Takes one step of the state machine, and delivers its replies.
    fn step<T>(&self, input: impl FnOnce(&mut State, &mut Step) -> T) -> T {
        fn deliver<T>(waiters: &mut Waiters<T>, replies: Vec<(Ticket, Result<T>)>) {
            for (ticket, reply) in replies {
                // The client may have disconnected.
                let _ = waiters.remove(&ticket).expect("a request gets one reply").send(reply);
            }
        }
        let mut step = Step::new(self.clock.now(), (self.random)(), self.planted);
        let mut state = lock(&self.state);
        let result = input(&mut state, &mut step);
        deliver(&mut state.joins, step.joined);
        deliver(&mut state.syncs, step.synced);
        result
    }

    pub(super) fn coordinates(&self, view: &KafkaView, group: &str) -> bool {
        choose(&view.brokers, group.as_bytes()).is_some_and(|(node, _)| *node == self.node)
    }

    /// Lists this listener's groups that the caller may see. Clients ask every broker.
    pub(crate) async fn list(&self, caller: &Caller) -> Result<BTreeMap<String, Description>> {
        let mut view = caller.view(Selection::All, Selection::All).await.map_err(no_coordinator)?;
        let topics = Topics::take_from(&mut view);
        let stored = view.groups.iter().filter(|entry| !entry.offsets.is_empty());
        let mut all: BTreeMap<_, _> =
            stored.map(|entry| (entry.group.clone(), Members::default().describe())).collect();
        let mut denied = BTreeSet::new();
        self.step(|state, step| {
            for ((name, founder), members) in
                state.coordinator.all(step).filter(|(_, members)| !members.is_empty())
            {
                match visibility(founder == caller.tenant, &members.topics(), &topics) {
                    Visibility::Visible => {
                        all.entry(name.to_owned()).or_default().merge(members.describe())
                    }
                    Visibility::Denied => _ = denied.insert(name.to_owned()),
                    Visibility::Unrelated => {}
                }
            }
        });
        all.retain(|name, _| self.coordinates(&view, name) && !denied.contains(name));
        Ok(all)
    }
}

pub(super) fn no_coordinator(reason: impl std::fmt::Display) -> ErrorCode {
    tracing::warn!("a Kafka consumer group has to wait for the cluster metadata: {reason}");
    ErrorCode::CoordinatorNotAvailable
}

/// Logs that a group's memory does not fit its share. `topic` is the one that the group is counted towards.
fn no_memory(topic: Option<(LogId, &str)>) -> ErrorCode {
    let topic = topic.map_or("no existing topic", |(_, name)| name);
    tracing::warn!(
        "refused a request of a Kafka group: the groups that read {topic} with its token have used their share of the \
         listener's memory; stop members that are not needed, or shorten their session.timeout.ms"
    );
    ErrorCode::GroupMaxSizeReached
}

impl<'a> GroupHandle<'a> {
    fn id(self) -> GroupId<'a> {
        (self.name, self.founder)
    }

    /// Looks at each group with this name.
    pub(super) fn each<T>(self, look: impl Fn(&Group) -> T) -> Vec<(Self, T)> {
        self.groups.step(|state, step| {
            let named = state.coordinator.named(step, self.name).into_iter();
            named.map(|(founder, group)| (Self { founder, ..self }, look(group))).collect()
        })
    }

    pub(crate) fn planted(self) -> Planted {
        self.groups.planted
    }

    pub(super) fn step<T>(self, input: impl FnOnce(&mut Group, &mut Step) -> T) -> T {
        self.groups.step(|state, step| state.coordinator.step(step, self.id(), input))
    }

    /// Like [`Self::step`], for an input that may add `growth` bytes. They count towards the caller's share for `topic`.
    pub(super) fn grow<T>(
        self,
        topic: Option<(LogId, &str)>,
        growth: usize,
        input: impl FnOnce(&mut Group, &mut Step) -> Result<T>,
    ) -> Result<T> {
        self.groups.step(|state, step| self.grow_in(state, step, topic, growth, input))
    }

    fn grow_in<T>(
        self,
        state: &mut State,
        step: &mut Step,
        topic: Option<(LogId, &str)>,
        growth: usize,
        input: impl FnOnce(&mut Group, &mut Step) -> Result<T>,
    ) -> Result<T> {
        let account = (self.caller.tenant, topic.map(|(log, _)| log));
        let result = state.coordinator.grow(step, self.id(), account, growth, input);
        result.unwrap_or_else(|| Err(no_memory(topic)))
    }

    fn unload(self) {
        self.groups.step(|state, step| state.coordinator.unload(step, self.id()));
    }

    fn unload_all(self) {
        self.each(|_| ()).into_iter().for_each(|(group, ())| group.unload());
    }

    /// Gives the group up if the node has been cut off for long, because another listener may coordinate it by now.
    /// The members are expelled: librdkafka would otherwise keep its partitions without asking for their offsets again.
    pub(super) async fn resign_if_cut_off(self) -> Result<()> {
        self.topics(Selection::Nothing).await?;
        let since = lock(&self.groups.state).cut_off;
        let now = self.groups.clock.now();
        if since.is_some_and(|since| now.since(since) >= CUT_OFF_TIMEOUT) {
            self.unload_all();
            return Err(ErrorCode::NotCoordinator);
        }
        Ok(())
    }

    /// Answers FindCoordinator.
    pub async fn coordinator(self) -> Result<(NodeId, Address)> {
        let view = self
            .caller
            .view(Selection::Nothing, Selection::Nothing)
            .await
            .map_err(no_coordinator)?;
        choose(&view.brokers, self.name.as_bytes())
            .cloned()
            .ok_or(ErrorCode::CoordinatorNotAvailable)
    }

    /// Returns topics and the group's offsets in them, if this listener coordinates the group.
    pub(super) async fn view(self, topics: Selection, groups: Selection) -> Result<KafkaView> {
        if !(1..=MAX_GROUP_NAME).contains(&self.name.len()) {
            return Err(ErrorCode::InvalidGroupId);
        }
        let mut view = self.caller.view(topics, groups).await.map_err(no_coordinator)?;
        // A read of offsets can also fail because its log has too many reads in flight.
        if view.is_current || groups == Selection::Nothing {
            let mut state = lock(&self.groups.state);
            let now = self.groups.clock.now();
            state.cut_off = (!view.is_current).then(|| state.cut_off.unwrap_or(now));
        }
        if !self.groups.coordinates(&view, self.name) {
            self.unload_all();
            return Err(ErrorCode::NotCoordinator);
        }
        view.groups.retain(|entry| entry.group == self.name);
        Ok(view)
    }

    pub(super) async fn topics(self, topics: Selection) -> Result<Topics> {
        Ok(Topics::take_from(&mut self.view(topics, Selection::Nothing).await?))
    }

    /// Returns the group's entries in all topics that the caller may read, as the node's cache has them.
    async fn entries(self) -> Result<Vec<GroupOffsets>> {
        Ok(self.view(Selection::All, Selection::named(self.name)).await?.groups)
    }

    /// Gives the state machine a request with a ticket, and waits for the reply. The group's memory counts towards the
    /// first of its `topics`.
    async fn wait<R, T>(
        self,
        waiters: fn(&mut State) -> &mut Waiters<T>,
        topics: &[(LogId, String)],
        request: R,
        growth: impl FnOnce(&Members, &R) -> usize,
        input: impl FnOnce(&mut Members, &mut Step, Ticket, R) -> Result<()>,
    ) -> Result<T> {
        let (sender, mut reply) = oneshot::channel();
        self.groups.step(|state, step| {
            state.last_ticket += 1;
            let ticket = state.last_ticket;
            let topic = topics.first().map(|(log, name)| (*log, name.as_str()));
            let bytes = state
                .coordinator
                .step(step, self.id(), |group, _| growth(&group.members, &request));
            self.grow_in(state, step, topic, bytes, |group, step| {
                input(&mut group.members, step, ticket, request)
            })?;
            waiters(state).insert(ticket, sender);
            Ok(())
        })?;
        loop {
            match self.groups.clock.timeout(TICK, &mut reply).await {
                Some(reply) => return reply.map_err(no_coordinator)?,
                None => self.step(|_, _| ()),
            }
        }
    }

    /// Answers JoinGroup, once all members have joined.
    pub async fn join(self, mut request: Join) -> Result<JoinOutcome> {
        let (group, topics) = self.to_join(&mut request).await?;
        group
            .wait(
                |state| &mut state.joins,
                &topics,
                request,
                Members::growth_by_join,
                Members::join,
            )
            .await
    }

    /// Answers SyncGroup with the member's assignment, once the leader has sent it.
    pub async fn sync(self, who: &Membership, assignments: Vec<(String, Bytes)>) -> Result<Bytes> {
        let group = self.of_member(&who.member);
        let topics = group.authorize(BTreeSet::new()).await?;
        let assignment = group
            .wait(
                |state| &mut state.syncs,
                &topics,
                assignments,
                |members, assignments| members.growth_by_sync(assignments),
                |members, step, ticket, assignments| members.sync(step, ticket, who, assignments),
            )
            .await?;
        for (_, topic) in &topics {
            group.set_baseline(topic).await?;
        }
        Ok(assignment)
    }

    /// Answers Heartbeat.
    pub async fn heartbeat(self, who: &Membership) -> Result<()> {
        let handle = self.of_member(&who.member);
        let checked = handle.step(|group, step| group.topics_to_check(step, who));
        let topics = self.topics(including(&checked)).await?;
        handle.step(|group, step| {
            for topic in &checked {
                group.compare_logs(step, topic, &topics.logs(topic));
            }
            group.members.heartbeat(step, who)
        })
    }

    /// Answers LeaveGroup, with a result for each member.
    pub async fn leave(self, members: &[MemberName]) -> Result<Vec<Result<()>>> {
        let visible = self.visible().await?;
        let leave = |name: &MemberName| {
            let found = visible.iter().find(|one| one.step(|group, _| group.members.has(name)));
            let handle = found.copied().unwrap_or_else(|| self.of_member(name));
            handle.step(|group, step| group.members.leave(step, name))
        };
        Ok(members.iter().map(leave).collect())
    }

    /// Describes the group, if it has offsets or has had members recently.
    pub(crate) async fn existing(self) -> Result<Description> {
        let mut all = Members::default().describe();
        let mut was_joined = false;
        for handle in self.visible().await? {
            handle.step(|group, _| {
                was_joined |= group.members.was_joined();
                all.merge(group.members.describe());
            });
        }
        let exists =
            was_joined || self.entries().await?.iter().any(|entry| !entry.offsets.is_empty());
        exists.then_some(all).ok_or(ErrorCode::GroupIdNotFound)
    }

    /// Deletes the offsets of a group without members, in all topics that the caller may read.
    pub(crate) async fn delete(self) -> Result<()> {
        if !self.existing().await?.members.is_empty() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        for entry in self.entries().await? {
            self.delete_offsets(&entry.topic, &Vec::from_iter(entry.offsets.into_keys())).await?;
        }
        self.unload();
        Ok(())
    }
}

/// Chooses a broker by rendezvous hashing, so that a broker which joins or leaves moves only its own share of keys.
pub(crate) fn choose<'a>(
    brokers: &'a [(NodeId, Address)],
    key: &[u8],
) -> Option<&'a (NodeId, Address)> {
    brokers
        .iter()
        .max_by_key(|(node, _)| stable_hash(key.iter().copied().chain(node.0.to_le_bytes())))
}
