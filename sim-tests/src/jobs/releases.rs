//! The processes of `handlers.rs`: three releases of a service whose handlers may hang, kill their process or conflict.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{join, join_all};
use madsim::time::sleep;
use waltz_client::workers::{Job, Worker, WorkerOptions, WorkerStart};
use waltz_client::{AppendRequest, Client, ClientConfig, LockId};
use waltz_core::time::Random;
use waltz_runtime_sim::SimWorld;

use super::database::Database;
use super::{PARTITIONS, PAUSE, tally};
use crate::workloads::service_host;

pub(super) const WORKER: &str = "work";
pub(super) const ATTEMPTS: u32 = 4;
pub(super) const PROCESSES: usize = 2;
/// Release 1 adds the event `refund`, and release 2 changes the key.
pub(super) const NEWEST: usize = 2;
const HANDLERS: usize = 3;

#[derive(Clone)]
pub(super) struct Deployment {
    pub(super) world: SimWorld,
    pub(super) config: ClientConfig,
    pub(super) databases: [Database; PROCESSES],
    pub(super) state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    /// The newest release that was started, and the newest that has opened its worker.
    pub(super) started: usize,
    pub(super) opened: usize,
    /// The processes that a job has killed, or that have closed their worker.
    pub(super) ended: [bool; PROCESSES],
    pub(super) is_closing: [bool; PROCESSES],
    /// How many processes each job has killed, by its id.
    pub(super) kills: BTreeMap<String, u32>,
    /// The id of each job, by its partition and transaction.
    ids: BTreeMap<(u32, u64), String>,
    /// The last attempt that each running process has begun.
    last_attempts: [Option<Attempt>; PROCESSES],
    /// The same for the processes that have ended.
    pub(super) final_attempts: Vec<Attempt>,
    /// For each process, how many handlers of a job wait for their rival's append.
    waiting: [BTreeMap<(u32, u64), u32>; PROCESSES],
    /// The jobs of which two handlers in one process have waited at once, as in a long outage.
    pub(super) stuck_twice: Vec<(u32, u64)>,
}

/// A job's partition and transaction, and the number of one of its attempts.
type Attempt = ((u32, u64), u32);

impl State {
    fn count_waiting(&mut self, process: usize, job: (u32, u64), change: i32) {
        let count = self.waiting[process].entry(job).or_default();
        *count = count.saturating_add_signed(change);
        self.stuck_twice.extend((*count >= 2).then_some(job));
    }
}

fn options(release: usize) -> WorkerOptions {
    let first =
        WorkerOptions::new(WORKER).event("order").start(WorkerStart::Beginning).key("key").tiny();
    let first = first.attempts(ATTEMPTS).backoff(PAUSE / 4).timeout(5 * PAUSE).lease(2 * PAUSE);
    match release {
        0 => first,
        1 => first.event("refund").version(1),
        _ => first.event("refund").key("customer.id").version(2),
    }
}

impl Deployment {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics")
    }

    pub(super) fn start(&self, process: usize, release: usize) {
        let mut state = self.state();
        state.ended[process] = false;
        state.is_closing[process] = false;
        state.started = state.started.max(release);
        let last = state.last_attempts[process].take();
        state.final_attempts.extend(last);
        state.waiting[process].clear();
        drop(state);
        let this = self.clone();
        drop(self.world.start(&service_host(process as u32), move |host| async move {
            let database = this.databases[process].clone();
            if let Ok(client) =
                Client::connect_on(host.runtime(), this.config.clone(), database).await
                && let Ok(worker) = client.worker(options(release)).await
            {
                this.serve(&client, &worker, (process, release), host.random()).await;
            }
            sleep(PAUSE).await;
            this.state().ended[process] = true;
        }));
    }

    async fn serve(
        &self,
        client: &Client,
        worker: &Worker,
        (process, release): (usize, usize),
        mut random: Random,
    ) {
        let opened = self.state().opened;
        self.state().opened = opened.max(release);
        // Threads that hang are replaced, as in Python and Java.
        let stuck = Mutex::new(Vec::<Job>::new());
        let tallies = client.entities(PARTITIONS);
        let work = async |mut random: Random| {
            while let Some(job) = worker.next().await {
                let event = job.transaction().event();
                assert!(
                    release > 0 || event == Some("order"),
                    "release 0 gets a job for {event:?}"
                );
                let place = (job.transaction().partition().0, job.transaction().id().0);
                self.state().last_attempts[process] = Some((place, job.attempt()));
                let earlier = self.state().ids.insert(place, job.id());
                assert!(earlier.is_none_or(|id| id == job.id()), "the id of {job:?} has changed");
                if job.transaction().label("handler") == Some("hangs") {
                    let mut stuck = stuck.lock().expect("nobody panics");
                    let threads = stuck.iter().filter(|other| other.id() == job.id()).count();
                    assert!(job.attempt() == 1 || threads < 2, "{job:?} occupies a third thread");
                    stuck.push(job);
                } else {
                    if job.transaction().label("handler") == Some("works")
                        && random.bits().is_multiple_of(3)
                    {
                        tally::count(&tallies, &job).await;
                    }
                    self.handle(client, job, process, &mut random).await;
                }
            }
        };
        let close = async {
            while !self.state().is_closing[process] {
                sleep(PAUSE).await;
            }
            worker.close().await;
        };
        join(join_all((0..HANDLERS).map(|_| work(Random::new(random.bits())))), close).await;
    }

    async fn handle(&self, client: &Client, job: Job, process: usize, random: &mut Random) {
        sleep(random.between(Duration::ZERO, PAUSE / 5)).await;
        let transaction = job.transaction();
        let event = if self.databases[process].has(transaction) { "done" } else { "no-row" };
        let result = AppendRequest::new(transaction.id().to_string()).event(event);
        match transaction.label("handler") {
            Some("kills") => {
                *self.state().kills.entry(job.id()).or_default() += 1;
                self.state().ended[process] = true;
                std::future::pending().await
            }
            Some("conflicts") => {
                let lock = LockId::new("stock", transaction.id().0);
                let place = (transaction.partition().0, transaction.id().0);
                self.state().count_waiting(process, place, 1);
                let rival = AppendRequest::new("").append_lock(lock);
                let appended = client.append(transaction.partition(), rival).await;
                self.state().count_waiting(process, place, -1);
                match appended {
                    Ok(_) => drop(job.complete(Some(result.write_lock(lock)))),
                    Err(_) => drop(job.fail("the rival's append has failed before any conflict")),
                }
            }
            _ => drop(job.complete(Some(result))),
        }
    }
}
