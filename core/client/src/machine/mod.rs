//! `ClientMachine`, the top level of the client's state machine. It dispatches inputs, and updates connections, mounts
//! and pending requests when the cluster changes.

mod access;
mod database;
mod log;
mod replies;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use log::ResolvedLog;
use waltz_protocol::id::{ClientId, ClusterKey, LogId, Mark, NodeId, PartitionId, TransactionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;
use waltz_protocol::wire::job_errors::JobErrorReport;
use waltz_protocol::wire::stalls::StallReport;
use waltz_protocol::wire::{ClientRequest, ClusterView, OperatorRequest, Refusal};

use crate::base::Base;
use crate::call::{Answer, CallId, CallLimits, Draft, Ending, Failure, InDoubt, Unanswered};
use crate::cluster::Cluster;
use crate::config::{ClientConfig, Partitions};
use crate::flush::Flush;
use crate::io::{Attachment, ClientEffect, ClientInput, NodeQuestion};
use crate::links::Links;
use crate::partition::{Partition, PartitionProgress, Past};
use crate::planted::ClientMachineBug;
use crate::requests::{MarkPurpose, Marked, Requests};
use crate::unreachable::Unreachable;

/// While a partition is not ready, another node is asked about the cluster this often.
const SCOUT_EVERY: Duration = Duration::from_secs(1);

/// With `ends_when_turned_away`, how long a server must deny access before the client gives up its partitions. The
/// delay allows for nodes that load changed access rules at different times.
const TURNED_AWAY: Duration = Duration::from_secs(3);

/// The client's protocol state machine. It does no I/O.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientMachine {
    base: Base,
    chosen: Partitions,
    cluster: Cluster,
    links: Links,
    unreachable: Unreachable,
    partitions: BTreeMap<PartitionId, Partition>,
    attachments: u64,
    /// The counters and sessions of partitions that were attached earlier and are now detached.
    pasts: BTreeMap<PartitionId, Past>,
    /// The initial counters of a partition that is attached for the first time.
    no_past: Past,
    requests: Requests,
    flushes: Vec<Flush>,
    describes: Vec<Describe>,
    /// `Resolve` calls that arrived before any partition was known.
    early: Vec<Early>,
    /// Partitions that have work to do at the next `EndOfTurn`.
    touched: BTreeSet<PartitionId>,
    /// Whether something has changed, so that `keep_in_step` must update connections, mounts and pending requests.
    stirred: bool,
    scouted: Time,
    /// Since when nodes have been reporting that no log has the configured name.
    missed_since: Option<Time>,
    /// Whether the client's log was deleted or renamed, or a node has denied the client access.
    spent: bool,
    /// A refusal that fails `describes` and `early` unless the token's file has changed.
    deferred_refusal: Option<Refusal>,
    closed: bool,
}

/// A `Describe` call that waits for a view of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Describe {
    call: CallId,
    formed: bool,
    deadline: Time,
}

/// A `Resolve` call that waits until the cluster's partitions are known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Early {
    call: CallId,
    in_doubt: InDoubt,
    deadline: Time,
}

impl ClientMachine {
    /// Creates a client that has no connections yet. `seed` initializes its random numbers, as used for jitter.
    pub fn new(id: ClientId, config: ClientConfig, seed: u64) -> Self {
        Self {
            chosen: config.partitions.clone(),
            base: Base::new(id, config, seed),
            cluster: Cluster::default(),
            links: Links::default(),
            unreachable: Unreachable::default(),
            partitions: BTreeMap::new(),
            attachments: 0,
            pasts: BTreeMap::new(),
            no_past: Past::default(),
            requests: Requests::default(),
            flushes: Vec::new(),
            describes: Vec::new(),
            early: Vec::new(),
            touched: BTreeSet::new(),
            stirred: true,
            scouted: Time::ZERO,
            missed_since: None,
            spent: false,
            deferred_refusal: None,
            closed: false,
        }
    }

    /// Says whether the application ignores all transactions. Servers then need not send them, and the client continues
    /// at the end of the log if retention overtakes it.
    #[must_use]
    pub fn append_only(mut self, is_append_only: bool) -> Self {
        self.base.is_append_only = is_append_only;
        self.base.skips_trimmed =
            is_append_only && !self.base.config.planted.has(ClientMachineBug::StopWriterOnTrim);
        self
    }

    /// The id in the client's ReqIds.
    pub fn id(&self) -> ClientId {
        self.base.id
    }

