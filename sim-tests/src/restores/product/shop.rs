//! The application: one process with a SQL copy, entities and a worker, and the comparison of each with the log.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use futures_util::future::{Either, join, select};
use madsim::time::sleep;
use waltz_client::{
    Client, ClientConfig, Entities, Entity, HistoryOptions, PartitionId, PartitionState,
    Partitions, Query, Transaction,
};
use waltz_core::io::Address;
use waltz_core::time::{Random, WallTime};
use waltz_runtime_sim::{Crash, Event, SimHost, SimWorld};

use super::group::Group;
use crate::databases::{self, Database};
use crate::jobs::{self, Oracle, PARTITIONS};
use crate::restores::site::Site;
use crate::restores::{Scene, retry};

pub(super) const LOG: &str = "shop";
const HOST: &str = "shop";
const ACCOUNTS: [&str; 4] = ["a", "b", "c", "d"];
const PAUSE: Duration = Duration::from_millis(200);

/// An entity that keeps its changes, which are unique numbers.
#[derive(Debug, Clone, Default)]
struct Account(Vec<u64>);

impl Entity for Account {
    const KIND: &str = "account";
    type Change = u64;

    fn apply(&mut self, deposit: &u64) {
        self.0.push(*deposit);
    }
}

pub(super) struct Shop {
    scene: Scene,
    process: Process,
    group: Group,
}

/// What outlives a process of the shop.
#[derive(Clone)]
struct Process {
    world: SimWorld,
    jobs: jobs::Service,
    state: Arc<Mutex<State>>,
}

struct State {
    database: Database,
    /// The deposits that the log must have, and when each was acknowledged.
    acknowledged: BTreeMap<u64, WallTime>,
    /// When a recovery or restore has last given up transactions.
    lost_at: Option<SystemTime>,
    /// Why a feed has last ended.
    problem: Option<String>,
}

fn empty_database(world: &SimWorld) -> Database {
    let database = Database::new(world.random());
    database.calm();
    database
}

impl Shop {
    pub(super) fn new(scene: &Scene) -> Self {
        let world = scene.world.clone();
        let acknowledged = BTreeMap::new();
        let database = empty_database(&world);
        let state = State { database, acknowledged, lost_at: None, problem: None };
        let jobs = jobs::Service::new(world.clone(), ClientConfig::new([HOST]));
        let process = Process { world, jobs, state: Arc::new(Mutex::new(state)) };
        Self { scene: scene.clone(), process, group: Group::new(scene) }
    }

    /// Starts a process, and kills the previous one.
    pub(super) fn start(&self, site: &Site) {
        self.start_process(site, true);
        self.group.start(site);
    }

    fn start_process(&self, site: &Site, is_busy: bool) {
        let process = self.process.clone();
        let config = site.config(LOG).partitions(Partitions::All);
        drop(
            self.scene
                .world
                .start(&Address(HOST.to_owned()), |host| process.run(host, config, is_busy)),
        );
    }

    pub(super) fn stop(&self) {
        self.scene.world.crash(&Address(HOST.to_owned()), Crash::Process);
        self.group.stop();
    }

    pub(super) fn check_deposited(&self) -> anyhow::Result<()> {
        ensure!(!self.process.state().acknowledged.is_empty(), "no deposit is acknowledged");
        Ok(())
    }

    /// The operator has given up the transactions from this time on.
    pub(super) fn forgive_losses(&self, since: WallTime) {
        let mut state = self.process.state();
        state.acknowledged.retain(|_, time| *time < since);
        state.lost_at = Some(UNIX_EPOCH + Duration::from_micros(self.scene.now().0));
    }

    /// Lets the worker finish, and compares everything with the log. Returns the number of its transactions.
    pub(super) async fn judge(&self, site: &Site, client: &Client) -> anyhow::Result<u64> {
        self.start_process(site, false);
        let mut jobs = self.process.jobs.clone();
        let lost_at = self.process.state().lost_at;
        jobs.config = site.config(LOG).partitions(Partitions::All);
        jobs.drain(client, &mut Oracle::after_loss(lost_at)).await.context("the worker")?;
        let mut log = Vec::new();
        for partition in (0..PARTITIONS).map(PartitionId) {
            let all = Query::new();
            let whole = HistoryOptions::new();
            log.push(client.history_with(partition, &all, whole).await?.transactions);
        }
        self.judge_entities(client, &log).await.context("the entities")?;
        retry(async || self.process.judge_database(&log)).await.context("the SQL copy")?;
        self.group.judge(&log).await.context("the Kafka group")?;
        Ok(log.iter().map(|one| one.len() as u64).sum())
    }

