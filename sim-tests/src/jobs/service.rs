//! The processes that append and handle jobs, and the faults that strike them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join, join_all};
use madsim::time::{sleep, timeout};
use waltz_client::workers::{Timer, Unpark, Worker, WorkerOptions, WorkerStart, message};
use waltz_client::{
    AppendRequest, Client, ClientConfig, FeedMode, LockId, NoDatabase, PartitionId,
};
use waltz_core::time::Random;
use waltz_runtime_sim::{Crash, SimWorld};

use super::{Oracle, PARTITIONS, PAUSE};
use crate::workloads::service_host;

pub(super) const PROCESSES: u32 = 3;
const WORKER: &str = "work";
const HANDLERS: usize = 3;
const KEYS: u64 = 12;
/// How many pauses the processes get to finish all jobs once the faults are over.
const DRAIN_ROUNDS: u32 = 300;

#[derive(Clone)]
pub(crate) struct Service {
    world: SimWorld,
    pub(crate) config: ClientConfig,
    /// The idempotency key of each order and message, by its unique data.
    ids: Arc<Mutex<BTreeMap<Vec<u8>, String>>>,
}

impl Service {
    pub(crate) fn new(world: SimWorld, config: ClientConfig) -> Self {
        Self { world, config, ids: Arc::default() }
    }

    /// Runs processes that also append jobs, and injects faults into them. Kills all of them at the end.
    pub(crate) async fn disturb(&self, time: Duration) {
        let world = &self.world;
        let mut random = self.world.random();
        (0..PROCESSES).for_each(|process| self.start(process, true));
        let end = world.now() + time;
        while world.now() < end {
            sleep(random.between(Duration::ZERO, 5 * PAUSE)).await;
            let process = (random.bits() % u64::from(PROCESSES)) as u32;
            let host = service_host(process);
            let length = random.between(PAUSE, 8 * PAUSE);
            match random.bits() % 4 {
                0 => self.start(process, true),
                1 => world.clocks().jump(&host, length),
                _ => {
                    world.pause(&host);
                    sleep(length).await;
                    world.resume(&host);
                }
            }
        }
        self.kill_all();
    }

    /// Runs new processes until the log has every result.
    pub(crate) async fn drain(&self, client: &Client, oracle: &mut Oracle) -> anyhow::Result<()> {
        (0..PROCESSES).for_each(|process| self.start(process, false));
        let mut times = Vec::new();
        for round in 1.. {
            sleep(PAUSE).await;
            let previous = std::mem::replace(&mut times, oracle.probe(client).await?);
            match oracle.check_complete(&previous) {
                Ok(()) => break,
                Err(_) if round < DRAIN_ROUNDS => {}
                unfinished => return unfinished,
            }
        }
        self.kill_all();
        Ok(())
    }

    pub(super) fn kill_all(&self) {
        (0..PROCESSES).for_each(|process| self.world.crash(&service_host(process), Crash::Process));
    }

    fn start(&self, process: u32, appends: bool) {
        let service = self.clone();
        drop(self.world.start(&service_host(process), move |host| async move {
            let mut random = host.random();
            let mode =
                if random.bits().is_multiple_of(4) { FeedMode::Headers } else { FeedMode::Records };
            let mut config = service.config.clone().feed(mode);
            if appends && random.bits().is_multiple_of(2) {
                // Appends then end in doubt during an outage.
                config = config.mount_timeout(2 * PAUSE).request_timeout(5 * PAUSE);
            }
            loop {
                if let Ok(client) =
                    Client::connect_on(host.runtime(), config.clone(), NoDatabase::newest()).await
                {
                    service.serve(&client, appends, &mut random).await;
                    client.close().await;
                }
                sleep(PAUSE).await;
            }
        }));
    }

    /// Works for a random time, and then closes the worker.
    pub(crate) async fn serve(&self, client: &Client, appends: bool, random: &mut Random) {
        let options = WorkerOptions::new(WORKER)
            .event("order")
            .start(WorkerStart::Beginning)
            .key("key")
            .tiny();
        let options = options.attempts(3).backoff(PAUSE / 4).timeout(10 * PAUSE).lease(2 * PAUSE);
        let Ok(worker) = client.worker(options).await else { return };
        let handlers =
            join_all((0..HANDLERS).map(|_| self.handle(&worker, Random::new(random.bits()))));
        let lifetime = random.between(10 * PAUSE, 100 * PAUSE);
        let unpark = async {
            loop {
                sleep(10 * PAUSE).await;
                // The oracle notices a job that stays parked.
                let _ = client.unpark(WORKER, None, Unpark::Retry).await;
            }
        };
        let produce = async {
            if appends {
                produce(client, random).await;
            }
        };
        let run = async {
            let _ = timeout(lifetime, join(produce, unpark)).await;
            worker.close().await;
        };
        join(handlers, run).await;
    }

    async fn handle(&self, worker: &Worker, mut random: Random) {
        while let Some(job) = worker.next().await {
            if job.transaction().event() != Some("waltz-timer") {
                let earlier =
                    self.ids.lock().expect("nobody panics").insert(job.data().to_vec(), job.id());
                assert!(earlier.is_none_or(|id| id == job.id()), "the id of {job:?} has changed");
            }
            let longest = if random.bits().is_multiple_of(200) { 20 * PAUSE } else { PAUSE / 5 };
            sleep(random.between(Duration::ZERO, longest)).await;
            let result = AppendRequest::new(job.transaction().id().to_string()).event("done");
            match random.bits() % 8 {
                0 => drop(job),
                1 => drop(job.fail("the provider has failed")),
                2 => drop(job.complete(Some(result.write_lock(LockId::new("total", 0))))),
                _ => drop(job.complete(Some(result))),
            }
        }
    }
}

async fn produce(client: &Client, random: &mut Random) {
    loop {
        sleep(random.between(Duration::ZERO, PAUSE / 2)).await;
        let [from, to] =
            [(); 2].map(|()| PartitionId((random.bits() % u64::from(PARTITIONS)) as u32));
        let key = (random.bits() % KEYS).to_string();
        let data = random.bits().to_string();
        let timer = Timer::new(WORKER, format!("timer-{key}"));
        let request = match random.bits() % 8 {
            0 => timer.after(random.between(Duration::ZERO, 15 * PAUSE), data),
            1 => {
                // The cancellation races with the handler.
                let _ = client.append(from, timer.after(Duration::ZERO, data)).await;
                sleep(random.between(Duration::ZERO, PAUSE / 4)).await;
                timer.cancel()
            }
            2 | 3 => message(WORKER, to, key, data),
            _ => AppendRequest::new(data).event("order").label("key", key),
        };
        // The oracle learns from the log what was committed.
        let _ = client.append(from, request).await;
    }
}