    /// The key of the client's cluster, if it was configured or a node has answered.
    pub fn cluster_key(&self) -> Option<ClusterKey> {
        self.base.cluster
    }

    /// Whether the client was closed.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// The last connection error, if no connection to a node is open.
    pub fn connection_problem(&self) -> Option<String> {
        self.links.any().is_none().then(|| self.links.problem())
    }

    /// The partitions that the client has mounted or is trying to mount, in ascending order.
    pub fn attached_partitions(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.partitions.keys().copied()
    }

    /// The state of one of [`Self::attached_partitions`].
    pub fn progress(&self, partition: PartitionId) -> Option<PartitionProgress> {
        Some(self.partitions.get(&partition)?.progress(&self.base))
    }

    /// Tells the connected nodes which partitions the application does not apply.
    pub fn report_stalls(&self, mut report: StallReport, effects: &mut Vec<ClientEffect>) {
        report.truncate();
        effects.extend(self.links.broadcast(ClientRequest::ReportStalls(report)));
    }

    /// Tells the connected nodes the error of a failed job.
    pub fn report_job_error(&self, mut report: JobErrorReport, effects: &mut Vec<ClientEffect>) {
        report.truncate();
        effects.extend(self.links.broadcast(ClientRequest::ReportJobError(report)));
    }

    /// Keeps the plain append with this id, which the driver passes next, from being sent until [`Self::release`]. Later
    /// calls for its partition wait behind it. It can time out or be cancelled meanwhile.
    pub fn withhold(&mut self, call: CallId) {
        self.base.withheld.insert(call);
    }

    /// Lets a withheld append be sent at the end of the turn, unless it has ended.
    pub fn release(&mut self, partition: PartitionId, call: CallId) {
        self.base.withheld.remove(&call);
        self.touched.insert(partition);
    }

    /// The transaction of a call that is committed and waits for the application to finish an earlier batch.
    pub fn queued_commit(&self, partition: PartitionId, call: CallId) -> Option<TransactionId> {
        self.partitions.get(&partition)?.queued_commit(call)
    }

    /// Creates a client that resolves the in-doubt attempts of an earlier client, whose id it takes. Its mounts fence
    /// the earlier client's mounts: once a mount is ready, everything that the earlier client sent to that partition
    /// before is decided. The new client must not append. It must get its `Resolve` calls before any other input,
    /// because it does not remember ReqIds that its feed has already passed.
    pub fn succeeding(id: ClientId, config: ClientConfig, seed: u64) -> Self {
        Self { no_past: Past::succeeding(), ..Self::new(id, config, seed) }
    }

    /// Handles one input, and appends the resulting effects to `effects`. Sending appends, delivering transactions to
    /// the application, and reacting to cluster changes are deferred to [`ClientInput::EndOfTurn`]. Reacting to cluster
    /// changes visits every partition.
    #[inline(always)]
    pub fn step(&mut self, now: Time, input: ClientInput, effects: &mut Vec<ClientEffect>) {
        self.base.now = now;
        std::mem::swap(&mut self.base.effects, effects);
        match input {
            input if self.closed => self.on_late(input),
            // Most inputs are appends. Destructuring them here, inlined into the caller, saves copies.
            ClientInput::Append { call, partition, draft, at, patience: limits } => {
                self.append(call, partition, draft, at, limits);
            }
            input => self.on_input(input),
        }
        std::mem::swap(&mut self.base.effects, effects);
    }

    /// Asserts the invariants that must hold after every step. This scans the whole state, so it is meant for tests and
    /// simulations.
    ///
    /// # Panics
    /// When something does not hold.
    pub fn assert_sound(&self) {
        self.partitions.values().for_each(Partition::assert_sound);
    }

