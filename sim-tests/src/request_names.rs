//! Runs in which processes repeat named requests in a log that retains only its window for names (`--set request-names`).
//!
//! An operator keeps changing the window, and trims one partition within it. Within the shorter window, all attempts
//! and lookups of a name must find the same transaction. Names may be refused only in the partition that the operator
//! trims. After the faults, retention must trim everything, and both partitions must take new names.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, ensure};
use madsim::time::{sleep, timeout};
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::request_names::set_name_window;
use waltz_client::errors::{FeedError, OnceError};
use waltz_client::operator::OperatorRequest;
use waltz_client::{
    AppendRequest, Client, ClientConfig, NoDatabase, PartitionId, RequestName, TransactionId,
};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::io::Address;
use waltz_core::time::{Random, Time};
use waltz_runtime_sim::{Crash, SimRuntime, SimWorld};

use crate::cluster::address;
use crate::plan::{FaultKind, Plan};
use crate::terminal::Terminal;
use crate::workloads::{Stage, TIMEOUT, service_host};

const WINDOWS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(3)];
const PAUSE: Duration = Duration::from_millis(100);
/// Only retention trims this partition.
const RETAINED: PartitionId = PartitionId(0);
/// The operator also trims this partition.
const TRIMMED: PartitionId = PartitionId(1);
/// A repeat picks one of this many newest requests, which reach back beyond the window.
const RECENT: usize = 64;

/// Makes a plan one of these runs.
pub(crate) fn prepare(plan: &mut Plan) {
    crate::jobs::prepare(plan);
    plan.jobs = false;
    plan.request_names = true;
    // The nodes' clocks measure the window, and the checks use the true time.
    plan.faults.retain(|fault, _| ![FaultKind::Jump, FaultKind::Drift].contains(fault));
}

/// Runs the processes through the storm. Returns the number of committed requests, and the first violation.
pub(crate) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    let world = stage.world.clone();
    let config = stage.client_config();
    let scene = Scene { world: world.clone(), config, oracle: Arc::default() };
    let operator = Address("names-operator".to_owned());
    let this = scene.clone();
    drop(world.start(&operator, move |host| this.operate(host.runtime(), host.random())));
    for process in 0..stage.plan.services {
        let this = scene.clone();
        drop(
            world.start(&service_host(process), move |host| {
                this.serve(host.runtime(), host.random())
            }),
        );
    }
    // The checks of a calm run assume that nothing fails.
    if stage.plan.faults.is_empty() && stage.plan.calm.is_none() && stage.plan.shape.nodes >= 3 {
        fail_over_to_stale_node(stage).await;
    } else {
        sleep(stage.plan.storm).await;
    }
    (0..stage.plan.services)
        .for_each(|process| world.crash(&service_host(process), Crash::Process));
    // A cluster that does not recover is reported by the caller.
    stage.recovery.wait().await;
    world.crash(&operator, Crash::Process);
    let this = scene.clone();
    let audit = world.start(&operator, move |host| async move {
        let audit = timeout(TIMEOUT, Box::pin(this.audit(host.runtime()))).await;
        audit.ok().context("retention does not resume, or new names stay refused")
    });
    let stall = audit.await.expect("nobody kills the auditor").err();
    let mut oracle = scene.oracle();
    let violation =
        oracle.violation.take().or(stall).map(|error| format!("request names: {error:#}"));
    let committed = oracle.requests.iter().filter(|request| request.id.is_some()).count();
    (committed as u64, violation.into_iter().collect())
}

/// Pauses the server of [`RETAINED`] after it has trimmed. If the coordinator is external, the other nodes are cut off
/// from it before that, so the successor inherits a trim whose expiry it has not heard of. Random faults rarely do that.
async fn fail_over_to_stale_node(Stage { world, cluster, plan, .. }: &Stage) {
    let step = plan.storm / 4;
    sleep(step).await;
    let server = cluster.measurements().all().into_iter().find_map(|(index, measured)| {
        measured.partitions.iter().any(|one| one.partition == RETAINED).then_some(index)
    });
    let Some(server) = server else { return sleep(3 * step).await };
    let cut_others = |is_cut: bool| {
        let Some(coordinator) = cluster.outside() else { return };
        for index in (0..plan.shape.nodes).filter(|index| *index != server) {
            coordinator.cut(index, is_cut);
        }
    };
    cut_others(true);
    sleep(step).await;
    world.pause(&address(server));
    sleep(step).await;
    world.resume(&address(server));
    cut_others(false);
    sleep(step).await;
}

#[derive(Clone, Copy)]
struct Request {
    partition: PartitionId,
    /// No attempt was sent before this time.
    created: Time,
    /// The first transaction that any call has reported.
    id: Option<TransactionId>,
}

#[derive(Default)]
struct Oracle {
    has_window: bool,
    /// A request's index is its name.
    requests: Vec<Request>,
    violation: Option<anyhow::Error>,
}

