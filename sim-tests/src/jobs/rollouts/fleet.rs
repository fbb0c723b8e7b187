//! The processes of a service with three workers: for short orders, for payments, and for reports that never finish.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{join, join3, select};
use madsim::time::sleep;
use tokio::sync::{Semaphore, oneshot};
use waltz_client::workers::{FinalFailure, Job, Worker, WorkerError, WorkerOptions, WorkerStart};
use waltz_client::{AppendRequest, CallbackError, Client, ClientConfig, NoDatabase};
use waltz_runtime_sim::{Crash, SimWorld};

use super::payments;
use crate::jobs::PAUSE;
use crate::workloads::service_host;

pub(super) const ORDERS: &str = "orders";
pub(super) const PROCESSES: usize = 3;
/// Each release has a higher version of the worker for orders.
pub(super) const NEWEST: usize = 2;
pub(super) const LEASE: Duration = Duration::from_secs(1);
/// This process fails every order.
const BROKEN: usize = 0;

#[derive(Clone)]
pub(super) struct Fleet {
    world: SimWorld,
    config: ClientConfig,
    attempts: u32,
    has_reports: bool,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    running: [Option<Process>; PROCESSES],
    pub(super) has_opened: [bool; PROCESSES],
    /// How long a closing process waits for its report.
    pub(super) close_timeout: Duration,
    /// The newest attempt at a report.
    pub(super) report: Option<ReportAttempt>,
}

struct Process {
    /// Closing this semaphore asks the process to end.
    signal: Arc<Semaphore>,
    ended: oneshot::Receiver<()>,
}

pub(super) struct ReportAttempt {
    pub(super) process: usize,
    pub(super) number: u32,
    pub(super) is_isolated: bool,
}

impl Fleet {
    pub(super) fn new(world: SimWorld, config: ClientConfig, has_reports: bool) -> Self {
        let attempts = 2 + (world.random().bits() % 4) as u32;
        Self { world, config, attempts, has_reports, state: Arc::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics")
    }

    /// Asks a process to close, kills it if it has not ended after a lease, and starts its successor.
    pub(super) async fn deploy(&self, process: usize, release: usize) {
        let running = self.state().running[process].take();
        if let Some(Process { signal, ended }) = running {
            signal.close();
            select(ended, pin!(sleep(LEASE))).await;
        }
        self.start(process, release);
    }

    /// Starts a process, and kills its predecessor.
    pub(super) fn start(&self, process: usize, release: usize) {
        let signal = Arc::new(Semaphore::new(0));
        let (end, ended) = oneshot::channel();
        self.state().running[process] = Some(Process { signal: signal.clone(), ended });
        self.state().has_opened[process] = false;
        let this = self.clone();
        drop(self.world.start(&service_host(process as u32), move |host| async move {
            let client =
                Client::connect_on(host.runtime(), this.config.clone(), NoDatabase::newest());
            let client = client.await.expect("the client waits for the cluster");
            let schedules = super::schedules::serve(&client, release, &signal);
            join(this.serve(&client, process, release, &signal), schedules).await;
            client.close().await;
            let _ = end.send(());
        }));
    }

    pub(super) fn kill_all(&self) {
        (0..PROCESSES as u32)
            .for_each(|process| self.world.crash(&service_host(process), Crash::Process));
    }

    async fn serve(&self, client: &Client, process: usize, release: usize, signal: &Semaphore) {
        let orders = WorkerOptions::new(ORDERS)
            .event("order")
            .start(WorkerStart::Beginning)
            .key("key")
            .version(release as u32);
        let orders = orders.attempts(self.attempts).backoff(PAUSE / 8);
        let reports = WorkerOptions::new("reports")
            .event("report")
            .start(WorkerStart::Beginning)
            .timeout(3600 * LEASE);
        let open = async |options: WorkerOptions| {
            client.worker(options.lease(LEASE)).await.expect("the worker waits for the cluster")
        };
        let close = async |worker: &Worker| {
            drop(signal.acquire().await);
            let timeout = self.state().close_timeout;
            worker.close_within(timeout).await;
        };
        let orders = async {
            let worker = open(orders).await;
            self.state().has_opened[process] = true;
            join(handle_orders(&worker, process), close(&worker)).await;
        };
        let reports = async {
            if self.has_reports {
                let worker = open(reports).await;
                join(self.hold_reports(&worker, process), close(&worker)).await;
            }
        };
        let payments = async {
            let worker = open(payments::options()).await;
            join(payments::handle(&worker, process == BROKEN), close(&worker)).await;
        };
        join3(orders, reports, payments).await;
    }

    /// Returns the reports unfinished, so that they outlive the close.
    async fn hold_reports(&self, worker: &Worker, process: usize) -> Vec<Job> {
        let mut running = Vec::new();
        while let Some(job) = worker.next().await {
            let is_isolated =
                worker.problems().values().any(|it| matches!(it, WorkerError::Isolated { .. }));
            self.state().report =
                Some(ReportAttempt { process, number: job.attempt(), is_isolated });
            running.push(job);
        }
        running
    }
}

async fn handle_orders(worker: &Worker, process: usize) {
    let handler = || async {
        while let Some(job) = worker.next().await {
            sleep(PAUSE / 10).await;
            drop(match result_of(&job, process) {
                Ok(result) => job.complete(Some(result)),
                Err(error) => job.fail_with(error),
            });
        }
    };
    join(handler(), handler()).await;
}

fn result_of(job: &Job, process: usize) -> Result<AppendRequest, CallbackError> {
    match job.data() {
        b"declined" => Err(FinalFailure::new("the card was declined").into()),
        _ if process == BROKEN => Err("the secret is wrong".into()),
        _ => Ok(AppendRequest::new(job.transaction().id().to_string()).event("done")),
    }
}