    fn on_input(&mut self, input: ClientInput) {
        match input {
            ClientInput::Opened { conn } => self.links.on_opened(&mut self.base, conn),
            ClientInput::Received { conn, frame } => self.on_received(conn, frame),
            ClientInput::Closed { conn, reason } => {
                if self.links.on_closed(&mut self.base, conn, reason) {
                    self.lost(conn);
                }
            }
            ClientInput::Timer => self.on_timer(),
            ClientInput::EndOfTurn => self.on_end_of_turn(),
            ClientInput::Began { attachment, start } => {
                if let Some(partition) = attached(&mut self.partitions, attachment) {
                    partition.began(&mut self.base, start);
                    if partition.wants_newest() {
                        let id = attachment.partition;
                        let purpose = MarkPurpose::Begin(attachment);
                        self.requests.mark(&mut self.base, id, purpose);
                    }
                    self.stirred = true;
                }
            }
            ClientInput::Followed { attachment, result } => {
                if let Some(partition) = attached(&mut self.partitions, attachment) {
                    if partition.on_followed(&mut self.base, result) {
                        self.ask_again(attachment.partition);
                    }
                    self.touched.insert(attachment.partition);
                    self.stirred = true;
                }
            }
            ClientInput::Diverged { attachment, id } => {
                if let Some(partition) = attached(&mut self.partitions, attachment) {
                    partition.on_diverged(&mut self.base, id);
                    self.touched.insert(attachment.partition);
                    self.stirred = true;
                }
            }
            ClientInput::Applied { attachment, mark, failure } => {
                if let Some(partition) = attached(&mut self.partitions, attachment) {
                    if partition.on_applied(&mut self.base, mark, failure) {
                        self.ask_again(attachment.partition);
                    }
                    self.touched.insert(attachment.partition);
                }
            }
            ClientInput::NeedRecords => {
                self.base.is_always_current = true;
                self.touched.extend(self.partitions.keys());
                if std::mem::take(&mut self.base.is_append_only) {
                    self.partitions
                        .values()
                        .for_each(|partition| partition.stop_skipping(&mut self.base));
                }
            }
            ClientInput::Close => self.close(),
            call => self.on_call(call),
        }
    }

    fn on_call(&mut self, input: ClientInput) {
        let base = &mut self.base;
        let reads_archive = matches!(input, ClientInput::SearchArchive { .. });
        match input {
            ClientInput::Executed { call, partition: id, result } => {
                if let Some(partition) = self.partitions.get_mut(&id) {
                    if partition.executed(base, call, result) {
                        self.ask_again(id);
                    }
                    self.touched.insert(id);
                }
            }
            ClientInput::Searched { call, partition: id, result } => {
                if let Some(partition) = self.partitions.get_mut(&id) {
                    partition.searched(base, call, result);
                    self.touched.insert(id);
                }
            }
            ClientInput::Submit { call, partition: id, patience: limits } => {
                match self.partitions.get_mut(&id) {
                    Some(partition) => partition.submit(base, call, limits),
                    None => base.end(call, Ending::Failed(Failure::NotMounted)),
                }
                self.touched.insert(id);
            }
            ClientInput::Cancel { call, partition: id } => {
                if let Some(partition) = self.partitions.get_mut(&id) {
                    partition.cancel(base, call);
                    self.touched.insert(id);
                }
            }
            ClientInput::Resolve { call, in_doubt } => self.resolve(call, &in_doubt),
            ClientInput::Fetch { call, partition, id } => {
                if self.cluster.has_partition(partition) {
                    self.requests.fetch(base, call, partition, id);
                    self.stirred = true;
                } else {
                    base.answer(call, Err(Unanswered::UnknownPartition(partition)));
                }
            }
            ClientInput::Search { call, partition, search }
            | ClientInput::SearchArchive { call, partition, search } => {
                if self.cluster.has_partition(partition) {
                    self.requests.search(base, call, partition, search, reads_archive);
                    self.stirred = true;
                } else {
                    base.answer(call, Err(Unanswered::UnknownPartition(partition)));
                }
            }
            ClientInput::AskNode { call, question: NodeQuestion::End(partition), .. }
                if !self.cluster.has_partition(partition) =>
            {
                base.answer(call, Err(Unanswered::UnknownPartition(partition)));
            }
            ClientInput::AskNode { call, node, question } => match node {
                Some(node)
                    if self.cluster.is_known()
                        && !self.cluster.has_node(node)
                        && self.links.to(node).is_none() =>
                {
                    base.answer(call, Err(Unanswered::UnknownNode(node)));
                }
                node => {
                    self.requests.ask_node(base, call, node, question);
                    self.stirred = true;
                }
            },
            ClientInput::Operate { call, mut request } => match request.partition() {
                Some(partition) if !self.cluster.has_partition(partition) => {
                    base.answer(call, Err(Unanswered::UnknownPartition(partition)));
                }
                _ => {
                    if let OperatorRequest::SetConsumer { partition, log: log @ None, .. } =
                        &mut request
                    {
                        // The consumer's mark refers to the log that this client follows.
                        *log = self.partitions.get(partition).and_then(Partition::named_log);
                    }
                    self.requests.operate(base, call, request);
                    self.stirred = true;
                }
            },
            ClientInput::Describe { call, formed } => {
                let deadline = base.now + base.config.connect_timeout;
                base.wake_by(deadline);
                self.describes.push(Describe { call, formed, deadline });
                self.describe();
            }
            ClientInput::Flush { call } => {
                self.flushes.push(Flush::new(call, base.now, self.partitions.keys().copied()));
            }
            ClientInput::Choose { call, partitions } => {
                if let Some(unknown) = self.cluster.unknown_among(&partitions) {
                    return base.answer(call, Err(Unanswered::UnknownPartition(unknown)));
                }
                self.chosen = partitions;
                self.attach();
                self.base.answer(call, Ok(Answer::Done));
                self.stirred = true;
            }
            ClientInput::Append { .. }
            | ClientInput::Opened { .. }
            | ClientInput::Received { .. }
            | ClientInput::Closed { .. }
            | ClientInput::Timer
            | ClientInput::EndOfTurn
            | ClientInput::Began { .. }
            | ClientInput::Followed { .. }
            | ClientInput::Diverged { .. }
            | ClientInput::Applied { .. }
            | ClientInput::NeedRecords
            | ClientInput::Close => unreachable!("taken in before the other calls"),
        }
    }

