//! Runs the coordinator's state machine: checks that a request is this listener's to answer and that its caller may
//! make it, and lets joins and syncs wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use waltz_client::{Address, NodeId, Planted};
use waltz_core::cluster::kafka::{KafkaView, MAX_GROUP_NAME, Selection};
use waltz_runtime::{Clock, Runtime};

use super::coordinator::{Coordinator, Group};
use super::messages::Description;
use super::rebalance::{Members, Step, Ticket};
use super::{Join, JoinOutcome, MemberName, Membership};
use crate::broker::choose;
use crate::caller::{Topics, including};
use crate::error::{ErrorCode, Result};
use crate::{Caller, lock};

/// How often a waiting request checks its group's timeouts.
const TICK: Duration = Duration::from_millis(200);

type Waiters<T> = BTreeMap<Ticket, oneshot::Sender<Result<T>>>;

#[derive(Default)]
struct State {
    coordinator: Coordinator,
    last_ticket: Ticket,
    joins: Waiters<JoinOutcome>,
    syncs: Waiters<Bytes>,
}

/// The groups that one listener coordinates.
pub struct Groups {
    node: NodeId,
    pub(super) clock: Clock,
    pub(super) planted: Planted,
    random: Box<dyn Fn() -> u64 + Send + Sync>,
    state: Mutex<State>,
}

/// One caller's access to one group. Its methods fail with the codes of the Kafka requests that they are named after.
#[derive(Clone, Copy)]
pub struct GroupHandle<'a> {
    pub(super) groups: &'a Groups,
    pub(super) caller: &'a Caller,
    pub(super) name: &'a str,
}

impl Groups {
    pub(crate) fn new(node: NodeId, runtime: impl Runtime, planted: Planted) -> Self {
        let clock = Clock::of(runtime.clone());
        Self {
            node,
            clock,
            planted,
            random: Box::new(move || runtime.random()),
            state: Mutex::default(),
        }
    }

    /// Returns a handle to the group with this name, which need not exist.
    pub fn get<'a>(&'a self, caller: &'a Caller, name: &'a str) -> GroupHandle<'a> {
        GroupHandle { groups: self, caller, name }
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

    fn coordinates(&self, view: &KafkaView, group: &str) -> bool {
        choose(&view.brokers, group.as_bytes()).is_some_and(|(node, _)| *node == self.node)
    }

    /// Lists this listener's groups that the caller may see. Clients ask every broker.
    pub(crate) async fn list(&self, caller: &Caller) -> Result<BTreeMap<String, Description>> {
        let mut view = caller.view(Selection::All, Selection::All).await.map_err(no_coordinator)?;
        let topics = Topics::take_from(&mut view);
        let stored = view.groups.iter().filter(|entry| !entry.offsets.is_empty());
        let mut all: BTreeMap<_, _> =
            stored.map(|entry| (entry.group.clone(), Members::default().describe())).collect();
        self.step(|state, step| {
            for (name, members) in
                state.coordinator.all(step).filter(|(_, members)| !members.is_empty())
            {
                match members.topics().iter().any(|topic| topics.is_denied(topic)) {
                    true => all.remove(name),
                    false => all.insert(name.clone(), members.describe()),
                };
            }
        });
        all.retain(|name, _| self.coordinates(&view, name));
        Ok(all)
    }
}

pub(super) fn no_coordinator(reason: impl std::fmt::Display) -> ErrorCode {
    tracing::warn!("a Kafka consumer group has to wait for the cluster metadata: {reason}");
    ErrorCode::CoordinatorNotAvailable
}

