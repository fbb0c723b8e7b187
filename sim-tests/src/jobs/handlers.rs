//! Runs with awkward handlers, databases that lag and go back, and deployments that change the worker (`--set awkward-jobs`).
//!
//! During the storm an operator discards what is parked. Afterwards one job of each awkward kind must get parked with
//! its reason within a bound, while all other jobs finish. No result may come from a database that lacked its job.
//! Some attempts also decide on an entity, which `tally.rs` checks.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::{Either, select};
use madsim::time::sleep;
use waltz_client::workers::{ParkedJob, Unpark};
use waltz_client::{
    AppendRequest, Client, HistoryOptions, Mark, NoDatabase, PartitionId, Query, Transaction,
};
use waltz_core::io::Address;
use waltz_core::time::{Random, Time};
use waltz_runtime_sim::Crash;

use super::releases::{ATTEMPTS, Deployment, NEWEST, PROCESSES, WORKER};
use super::{PARTITIONS, PAUSE, tally};
use crate::workloads::{Stage, service_host};

const ENDED: &str = "the process ended";
const STUCK: &str = "still run";
/// The label `handler` of each awkward kind of job, and the errors that it may be parked with.
const AWKWARD: [(&str, &[&str]); 3] = [
    ("hangs", &["did not finish", STUCK]),
    ("kills", &[ENDED]),
    ("conflicts", &["conflict", "did not finish"]),
];
/// How many pauses each phase gets once the faults are over.
const ROUNDS: u32 = 600;

/// Checks the log.
#[derive(Default)]
struct Ledger {
    results: u64,
    marks: [Mark; PARTITIONS as usize],
    /// The ordinary jobs without a result, by partition and customer.
    unfinished: BTreeMap<(u32, String), VecDeque<u64>>,
    /// The refunds that were appended while it was open whether they become jobs.
    optional: Vec<(u32, u64)>,
    tallies: tally::Checker,
}

impl Ledger {
    async fn read(&mut self, client: &Client) -> anyhow::Result<()> {
        for partition in 0..PARTITIONS {
            let new = HistoryOptions::new().after(self.marks[partition as usize]);
            let history = loop {
                match client.history_with(PartitionId(partition), &Query::new(), new.clone()).await
                {
                    Ok(history) => break history,
                    Err(_) => sleep(PAUSE).await,
                }
            };
            for one in &history.transactions {
                self.check(one).with_context(|| format!("transaction {partition}/{}", one.id()))?;
            }
            self.marks[partition as usize] = history.mark;
        }
        Ok(())
    }