    fn append(
        &mut self,
        call: CallId,
        id: PartitionId,
        draft: Draft,
        at: Option<Mark>,
        limits: CallLimits,
    ) {
        match self.partitions.get_mut(&id) {
            Some(partition) => partition.append(&mut self.base, call, draft, at, limits),
            None => self.base.end(call, Ending::Failed(Failure::NotMounted)),
        }
        self.touched.insert(id);
    }

    /// Resolves an attempt in doubt. A client can only resolve attempts that carry its own client id.
    fn resolve(&mut self, call: CallId, in_doubt: &InDoubt) {
        let base = &mut self.base;
        let id = in_doubt.partition();
        let attempt = in_doubt.cluster;
        if let Some(client) = base.cluster.filter(|client| *client != attempt) {
            return base.answer(call, Err(Unanswered::OtherCluster { attempt, client }));
        }
        let used = base.log.or(base.config.log.is_none().then_some(LogId::DEFAULT));
        if let Some(client) = used.filter(|client| *client != in_doubt.log()) {
            let attempt = in_doubt.log();
            return base.answer(call, Err(Unanswered::WrongLog { attempt, client }));
        }
        let own = in_doubt.req_id.client == base.id;
        match self.partitions.get_mut(&id) {
            Some(partition) if own => partition.resolve(base, call, in_doubt),
            None if own && self.cluster.count() == 0 => {
                let deadline = base.now + base.config.connect_timeout;
                base.wake_by(deadline);
                self.early.push(Early { call, in_doubt: *in_doubt, deadline });
            }
            None if self.cluster.count() > 0 && !self.cluster.has_partition(id) => {
                base.answer(call, Err(Unanswered::UnknownPartition(id)));
            }
            _ => base.answer(call, Err(Unanswered::Forgotten)),
        }
    }

    // The cluster.

    fn on_cluster(&mut self, conn: ConnectionId, view: ClusterView) {
        let before = self.cluster.count();
        self.cluster.merge(conn, view);
        if before == 0
            && let Some(unknown) = self.cluster.unknown_among(&self.chosen)
        {
            let text = "it is configured but does not exist; it will be mounted once it is added";
            self.base.report(Level::Warning, Some(unknown), text.to_owned());
        }
        if self.cluster.count() != before {
            let partitions = self.cluster.count();
            self.base.push(ClientEffect::Formed { partitions });
        }
        self.attach();
        self.describe();
        for Early { call, in_doubt, .. } in std::mem::take(&mut self.early) {
            self.resolve(call, &in_doubt);
        }
        self.stirred = true;
    }

    /// Attaches the chosen partitions that exist, and detaches the partitions that are no longer chosen.
    fn attach(&mut self) {
        let unwanted: Vec<_> =
            self.partitions.keys().copied().filter(|id| !self.chosen.contains(*id)).collect();
        for id in unwanted {
            if let Some(partition) = self.partitions.remove(&id) {
                let past = partition.detach(&mut self.base, &Failure::NotMounted);
                self.pasts.insert(id, past);
            }
        }
        for id in self.cluster.partitions() {
            if self.chosen.contains(id) && !self.partitions.contains_key(&id) {
                self.attachments += 1;
                let attachment = Attachment { partition: id, number: self.attachments };
                let past = self.pasts.remove(&id).unwrap_or(self.no_past);
                self.partitions.insert(id, Partition::new(&mut self.base, attachment, past));
            }
        }
    }