impl GroupHandle<'_> {
    pub(super) fn step<T>(
        self,
        input: impl FnOnce(&mut Group, &mut Step) -> Result<T>,
    ) -> Result<T> {
        self.groups.step(|state, step| state.coordinator.step(step, self.name, 0, input))
    }

    pub(super) fn unload(self) {
        self.groups.step(|state, step| state.coordinator.unload(step, self.name));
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

    /// Returns these topics with the group's offsets, if this listener coordinates the group.
    pub(super) async fn view(self, topics: Selection) -> Result<KafkaView> {
        if !(1..=MAX_GROUP_NAME).contains(&self.name.len()) {
            return Err(ErrorCode::InvalidGroupId);
        }
        let groups =
            if topics == Selection::Nothing { topics } else { Selection::named(self.name) };
        let mut view = self.caller.view(topics, groups).await.map_err(no_coordinator)?;
        if !self.groups.coordinates(&view, self.name) {
            self.unload();
            return Err(ErrorCode::NotCoordinator);
        }
        view.groups.retain(|entry| entry.group == self.name);
        Ok(view)
    }

    /// Checks that the caller may read `topics` and all topics of the group's members. Returns those that exist.
    async fn authorize(self, mut topics: BTreeSet<String>) -> Result<BTreeSet<String>> {
        topics.extend(self.step(|group, _| Ok(group.members.topics()))?);
        let known = Topics::take_from(&mut self.view(including(&topics)).await?);
        if topics.iter().any(|topic| known.is_denied(topic)) {
            return Err(ErrorCode::GroupAuthorizationFailed);
        }
        topics.retain(|topic| known.get(topic).is_ok());
        Ok(topics)
    }

    /// Gives the state machine a request with a ticket, and waits for the reply.
    async fn wait<T>(
        self,
        waiters: fn(&mut State) -> &mut Waiters<T>,
        growth: usize,
        input: impl FnOnce(&mut Members, &mut Step, Ticket) -> Result<()>,
    ) -> Result<T> {
        let (sender, mut reply) = oneshot::channel();
        self.groups.step(|state, step| {
            state.last_ticket += 1;
            let ticket = state.last_ticket;
            state.coordinator.step(step, self.name, growth, |group, step| {
                input(&mut group.members, step, ticket)
            })?;
            waiters(state).insert(ticket, sender);
            Ok(())
        })?;
        loop {
            match self.groups.clock.timeout(TICK, &mut reply).await {
                Some(reply) => return reply.map_err(no_coordinator)?,
                None => self.step(|_, _| Ok(()))?,
            }
        }
    }

    /// Answers JoinGroup, once all members have joined.
    pub async fn join(self, request: Join) -> Result<JoinOutcome> {
        self.authorize(request.topics.clone()).await?;
        self.wait(
            |state| &mut state.joins,
            request.bytes(),
            |members, step, ticket| members.join(step, ticket, request),
        )
        .await
    }

    /// Answers SyncGroup with the member's assignment, once the leader has sent it.
    pub async fn sync(self, who: &Membership, assignments: Vec<(String, Bytes)>) -> Result<Bytes> {
        let topics = self.authorize(BTreeSet::new()).await?;
        let growth = assignments.iter().map(|(_, assignment)| assignment.len()).sum();
        let input = |members: &mut Members, step: &mut Step, ticket| {
            members.sync(step, ticket, who, assignments)
        };
        let assignment = self.wait(|state| &mut state.syncs, growth, input).await?;
        // A takeover at the first commit would overwrite what the members of a rival coordinator did in between.
        for topic in topics {
            self.take_over(&topic).await?;
        }
        Ok(assignment)
    }

    /// Answers Heartbeat.
    pub async fn heartbeat(self, who: &Membership) -> Result<()> {
        self.view(Selection::Nothing).await?;
        self.step(|group, step| group.members.heartbeat(step, who))
    }

    /// Answers LeaveGroup, with a result for each member.
    pub async fn leave(self, members: &[MemberName]) -> Result<Vec<Result<()>>> {
        self.authorize(BTreeSet::new()).await?;
        self.step(|group, step| {
            Ok(members.iter().map(|name| group.members.leave(step, name)).collect())
        })
    }

    /// Describes the group, if it has offsets or has had members recently.
    pub(crate) async fn existing(self) -> Result<Description> {
        self.authorize(BTreeSet::new()).await?;
        let (was_joined, group) =
            self.step(|group, _| Ok((group.members.was_joined(), group.members.describe())))?;
        let exists = was_joined
            || self
                .view(Selection::All)
                .await?
                .groups
                .iter()
                .any(|entry| !entry.offsets.is_empty());
        exists.then_some(group).ok_or(ErrorCode::GroupIdNotFound)
    }

    /// Deletes the offsets of a group without members, in all topics that the caller may read.
    pub(crate) async fn delete(self) -> Result<()> {
        if !self.existing().await?.members.is_empty() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        for entry in self.view(Selection::All).await?.groups {
            self.delete_offsets(&entry.topic, &Vec::from_iter(entry.offsets.into_keys())).await?;
        }
        self.unload();
        Ok(())
    }
}
