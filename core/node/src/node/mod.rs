//! The top-level state machine of a node, which routes inputs between its connections, partition servers, replicas,
//! agent and coordinator.
//!
//! ```text
//!            ┌──────────────────────── Node ───────────────────────┐
//!  frames ──▶│ links ─▶ partitions ─▶ storage ─▶ journal entries ──┼──▶ effects
//!  durable ─▶│            (server)    (replicas)                   │
//!  timer ───▶│ agent ─▶ coordinator ──────────▶ journal entries    │
//!            └─────────────────────────────────────────────────────┘
//! ```
//!
//! Messages within a node are delivered in the same step, through a task queue. Messages between nodes are frames. The
//! components make the protocol decisions.

mod access;
mod client_reports;
mod clients;
mod clock;
mod config;
mod consumers;
mod directory;
mod disk_generation;
mod duplicate_id;
mod health;
mod holds;
mod inspecting;
mod job_errors;
mod kafka;
mod links;
mod log_names;
mod log_rates;
mod logs;
mod lost_nodes;
mod measure;
mod metadata_quorum;
mod operators;
mod other_cluster;
mod recent;
mod recovered;
mod replicas;
mod request_names;
mod returned;
mod stall;
mod stalled_clients;
mod tasks;
mod timers;
mod trims;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use client_reports::ClientReports;
pub use config::{CoordinatorAt, NodeConfig, Roles};
use health::HealthSensors;
use job_errors::JobErrors;
pub use links::LinkConfig;
use links::{Links, Peer, Shown};
pub use log_rates::LogRate;
use log_rates::LogRates;
use lost_nodes::Takeovers;
use operators::Operators;
use recent::RecentRecords;
pub use recovered::Recovered;
use replicas::ReplicaCall;
use returned::Returned;
use serde::{Deserialize, Serialize};
use stall::StallReport;
use stalled_clients::StalledClients;
use tasks::Task;
use timers::{Alarm, Timers};
use trims::RetentionReads;
use waltz_cluster::agent::{Agent, AgentConfig};
use waltz_cluster::controller::{Control, ControllerConfig};
use waltz_cluster::coordinator::Coordinator;
use waltz_io::journal::Place;
use waltz_io::{Caller, Context, Effect, Input, Ticket, Tickets};
use waltz_leader::partition::server::{PartitionConfig, PartitionServer};
use waltz_leader::sequencer::Driver;
use waltz_protocol::cluster::Scope;
use waltz_protocol::id::{Mark, Member, NodeId, PartitionId, StorageId};
use waltz_protocol::net::{Address, ConnectionId};
use waltz_protocol::text::lists::LogNames;
use waltz_protocol::time::{Random, Time};
use waltz_protocol::wire::ClusterView;
use waltz_replica::storage::Storage;

use crate::measure::Trend;
use crate::metadata_quorum::{MetadataQuorum, MetadataQuorumConfig, noted_stamps};

/// For how many tasks there is room between turns; what a burst took beside is given back.
const KEPT_TASKS: usize = 256;

/// The state machine of one node. A process runs one per shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    random: Random,
    tickets: Tickets,
    body: Body,
}

/// Everything of a node but what a [`Context`] borrows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Body {
    config: NodeConfig,
    storage: Storage,
    quorum: MetadataQuorum,
    agent: Agent,
    links: Links,
    partitions: BTreeMap<PartitionId, Box<PartitionServer>>,
    /// How they are served, for all of them.
    serving: Arc<PartitionConfig>,
    /// Partitions whose outputs of this turn, or whose deadline, may have changed.
    touched: BTreeSet<PartitionId>,
    /// What they keep in memory of what they have committed.
    recent: RecentRecords,
    /// Clients that are told when the cluster changes.
    watchers: BTreeSet<ConnectionId>,
    /// The clients that wait for this node to confirm the name of their log.
    unconfirmed_names: BTreeSet<ConnectionId>,
    /// What they were told last, by what they see.
    told: BTreeMap<Scope, ClusterView>,
    log_rates: LogRates,
    /// What logs are called.
    names: LogNames,
    /// The part of each partition in [`NodeConfig::kept_bytes`].
    share_bytes: Option<u64>,
    /// What operators asked for and has not ended.
    operators: Operators,
    retention_reads: RetentionReads,
    /// Replicas whose disks were found to be gone, and that was reported.
    replaced: BTreeSet<(PartitionId, Member)>,
    /// What was taken over and has not opened yet.
    takeovers: Takeovers,
    trend: Trend,
    stall: StallReport,
    health: HealthSensors,
    returned: Returned,
    client_reports: ClientReports,
    stalled_clients: StalledClients,
    job_errors: JobErrors,
    /// Who asks replicas here while it is not known whether the disk was set back.
    waiting: BTreeMap<(Caller, PartitionId), ReplicaCall>,
    /// The last entry with disk generations, until it is durable.
    stamped_at: Option<Ticket>,
    timers: Timers,
    tasks: VecDeque<Task>,
    /// The cluster is another than when this node last looked whom to connect to and what to serve.
    is_directory_stale: bool,
    started: bool,
    stopped: bool,
}