    /// Starts a new attachment, which asks the application for its high-water mark again.
    fn ask_again(&mut self, partition: PartitionId) {
        self.attachments += 1;
        let attachment = Attachment { partition, number: self.attachments };
        if let Some(partition) = self.partitions.get_mut(&partition) {
            partition.begin_again(&mut self.base, attachment);
        }
    }

    /// Answers the pending `Describe` calls for which enough of the cluster is known.
    fn describe(&mut self) {
        let known = self.cluster.is_known();
        let formed = self.cluster.count() > 0;
        let (told, waiting) = std::mem::take(&mut self.describes)
            .into_iter()
            .partition(|describe| known && (formed || !describe.formed));
        self.describes = waiting;
        for Describe { call, .. } in told {
            self.base.answer(call, Ok(Answer::Cluster(self.cluster.view())));
        }
    }

    /// Updates connections, mounts and pending requests to match the cluster view, if `stirred` is set.
    fn keep_in_step(&mut self) {
        if !std::mem::take(&mut self.stirred) {
            return;
        }
        if !self.base.config.planted.has(ClientMachineBug::KeepUnrecordedRoute) {
            self.cluster.expire(self.base.now, |conn| self.links.is_open(conn));
        }
        let wanted: Vec<_> = (self.partitions.keys())
            .filter_map(|id| self.cluster.owner(*id).map(|(node, _)| node))
            .chain(self.requests.wanted(&self.cluster))
            .collect();
        self.unreachable.expect(wanted.iter().copied());
        let probed = self.unreachable.check(&mut self.base, &self.cluster, &self.links);
        let wanted = wanted.into_iter().chain(self.informants()).chain(probed).collect();
        for conn in self.links.keep(&mut self.base, &self.cluster, &wanted) {
            // Unanswered requests to a partition's former server are resent to its new server.
            if !self.base.config.planted.has(ClientMachineBug::ForgetClosedRequest) {
                self.requests.lost(conn);
            }
        }
        let mut unready = None;
        for (id, partition) in &mut self.partitions {
            let owner = self.cluster.owner(*id);
            let conn = owner.and_then(|(node, _)| self.links.to(node));
            partition.follow(&mut self.base, owner, conn);
            if let Some((since, refusal)) = owner.and_then(|(node, _)| self.links.denial(node)) {
                partition.turned_away(&mut self.base, since + TURNED_AWAY, refusal);
            }
            unready = unready.into_iter().chain(partition.unready_since()).min();
        }
        self.requests.send(&mut self.base, &self.cluster, &self.links);
        if let Some(since) = unready {
            self.scout(since);
        } else if self.cluster.is_known() && !self.cluster.has_nodes() {
            self.scout(self.scouted);
        }
    }

    /// Returns the replicas of partitions whose server is unreachable or silent. These nodes may know of a new server,
    /// because a partition's next server is chosen from its replicas first.
    fn informants(&mut self) -> Vec<NodeId> {
        let base = &mut self.base;
        let links = &self.links;
        let cluster = &self.cluster;
        let is_lost = |id| {
            let server = cluster.owner(id).and_then(|(node, _)| cluster.address(node));
            server.is_some_and(|address| links.failures(address) > 0)
        };
        let doubted =
            self.partitions.iter().filter(|(id, one)| is_lost(**id) || one.is_quiet(base));
        doubted.flat_map(|(id, _)| cluster.replicas(*id)).collect()
    }

    /// Periodically moves the home connection to another node, which may have a newer view. Called while a partition is
    /// not ready, or while the views received list no nodes.
    fn scout(&mut self, unready_since: Time) {
        let due = self.scouted.max(unready_since) + SCOUT_EVERY;
        if due > self.base.now {
            return self.base.wake_by(due);
        }
        self.scouted = self.base.now;
        self.links.move_home(&mut self.base, &self.cluster);
        self.base.wake_by(self.base.now + SCOUT_EVERY);
    }

    // Time.