    async fn judge_entities(
        &self,
        client: &Client,
        log: &[Vec<Transaction>],
    ) -> anyhow::Result<()> {
        let mut logged = BTreeMap::<_, Vec<_>>::new();
        for one in log.iter().flatten().filter(|one| one.event() == Some(Account::KIND)) {
            for (key, deposit) in Entities::<Account>::changes(one).await? {
                logged.entry(key).or_default().push(deposit);
            }
        }
        let all: BTreeSet<_> = logged.values().flatten().copied().collect();
        let lost = self.process.state().acknowledged.keys().filter(|it| !all.contains(it)).count();
        ensure!(lost == 0, "the log lacks {lost} acknowledged deposits");
        let accounts = client.entities::<Account>(PARTITIONS);
        for key in ACCOUNTS {
            let Account(loaded) = accounts.read(key, Account::clone).await?;
            let logged = logged.remove(key).unwrap_or_default();
            ensure!(loaded == logged, "account {key} has {loaded:?}, and the log {logged:?}");
        }
        Ok(())
    }
}

impl Process {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the run")
    }

    /// Starts again whenever a feed ends. After a loss of transactions it does so with an empty database.
    async fn run(self, host: SimHost, config: ClientConfig, is_busy: bool) {
        let mut random = host.random();
        loop {
            let database = self.state().database.clone();
            database.disconnect(0);
            let copy = databases::Service::new(database, 0, random.bits(), config.planted);
            let copy = copy.without_consumer();
            if let Ok(client) = Client::connect_on(host.runtime(), config.clone(), copy).await {
                let work = Box::pin(self.work(&client, is_busy, Random::new(random.bits())));
                let problem = match select(work, Box::pin(until_ended(&client))).await {
                    Either::Left((never, _)) => match never {},
                    Either::Right((problem, _)) => problem,
                };
                self.note_end(problem);
                client.close().await;
            }
            sleep(PAUSE).await;
        }
    }

    fn note_end(&self, problem: String) {
        let host = Address(HOST.to_owned());
        let mut state = self.state();
        let now = self.world.now();
        self.world.trace().record(now, Event::on(&host, format_args!("stops: {problem}")));
        if state.lost_at.is_some() {
            state.database = empty_database(&self.world);
        }
        state.problem = Some(problem);
    }

    async fn work(&self, client: &Client, is_busy: bool, mut random: Random) -> Infallible {
        if is_busy {
            let mut of_jobs = Random::new(random.bits());
            let jobs = async {
                loop {
                    self.jobs.serve(client, true, &mut of_jobs).await;
                    sleep(PAUSE).await;
                }
            };
            join(jobs, self.deposit(client, random)).await;
        }
        std::future::pending().await
    }

    async fn deposit(&self, client: &Client, mut random: Random) {
        let accounts = client.entities::<Account>(PARTITIONS).capacity(2);
        loop {
            let key = ACCOUNTS[random.bits() as usize % ACCOUNTS.len()];
            let deposit = random.bits();
            let decided = accounts.decide(key, move |_| Ok::<_, Infallible>((vec![deposit], ())));
            if decided.await.is_ok() {
                self.state().acknowledged.insert(deposit, client.clock().wall_time());
            }
            sleep(random.between(Duration::ZERO, 2 * PAUSE)).await;
        }
    }

    fn judge_database(&self, log: &[Vec<Transaction>]) -> anyhow::Result<()> {
        let state = self.state();
        ensure!(state.database.violations().is_empty(), "{:?}", state.database.violations());
        for (partition, logged) in (0..).map(PartitionId).zip(log) {
            let applied = state.database.requests(partition);
            let differs = logged.iter().zip(&applied).find(|(one, row)| one.req_id() != **row);
            if let Some((one, _)) = differs {
                anyhow::bail!(
                    "it has another transaction than the log as {partition}/{}",
                    one.id()
                );
            }
            let has = applied.len();
            let wanted = logged.len();
            let problem = &state.problem;
            ensure!(has >= wanted, "it has {has} of {wanted} transactions, after {problem:?}");
        }
        Ok(())
    }
}

/// Returns the reason once a partition's feed has ended.
async fn until_ended(client: &Client) -> String {
    loop {
        sleep(PAUSE).await;
        let mut partitions = client.health().partitions.into_values();
        if let Some(ended) = partitions.find(|one| one.state == PartitionState::Ended) {
            return ended.problem.expect("a partition that has ended says why");
        }
    }
}