impl Node {
    /// A node with the state its journal holds. Random numbers come from `seed`.
    pub fn new(config: NodeConfig, recovered: Recovered, storage: StorageId, seed: u64) -> Self {
        let Recovered { storage: mut replicas, coordinator } = recovered;
        replicas.identify(Member { node: config.node, storage }, config.storage);
        let mut random = Random::new(seed);
        let versioned = |bootstrap: ControllerConfig| bootstrap.with_protocol(config.newest);
        let control = match config.coordinator {
            CoordinatorAt::Here(bootstrap) => {
                Control::Hosting { bootstrap: Some(versioned(bootstrap)) }
            }
            CoordinatorAt::Remote(_) => Control::Hosting { bootstrap: None },
            CoordinatorAt::Outside { bootstrap } => {
                Control::Elected { bootstrap: bootstrap.map(versioned) }
            }
        };
        let agent = AgentConfig {
            node: config.node,
            kafka: config.kafka.clone(),
            address: Some(config.address.clone()),
            storage: config.roles.storage.then_some(storage),
            used: replicas.is_used(),
            server: config.roles.server,
            preferred: config.preferred.clone(),
            locality: config.locality.clone(),
            lease_ttl: config.lease,
            control,
            heal_after: config.heal_after,
            stamps: noted_stamps(&coordinator),
            is_suspect: replicas.is_suspect(),
        };
        let agent = Agent::new(agent, &mut random).with_planted(config.planted);
        let mut links = Links::new(
            config.node,
            config.cluster,
            config.oldest..=config.newest,
            config.links,
            config.access.clone(),
        );
        links.planted = config.planted;
        let quorum = MetadataQuorumConfig {
            member: Member { node: config.node, storage },
            address: config.address.clone(),
            seeds: match &config.coordinator {
                CoordinatorAt::Remote(addresses) => addresses.clone(),
                CoordinatorAt::Here(_) | CoordinatorAt::Outside { .. } => Vec::new(),
            },
            founds: matches!(config.coordinator, CoordinatorAt::Here(_)),
            writes: !replicas.is_suspect(),
            sequencer: Arc::clone(&config.partition.sequencer),
            planted: config.planted,
        };
        let record = replicas.replica(PartitionId::RECORD).map(|replica| {
            (replica.creation(), replica.summary().set().clone(), replica.promise())
        });
        let body = Body {
            quorum: MetadataQuorum::new(quorum, coordinator, record),
            storage: replicas,
            agent,
            links,
            partitions: BTreeMap::new(),
            serving: Arc::new(config.partition.clone()),
            touched: BTreeSet::new(),
            recent: RecentRecords::default(),
            watchers: BTreeSet::new(),
            unconfirmed_names: BTreeSet::new(),
            told: BTreeMap::new(),
            log_rates: LogRates::default(),
            names: LogNames::default(),
            share_bytes: None,
            operators: Operators::default(),
            retention_reads: RetentionReads::default(),
            replaced: BTreeSet::new(),
            takeovers: Takeovers::default(),
            trend: Trend::default(),
            stall: StallReport::default(),
            health: HealthSensors::default(),
            returned: Returned::default(),
            client_reports: ClientReports::default(),
            stalled_clients: StalledClients::default(),
            job_errors: JobErrors::default(),
            waiting: BTreeMap::new(),
            stamped_at: None,
            timers: Timers::default(),
            tasks: VecDeque::new(),
            is_directory_stale: false,
            started: false,
            stopped: false,
            config,
        };
        Self { random, tickets: Tickets::default(), body }
    }

    /// Takes one input and appends what is to be done.
    pub fn step(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        let Self { random, tickets, body } = self;
        let time = body.links.time(now);
        body.step(&mut Context { now, time, random, tickets, effects }, input);
    }

    /// What the cluster's logs are called, as far as the node knows.
    pub fn log_names(&self) -> &LogNames {
        &self.body.names
    }

    /// The replicas kept here.
    pub fn storage(&self) -> &Storage {
        &self.body.storage
    }

    /// The coordinator, if it is hosted here.
    pub fn coordinator(&self) -> Option<&Coordinator> {
        self.body.quorum.coordinator()
    }