    fn check(&mut self, one: &Transaction) -> anyhow::Result<()> {
        self.tallies.check(one)?;
        let partition = one.partition().0;
        let id = one.id().0;
        match (one.event(), one.label("handler")) {
            (_, Some("maybe")) => self.optional.push((partition, id)),
            (_, Some("works")) => {
                let customer = one.label("key").context("it has no key")?.to_owned();
                self.unfinished.entry((partition, customer)).or_default().push_back(id);
            }
            (Some("no-row"), _) => bail!("this result comes from a database that lacked its job"),
            (Some("done"), _) => {
                let job: u64 =
                    String::from_utf8_lossy(one.loaded_bytes().unwrap_or_default()).parse()?;
                self.results += 1;
                if self.optional.extract_if(.., |it| *it == (partition, job)).count() == 0 {
                    let mut keys =
                        self.unfinished.iter_mut().filter(|((here, _), _)| *here == partition);
                    let (_, of_key) = keys
                        .find(|(_, jobs)| jobs.contains(&job))
                        .context("its job must not get a result")?;
                    ensure!(
                        of_key.pop_front() == Some(job),
                        "job {job} has overtaken an earlier one of its key"
                    );
                    self.unfinished.retain(|_, jobs| !jobs.is_empty());
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// A job whose key is a label for the first releases, and another value in a nested field for the last.
fn job(event: &str, customer: &str, handler: &str) -> AppendRequest {
    let data = format!(r#"{{"customer": {{"id": "c{customer}"}}}}"#);
    AppendRequest::new(data).event(event).label("key", customer).label("handler", handler)
}

fn any_partition(random: &mut Random) -> PartitionId {
    PartitionId((random.bits() % u64::from(PARTITIONS)) as u32)
}

/// Appends jobs, and injects faults into the processes and their databases.
async fn disturb(deployment: &Deployment, client: &Client, time: Duration, random: &mut Random) {
    let end = deployment.world.now() + time;
    let mut appends = Vec::new();
    while deployment.world.now() < end {
        sleep(random.between(Duration::ZERO, PAUSE / 2)).await;
        let process = random.bits() as usize % PROCESSES;
        let customer = (random.bits() % 8).to_string();
        let request = match random.bits() % 64 {
            0 => job("order", &customer, AWKWARD[random.bits() as usize % AWKWARD.len()].0),
            1..=3 => {
                deployment.databases[process].go_back(random);
                continue;
            }
            4..=6 => {
                deployment.databases[process].stall(random.between(PAUSE, 8 * PAUSE));
                continue;
            }
            7..=10 => {
                deployment.state().is_closing[process] = true;
                continue;
            }
            11..=26 if deployment.state().opened > 0 => job("refund", &customer, "works"),
            11..=26 => job("refund", &customer, "maybe"),
            _ => job("order", &customer, "works"),
        };
        // The ledger learns from the log what was committed.
        appends.push(client.append(any_partition(random), request));
    }
    for append in appends {
        let _ = append.await;
    }
}

/// Restarts the processes that have ended. During the storm, some get a newer or an older release.
async fn supervise(deployment: &Deployment, calm_at: Time, mut random: Random) -> anyhow::Error {
    loop {
        sleep(PAUSE / 20).await;
        let (ended, started, opened) = {
            let state = deployment.state();
            if let Some((job, kills)) = state.kills.iter().find(|(_, kills)| **kills > 5 * ATTEMPTS)
            {
                return anyhow::anyhow!("job {job} has killed {kills} processes");
            }
            (state.ended, state.started, state.opened)
        };
        for process in (0..PROCESSES).filter(|process| ended[*process]) {
            let release = match random.bits() % 3 {
                _ if deployment.world.now() >= calm_at => NEWEST,
                0 => opened.saturating_sub(1),
                1 => NEWEST.min(opened + 1),
                _ => started,
            };
            deployment.start(process, release);
        }
    }
}

/// Returns the parked jobs, if each is awkward and has the error of its kind. During an outage, a job's
/// handlers can also get stuck, or its process can end. The check accepts those errors only if it recorded the event.
async fn parked_jobs(deployment: &Deployment, client: &Client) -> anyhow::Result<Vec<ParkedJob>> {
    let parked =
        client.worker_status(WORKER).await.map(|status| status.parked_jobs).unwrap_or_default();
    for job in &parked {
        let Ok(transaction) = client.fetch(job.partition, job.id).await else {
            return Ok(Vec::new());
        };
        let state = deployment.state();
        let place = (job.partition.0, job.id.0);
        let ended = state.final_attempts.contains(&(place, job.attempts)).then_some(ENDED);
        let stuck = state.stuck_twice.contains(&place).then_some(STUCK);
        let is_reason = |(handler, errors): &(&str, &[&str])| {
            transaction.label("handler") == Some(handler)
                && errors.iter().chain(&ended).chain(&stuck).any(|error| job.error.contains(error))
        };
        ensure!(
            AWKWARD.iter().any(is_reason),
            "{job:?} is parked, and its handler {:?}",
            transaction.label("handler")
        );
    }
    Ok(parked)
}

async fn discard_parked(deployment: &Deployment, client: &Client) -> anyhow::Result<()> {
    for job in parked_jobs(deployment, client).await? {
        // After an error the job is listed again.
        let _ = client.unpark(WORKER, Some((job.partition, job.id)), Unpark::Discard).await;
    }
    Ok(())
}

/// Waits until the backlog is only so many parked jobs. Without any, it discards those that get parked.
async fn drain(
    deployment: &Deployment,
    client: &Client,
    ledger: &mut Ledger,
    parked: usize,
) -> anyhow::Result<()> {
    for _ in 0..ROUNDS / 5 {
        sleep(5 * PAUSE).await;
        if parked == 0 {
            discard_parked(deployment, client).await?;
        }
        if client
            .worker_status(WORKER)
            .await
            .is_ok_and(|it| it.has_started && (it.backlog, it.parked) == (parked, parked))
        {
            parked_jobs(deployment, client).await?;
            ledger.read(client).await?;
            ensure!(
                ledger.unfinished.is_empty(),
                "the worker has lost the jobs {:?}",
                ledger.unfinished
            );
            return Ok(());
        }
    }
    bail!(
        "these jobs neither finish nor get parked: {:?}",
        client.worker_jobs(WORKER, None, 10).await
    )
}

/// Returns the number of results.
pub(super) async fn perform(stage: &Stage) -> anyhow::Result<u64> {
    let (databases, state) = Default::default();
    let deployment =
        Deployment { world: stage.world.clone(), config: stage.client_config(), databases, state };
    let storm = stage.plan.storm;
    let recovery = stage.recovery.clone();
    let checked = stage.world.start(&Address("auditor".to_owned()), move |host| async move {
        let deployment = &deployment;
        let mut random = host.random();
        let client =
            &Client::connect_on(host.runtime(), deployment.config.clone(), NoDatabase::newest())
                .await?;
        // This refund precedes every definition that has its event.
        while client.append(PartitionId(0), job("refund", "early", "must not run")).await.is_err() {
            sleep(PAUSE).await;
        }
        (0..PROCESSES).for_each(|process| deployment.start(process, 0));
        let supervisor =
            supervise(deployment, deployment.world.now() + storm, Random::new(random.bits()));
        let audit = async {
            let operate = async {
                loop {
                    sleep(10 * PAUSE).await;
                    discard_parked(deployment, client).await?;
                }
            };
            if let Either::Right((violation, _)) =
                select(pin!(disturb(deployment, client, storm, &mut random)), pin!(operate)).await
            {
                return violation;
            }
            // A cluster that does not recover is reported by the caller.
            recovery.wait().await;
            deployment.state().is_closing.fill(true);
            let mut ledger = Ledger::default();
            drain(deployment, client, &mut ledger, 0).await?;
            let awkward = AWKWARD.map(|(handler, _)| job("order", handler, handler));
            let ordinary = (0..20).map(|customer| job("order", &customer.to_string(), "works"));
            let group = awkward
                .into_iter()
                .chain(ordinary)
                .reduce(AppendRequest::followed_by)
                .context("no job")?;
            client.append(any_partition(&mut random), group.retries(u32::MAX)).await?;
            drain(deployment, client, &mut ledger, AWKWARD.len()).await?;
            // No job kills the processes any more, so all attempts of this job hang in the same one.
            let hanging = job("order", "alone", "hangs").retries(u32::MAX);
            client.append(any_partition(&mut random), hanging).await?;
            drain(deployment, client, &mut ledger, AWKWARD.len() + 1).await?;
            Ok(ledger.results)
        };
        match select(pin!(audit), pin!(supervisor)).await {
            Either::Left((results, _)) => results,
            Either::Right((violation, _)) => Err(violation),
        }
    });
    let results = checked.await.expect("nobody kills the auditor");
    (0..PROCESSES as u32)
        .for_each(|process| stage.world.crash(&service_host(process), Crash::Process));
    results
}