    fn on_timer(&mut self) {
        self.base.rang();
        for conn in self.links.on_timer(&mut self.base) {
            self.lost(conn);
        }
        for (id, partition) in &mut self.partitions {
            partition.on_timer(&mut self.base);
            self.touched.insert(*id);
        }
        let problem = self.links.problem();
        for marked in self.requests.on_timer(&mut self.base, &problem) {
            self.on_marked(Some(marked));
        }
        let now = self.base.now;
        let (due, waiting): (Vec<_>, Vec<_>) = std::mem::take(&mut self.describes)
            .into_iter()
            .partition(|describe| describe.deadline <= now);
        self.describes = waiting;
        for Describe { call, .. } in due {
            let why =
                if self.cluster.is_known() { self.cluster.emptiness() } else { problem.clone() };
            self.base.answer(call, Err(Unanswered::TimedOut(why)));
        }
        for describe in &self.describes {
            self.base.wake_by(describe.deadline);
        }
        for early in self.early.extract_if(.., |early| early.deadline <= now) {
            self.base.answer(early.call, Err(Unanswered::TimedOut(problem.clone())));
        }
        for early in &self.early {
            self.base.wake_by(early.deadline);
        }
        self.stirred = true;
    }

    fn on_end_of_turn(&mut self) {
        self.keep_in_step();
        let base = &mut self.base;
        while let Some(id) = self.touched.pop_first() {
            if let Some(partition) = self.partitions.get_mut(&id) {
                partition.end_of_turn(base);
                if let Some(call) = partition.next_refusal_check() {
                    self.requests.mark(base, id, MarkPurpose::Refusals(call));
                    self.stirred = true;
                }
            }
        }
        let partitions = &self.partitions;
        let requests = &mut self.requests;
        let flushing = self.flushes.len();
        self.flushes.retain_mut(|flush| !flush.advance(base, partitions, requests));
        self.stirred |= flushing > 0;
        self.keep_in_step();
    }

    /// Handles the result of a request for a quorum-confirmed mark.
    fn on_marked(&mut self, marked: Option<Marked>) {
        let Some(Marked { partition, purpose, mark }) = marked else { return };
        match (purpose, mark) {
            (MarkPurpose::Begin(attachment), mark) => {
                let Some(begun) = attached(&mut self.partitions, attachment) else { return };
                match mark {
                    Ok(mark) => begun.newest(&mut self.base, mark),
                    Err(_) => self.requests.mark(&mut self.base, partition, purpose),
                }
                self.stirred = true;
            }
            (MarkPurpose::Refusals(call), mark) => {
                if let Some(refusing) = self.partitions.get_mut(&partition) {
                    refusing.on_log_end(&mut self.base, call, &mark);
                    self.touched.insert(partition);
                }
            }
            (MarkPurpose::Flush(call), mark) => {
                let Some(index) = self.flushes.iter().position(|flush| flush.call() == call) else {
                    return;
                };
                match mark {
                    Ok(mark) => {
                        self.flushes[index].marked(partition, mark);
                        self.hurry(partition, mark);
                    }
                    Err(why) => self.flushes.remove(index).fail(&mut self.base, why),
                }
            }
        }
    }

    // Shutdown.

    fn close(&mut self) {
        self.closed = true;
        while let Some((_, partition)) = self.partitions.pop_first() {
            partition.detach(&mut self.base, &Failure::Closed);
        }
        self.requests.close(&mut self.base);
        for flush in self.flushes.drain(..) {
            flush.fail(&mut self.base, Unanswered::Closed);
        }
        for describe in self.describes.drain(..) {
            self.base.answer(describe.call, Err(Unanswered::Closed));
        }
        for early in self.early.drain(..) {
            self.base.answer(early.call, Err(Unanswered::Closed));
        }
        self.links.close_all(&mut self.base);
        self.base.push(ClientEffect::Stop);
    }

    /// Handles an input after the client was closed: calls fail, and all other inputs are ignored.
    fn on_late(&mut self, input: ClientInput) {
        match input {
            ClientInput::Submit { call, .. } | ClientInput::Append { call, .. } => {
                self.base.end(call, Ending::Failed(Failure::Closed));
            }
            ClientInput::Flush { call }
            | ClientInput::Resolve { call, .. }
            | ClientInput::Fetch { call, .. }
            | ClientInput::Search { call, .. }
            | ClientInput::SearchArchive { call, .. }
            | ClientInput::Describe { call, .. }
            | ClientInput::AskNode { call, .. }
            | ClientInput::Operate { call, .. }
            | ClientInput::Choose { call, .. } => {
                self.base.answer(call, Err(Unanswered::Closed));
            }
            _ => {}
        }
    }
}

fn attached(
    partitions: &mut BTreeMap<PartitionId, Partition>,
    attachment: Attachment,
) -> Option<&mut Partition> {
    partitions
        .get_mut(&attachment.partition)
        .filter(|partition| partition.attachment() == attachment)
}