    /// Asserts what has to hold after every turn: above all that each sum is that of what it is kept
    /// beside. Goes over the whole state, so it is for tests and simulations.
    ///
    /// # Panics
    /// When something does not hold.
    pub fn assert_sound(&self) {
        let Body { agent, storage, quorum, partitions, recent, .. } = &self.body;
        agent.assert_sound();
        storage.assert_sound();
        quorum.assert_sound();
        partitions.values().for_each(|partition| partition.assert_sound());
        recent.assert_sound();
    }
}

impl Body {
    fn step(&mut self, cx: &mut Context<'_>, input: Input) {
        if self.stopped {
            return;
        }
        if !std::mem::replace(&mut self.started, true) {
            self.start(cx);
        }
        self.health.before_step(cx.now, self.timers.announced(), &input);
        match input {
            Input::Opened { conn, identity, from } => {
                self.with_links(|links, events| {
                    links.on_opened(cx, conn, Shown::of(identity, from), events);
                });
            }
            Input::Received { conn, frame } => {
                self.with_links(|links, events| links.on_received(cx, conn, frame, events));
            }
            Input::ReceivedToken { conn, frame, hash } => {
                self.with_links(|links, events| {
                    links.on_frame(cx, conn, frame, Some(hash), events);
                });
            }
            Input::Closed { conn, reason } => {
                self.with_links(|links, events| links.on_closed(cx, conn, &reason, events));
            }
            Input::Refused { conn, reason } => {
                self.with_links(|links, events| links.on_refused(cx, conn, &reason, events));
            }
            Input::Durable { up_to, places } => self.on_durable(cx, up_to, &places),
            Input::JournalFailed { error } => self.on_journal_failed(cx, &error),
            Input::Read { ticket, result } => {
                let mut replies = Vec::new();
                self.storage.on_read(cx, ticket, &result, &mut replies);
                self.answer(cx, replies);
                self.storage.checkpoint(cx, self.quorum.journalled());
            }
            Input::Index(event) => {
                let mut replies = Vec::new();
                self.storage.on_index(cx, event, &mut replies);
                self.answer(cx, replies);
            }
            Input::ArchiveRead { ticket, result } => {
                self.with_partition(cx, ticket.partition, |server, cx, out| {
                    server.on_archived(cx, ticket, result, out);
                });
            }
            Input::Coordinator(event) => self.on_coordinator(cx, event),
            Input::Space { is_full } => {
                let mut replies = Vec::new();
                self.storage.on_space(cx, is_full, &mut replies);
                self.answer(cx, replies);
                self.storage.checkpoint(cx, self.quorum.journalled());
            }
            Input::Access { rules } => self.set_access(cx, rules),
            Input::Clock { time } => self.links.on_clock(cx, time),
            Input::Timer => self.on_timer(cx),
            Input::EndOfTurn => self.on_end_of_turn(cx),
            Input::Shutdown => self.shut_down(cx),
        }
        self.run_tasks(cx);
        self.health.after_step(cx);
    }

    fn start(&mut self, cx: &mut Context<'_>) {
        self.storage.start(cx);
        let is_inside = !matches!(self.config.coordinator, CoordinatorAt::Outside { .. });
        if is_inside {
            self.with_quorum(cx, MetadataQuorum::start);
        }
    }

    fn on_durable(&mut self, cx: &mut Context<'_>, up_to: Ticket, places: &[(Ticket, Place)]) {
        let mut replies = Vec::new();
        self.storage.on_durable(cx, up_to, places, &mut replies);
        self.answer(cx, replies);
        self.storage.checkpoint(cx, self.quorum.journalled());
        self.on_generations_durable(up_to);
    }

    fn on_journal_failed(&mut self, cx: &mut Context<'_>, error: &str) {
        self.stopped = true;
        let reason = format!(
            "the journal failed: {error}; nothing more is acknowledged; check the disk and start again"
        );
        cx.effects.push(Effect::Stop { reason });
    }

    fn shut_down(&mut self, cx: &mut Context<'_>) {
        self.links.take_leave(cx);
        let mut out = Vec::new();
        self.agent.release(&mut out);
        self.tell_coordinator(cx, out);
        let partitions: Vec<_> = self.partitions.keys().copied().collect();
        for partition in partitions {
            self.drop_partition(cx, partition);
        }
        self.run_tasks(cx);
        self.stopped = true;
        cx.effects.push(Effect::Stop { reason: "asked to stop".to_owned() });
    }

