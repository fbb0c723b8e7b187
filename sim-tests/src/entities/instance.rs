//! The life of one instance of the service, from its start through the storm and the contest.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join_all, select};
use madsim::task::JoinHandle;
use madsim::time::{sleep, timeout};
use waltz_client::legacy::Batch;
use waltz_client::{AppendRequest, Client, FeedMode, PartitionLocalLock};
use waltz_core::time::Random;
use waltz_runtime_sim::{Latency, Quality, SimHost};

use super::failures::BOUND;
use super::feed::Feed;
use super::model::{BUSY, EntityId, KEYS, Note};
use super::request::{Answer, Decision};
use super::service::Service;
use super::workload::{Foreign, below};
use super::{Handicap, PARTITIONS, PAUSE, Run};
use crate::workloads::service_host;

const CALLERS: usize = 2;
/// How much later a handicapped instance learns of a change. The rival makes several decisions in that time.
const DELAY: Duration = Duration::from_millis(30);
/// How many calls and jobs have to win against the rival.
const CHALLENGES: usize = 2;
/// More than any loop of calls needs, unless the client has a bug.
const ATTEMPTS: usize = 40;

#[derive(Clone, Copy)]
pub(super) enum Task {
    /// Makes calls through the storm, and then takes part in the contest.
    Serve,
    /// Loads and changes every shared entity.
    Audit,
}

pub(super) struct Instance<N: Note> {
    pub(super) number: u32,
    pub(super) run: Arc<Run>,
    pub(super) service: Service<N>,
}

/// Starts an instance, and kills the one that ran on its host. Instances with even numbers can't read notes.
pub(super) fn start(run: &Arc<Run>, number: u32, task: Task) -> JoinHandle<()> {
    let shared = run.clone();
    run.world.start(&service_host(number), move |host: SimHost| async move {
        match number.is_multiple_of(2) {
            true => Instance::<bool>::live(shared, number, host, task).await,
            false => Instance::<u64>::live(shared, number, host, task).await,
        }
    })
}

impl<N: Note> Instance<N> {
    async fn live(run: Arc<Run>, number: u32, host: SimHost, task: Task) {
        let mut random = host.random();
        let mode = if below(&mut random, 3) == 0 { FeedMode::Headers } else { FeedMode::Records };
        let is_slow = number == run.challenger() && run.handicap == Handicap::Slow;
        let delay = if is_slow { DELAY } else { Duration::ZERO };
        let feed = Feed { observations: run.observations.clone(), delay };
        let client = Client::connect_on(host.runtime(), run.config.clone().feed(mode), feed).await;
        let service = open(&run, client.expect("nobody gives up"), &mut random).await;
        let instance = Self { number, run, service };
        match task {
            Task::Serve if instance.run.has_jobs => {
                select(pin!(instance.serve(random)), pin!(instance.work())).await;
            }
            Task::Serve => instance.serve(random).await,
            Task::Audit => instance.audit().await,
        }
    }

    async fn serve(&self, mut random: Random) {
        let run = &self.run;
        self.keep_distance();
        let callers = join_all((0..CALLERS).map(|_| self.keep_calling(Random::new(random.bits()))));
        join(callers, self.keep_following(Random::new(random.bits()))).await;
        // `perform` reports a cluster that does not heal.
        run.healed.wait().await;
        if self.number == 0 {
            self.complete_coverage(&mut random).await;
        }
        self.deposit(&[BUSY]).await;
        run.barrier.wait().await;
        run.observations.lock().settled.get_or_insert(run.world.now());
        match self.number {
            0 => _ = join_all((0..run.rivals).map(|_| self.be_rival())).await,
            number if number == run.challenger() => self.challenge().await,
            _ => {}
        }
        // An instance that ends would hand over its jobs.
        run.barrier.wait().await;
        if self.number == 0 {
            self.leave_claim(&mut random).await;
        }
    }

    async fn keep_calling(&self, mut random: Random) {
        while self.run.world.now() < self.run.storm_end {
            self.act(&mut random).await;
            sleep(random.between(Duration::ZERO, PAUSE)).await;
        }
    }

    /// Reacts to the decisions of other instances, before this instance's feed can have shown them.
    async fn keep_following(&self, mut random: Random) {
        let mut news = self.run.news.notified();
        let time_left = || self.run.storm_end.since(self.run.world.now());
        while timeout(time_left(), news).await.is_ok() && !time_left().is_zero() {
            news = self.run.news.notified();
            let (author, decision) =
                self.run.acknowledged.lock().expect("no holder panics").clone();
            if author != self.number {
                self.follow(decision, &mut random).await;
            }
        }
    }