impl Oracle {
    /// Creates a request, or picks a recent one.
    fn pick(&mut self, now: Time, random: &mut Random) -> (usize, Request) {
        let mut age = random.bits() as usize % RECENT;
        if age >= self.requests.len() || random.bits().is_multiple_of(3) {
            let partition = [RETAINED, TRIMMED][random.bits() as usize % 2];
            self.requests.push(Request { partition, created: now, id: None });
            age = 0;
        }
        let index = self.requests.len() - 1 - age;
        (index, self.requests[index])
    }

    /// Checks the result of a call. `before` is the request as it was known when the call began.
    fn check(
        &mut self,
        now: Time,
        (index, before): (usize, Request),
        result: Result<Option<TransactionId>, OnceError>,
    ) -> anyhow::Result<()> {
        let may_have_expired = now.since(before.created) >= WINDOWS[0];
        match result {
            Ok(Some(id)) => {
                let first = *self.requests[index].id.get_or_insert(id);
                ensure!(
                    first == id || may_have_expired,
                    "request {index} is both {first} and {id}"
                );
            }
            Ok(None) => {
                ensure!(
                    before.id.is_none() || may_have_expired,
                    "request {index} is forgotten early"
                );
            }
            Err(error @ OnceError::Search(FeedError::Trimmed { .. })) => {
                ensure!(before.partition == TRIMMED, "retention refuses request {index}: {error}");
            }
            Err(_) => {}
        }
        Ok(())
    }
}

#[derive(Clone)]
struct Scene {
    world: SimWorld,
    config: ClientConfig,
    oracle: Arc<Mutex<Oracle>>,
}

impl Scene {
    fn oracle(&self) -> MutexGuard<'_, Oracle> {
        self.oracle.lock().expect("nobody panics")
    }

    async fn connect(&self, runtime: &SimRuntime) -> Client {
        loop {
            match Client::connect_on(runtime.clone(), self.config.clone(), NoDatabase::newest())
                .await
            {
                Ok(client) => return client,
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    async fn set_window(&self, runtime: &SimRuntime, window: Duration) {
        let terminal = Terminal::new(&self.world, runtime.clone(), self.config.clone(), 30 * PAUSE);
        loop {
            let command = terminal.run("admin log names", async |operator, _| {
                Ok(Exit::granted(set_name_window(operator, DEFAULT_LOG, Some(window)).await?))
            });
            match Box::pin(command).await {
                Ok(()) => return self.oracle().has_window = true,
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    async fn operate(self, runtime: SimRuntime, mut random: Random) {
        let client = self.connect(&runtime).await;
        for window in WINDOWS.into_iter().cycle() {
            self.set_window(&runtime, window).await;
            sleep(random.between(PAUSE, 2 * window)).await;
            if let Ok(start) = client.end_of(TRIMMED).await {
                // No check depends on whether the trim happens.
                let _ = client.operate(OperatorRequest::trim_by_force(TRIMMED, start)).await;
            }
        }
    }

    async fn serve(self, runtime: SimRuntime, mut random: Random) {
        let client = self.connect(&runtime).await;
        loop {
            sleep(random.between(Duration::ZERO, 2 * PAUSE)).await;
            if !self.oracle().has_window {
                continue;
            }
            let (index, request) = self.oracle().pick(self.world.now(), &mut random);
            let partition = request.partition;
            let name = RequestName::new(&index.to_string());
            let result = match random.bits() % 4 {
                0 => Box::pin(client.find_request(partition, name)).await,
                _ => append(&client, partition, name).await.map(Some),
            };
            let mut oracle = self.oracle();
            if let Err(violation) = oracle.check(self.world.now(), (index, request), result) {
                oracle.violation.get_or_insert(violation);
            }
        }
    }

    /// Waits until each partition takes a new name, and retention has trimmed all earlier transactions.
    async fn audit(&self, runtime: SimRuntime) {
        if !self.oracle().has_window {
            self.set_window(&runtime, WINDOWS[0]).await;
        }
        let client = self.connect(&runtime).await;
        for partition in [RETAINED, TRIMMED] {
            let id = loop {
                match append(&client, partition, RequestName::new("last")).await {
                    Ok(id) => break id,
                    Err(_) => sleep(PAUSE).await,
                }
            };
            while !client.name_holds(partition).await.is_ok_and(|holds| holds.start.next() >= id) {
                sleep(PAUSE).await;
                // Retention by size is due only after an append.
                let _ = client.append(partition, AppendRequest::new("filler")).await;
            }
        }
    }
}

async fn append(
    client: &Client,
    partition: PartitionId,
    name: RequestName,
) -> Result<TransactionId, OnceError> {
    Ok(Box::pin(client.append_once(partition, AppendRequest::new("paid"), name, None)).await?.id)
}