    fn on_timer(&mut self, cx: &mut Context<'_>) {
        self.timers.on_alarm();
        self.note_trend(cx.time);
        while let Some(alarm) = self.timers.due(cx.now) {
            match alarm {
                Alarm::Links => self.with_links(|links, events| links.on_timer(cx, events)),
                Alarm::MetadataQuorum => self.on_quorum_timer(cx),
                Alarm::Agent => {
                    let mut out = Vec::new();
                    let mut events = Vec::new();
                    self.agent.on_timer(cx, &mut out, &mut events);
                    self.tell_coordinator(cx, out);
                    self.hear_agent(events);
                }
                Alarm::Storage => {
                    let is_current = self.agent.is_current(cx.now);
                    let mut replies = Vec::new();
                    self.storage.on_timer(cx, &mut replies);
                    self.storage.empty_departed(cx, is_current, &mut replies);
                    self.answer(cx, replies);
                    self.storage.checkpoint(cx, self.quorum.journalled());
                }
                Alarm::Majorities => self.report_stall(cx),
                Alarm::Partition(partition) => {
                    self.with_partition(cx, partition, |server, cx, out| server.on_timer(cx, out));
                }
            }
            self.run_tasks(cx);
        }
    }

    /// A disk knows that it is in use from the moment that the cluster is there, and the coordinator
    /// knows it of each disk.
    fn register_use(&mut self, cx: &mut Context<'_>) {
        let is_formed = self.agent.directory().cluster().is_some();
        if is_formed && self.config.roles.storage {
            self.storage.enroll(cx);
        }
        if self.storage.is_used() {
            self.agent.use_disk();
        }
    }

    /// Sends what was held back to be batched, and says when to wake.
    fn on_end_of_turn(&mut self, cx: &mut Context<'_>) {
        self.register_use(cx);
        self.check_health(cx);
        self.settle(cx);
        self.confirm_names(cx);
        let touched: Vec<_> = self.touched.iter().copied().collect();
        let is_current = self.agent.is_current(cx.now);
        for partition in &touched {
            let mut expired = None;
            let mut needs_read = false;
            self.with_partition(cx, *partition, |server, cx, out| {
                server.flush(cx, out);
                needs_read = server.trim_due(cx, is_current, out);
                expired = server.expire_names(cx, out);
            });
            if needs_read {
                self.queue_retention_read(cx, *partition);
            }
            if let Some(expired) = expired.filter(|_| is_current) {
                self.store_expired_names(cx, *partition, expired);
            }
        }
        self.begin_retention_reads(cx);
        // A coordinator in this process has to get the reads before its quorum is flushed.
        self.settle(cx);
        self.with_quorum(cx, MetadataQuorum::flush);
        self.run_tasks(cx);
        self.settle(cx);
        self.quorum.on_end_of_turn(cx.now);
        for partition in std::mem::take(&mut self.touched) {
            if let Some(server) = self.partitions.get_mut(&partition) {
                server.on_end_of_turn(cx.now);
            }
            let server = self.partitions.get(&partition);
            let deadline = server.and_then(|server| server.deadline());
            self.timers.set(Alarm::Partition(partition), deadline);
            let recent = server.map(|server| server.recent());
            let (bytes, committed) = recent.unwrap_or((0, Mark::NONE));
            self.recent.note(partition, bytes, committed);
        }
        while let Some(partition) = self.recent.give_up(self.config.recent_bytes) {
            if let Some(server) = self.partitions.get_mut(&partition) {
                server.forget_recent();
            }
        }
        if self.tasks.is_empty() {
            self.tasks.shrink_to(KEPT_TASKS);
        }
        self.timers.set(Alarm::Links, self.links.deadline());
        self.timers.set(Alarm::Agent, self.agent.deadline());
        self.timers.set(Alarm::Storage, self.storage.deadline());
        self.timers.set(Alarm::MetadataQuorum, self.quorum.deadline());
        if let Some(time) = self.timers.announce() {
            cx.effects.push(Effect::WakeAt(time));
        }
    }

    fn want(&mut self, cx: &mut Context<'_>, peer: Peer, address: &Address) {
        let events = self.links.want(cx, peer, address);
        self.tasks.extend(events.into_iter().map(Task::Link));
    }

    /// Keeps a connection to a node that listens here as far as the metadata tells, or where it has said itself.
    fn want_node(&mut self, cx: &mut Context<'_>, node: NodeId, recorded: &Address) {
        self.want(cx, Peer::Node(node), recorded);
        if let Some(told) = self.quorum.told_address(node).cloned() {
            self.suggest(cx, node, &told);
        }
    }

    fn suggest(&mut self, cx: &mut Context<'_>, node: NodeId, address: &Address) {
        let events = self.links.suggest(cx, Peer::Node(node), address);
        self.tasks.extend(events.into_iter().map(Task::Link));
    }

    /// Whether a node's replicas can be asked.
    fn is_reachable(&self, node: NodeId) -> bool {
        self.is_here(node) || self.links.is_up(Peer::Node(node))
    }

    fn is_here(&self, node: NodeId) -> bool {
        node == self.config.node
    }
}