    /// Moves a distant instance away from the nodes, until the network is calmed.
    fn keep_distance(&self) {
        if self.number != self.run.challenger() || self.run.handicap != Handicap::Distant {
            return;
        }
        let network = self.run.world.network();
        let host = &service_host(self.number);
        let one_way = DELAY.as_micros() as u64 / 2;
        for (from, to) in self.run.nodes.iter().flat_map(|node| [(host, node), (node, host)]) {
            let latency = Latency::micros(one_way, one_way + 500);
            network.set_quality(from, to, Quality { latency, ..network.quality(from, to) });
        }
    }

    /// Causes the splits, snapshots and repairs that the storm has left no time for, and awaits the storm's jobs.
    async fn complete_coverage(&self, random: &mut Random) {
        self.append_foreign(BUSY, Foreign::Overdraft).await;
        for _ in (0..ATTEMPTS).take_while(|_| self.run.padding.load(Ordering::Relaxed) > 0) {
            self.exceed_limit(random).await;
        }
        if self.run.has_jobs {
            self.await_jobs().await;
        }
    }

    /// Keeps the busy account busy, until the challenger has finished or is late.
    async fn be_rival(&self) {
        let end = self.run.world.now() + 2 * BOUND;
        while !self.run.is_contest_over.load(Ordering::Relaxed) && self.run.world.now() < end {
            join(self.service.decide(Decision::on([(BUSY, Some(1))])), sleep(DELAY / 3)).await;
        }
    }

    /// Makes calls and jobs that compete with the rival. The oracle checks how long the calls take.
    async fn challenge(&self) {
        self.keep_distance();
        for _ in 0..CHALLENGES {
            self.deposit(&[BUSY]).await;
        }
        if self.run.has_jobs {
            join_all((0..CHALLENGES).map(|_| self.append_job(BUSY))).await;
            if timeout(BOUND, self.await_jobs()).await.is_err() {
                self.run.observations.accuse("jobs on a busy account do not finish".to_owned());
                self.await_jobs().await;
            }
        }
        self.run.is_contest_over.store(true, Ordering::Relaxed);
    }

    /// Claims the busy account just before the instance is killed. The audit may wait only for the lease, up to its cap.
    async fn leave_claim(&self, random: &mut Random) {
        let lease = if below(random, 8) == 0 { "3600000" } else { "100" };
        let claim = AppendRequest::new(Batch::new()).event("waltz-claim").label("lease", lease);
        let claim = claim.append_lock(PartitionLocalLock::keyed(BUSY.kind, BUSY.key));
        _ = self.service.client.append(BUSY.partition(self.service.partitions), claim).await;
    }

    async fn audit(&self) {
        for row in KEYS {
            self.deposit(&[row.map(EntityId::account), row.map(EntityId::stock)].concat()).await;
        }
    }

    /// Deposits in each entity, after all the repairs that they need.
    async fn deposit(&self, entities: &[EntityId]) {
        let decision = Decision::on(entities.iter().map(|entity| (*entity, Some(1))));
        for _ in 0..ATTEMPTS {
            if !matches!(self.service.decide(decision.clone()).await, Answer::Unreadable(_)) {
                return;
            }
        }
        self.run.observations.accuse(format!("no repair cures {entities:?}"));
    }
}

/// Tries layouts until a deposit succeeds.
async fn open<N: Note>(run: &Run, client: Client, random: &mut Random) -> Service<N> {
    let planted = run.config.planted;
    let account = EntityId::account(KEYS[1][0]);
    let first = below(random, PARTITIONS as usize) as u32;
    for attempt in 0.. {
        let partitions = 1 + (first + attempt) % PARTITIONS;
        let accounts = client.entities(partitions).capacity(1 + below(random, 12));
        let service = Service {
            accounts: accounts.snapshots(N::IS_READABLE.into()).planted(planted),
            stocks: client.entities(partitions).planted(planted),
            client: client.clone(),
            partitions,
            observations: run.observations.clone(),
        };
        if matches!(service.decide(Decision::on([(account, Some(1))])).await, Answer::Decided(_)) {
            return service;
        }
        // The pause grows, so that a run in which every call fails stays short.
        sleep(PAUSE / 20 * (1 << attempt.min(9))).await;
    }
    unreachable!("a run ends before the attempts do")
}
