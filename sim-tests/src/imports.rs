//! Runs in which rival processes run one import, and are killed and paused meanwhile (`--set imports`).
//!
//! The source grows with time, and each run reads its newest rows in a random order, so the rivals race for the same keys.
//! It repeats keys, and two keys have the same hash. The processes also append live orders, and share a worker for the
//! event that the rows have too. Each row must be in the log once, and none may be a job. With `archiving`, earlier
//! rows are trimmed and archived meanwhile. Otherwise they are trimmed at the end, and the next run must fail.
//!
//! The last run is rehearsed first, and is followed by a run that reuses a key for another event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::{join3, select};
use madsim::time::{sleep, timeout};
use waltz_client::import::{ImportError, ImportOptions, ImportProgress, ImportRow};
use waltz_client::operator::OperatorRequest;
use waltz_client::workers::{WorkerOptions, WorkerStart};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, ClientConfig, Mark, NoDatabase,
    PartitionId, Query, Transaction, partition_of,
};
use waltz_core::io::Address;
use waltz_core::time::{Random, Time};
use waltz_runtime_sim::{Crash, SimWorld};

use crate::jobs::PARTITIONS;
use crate::plan::Plan;
use crate::workloads::{Stage, TIMEOUT, service_host};

const IMPORT: &str = "customers";
/// In this import, the locks of these keys have the same id.
const COLLIDING: [&str; 2] = ["aaRvAHjaaAerid", "ad99HMZbpG99Wz"];
const WORKER: &str = "charge";
const EVENT: &str = "order";
const PAUSE: Duration = Duration::from_millis(200);
/// The source gets a row at this interval.
const ROW_INTERVAL: Duration = Duration::from_millis(40);
/// A run reads so many of the newest rows.
const NEWEST_ROWS: u64 = 30;

/// Makes a plan one of these runs.
pub(crate) fn prepare(plan: &mut Plan) {
    crate::jobs::prepare(plan);
    plan.jobs = false;
    plan.imports = true;
    plan.retention = Default::default();
}

/// Runs the importers through the storm. Returns the number of rows, and the first violation.
pub(crate) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    let world = stage.world.clone();
    let config = stage.client_config();
    let importers = Importers { world, config, acknowledged: Arc::default() };
    importers.disturb(&stage.plan).await;
    // A cluster that does not recover is reported by the caller.
    stage.recovery.wait().await;
    let rows = rows_at(Time::ZERO + stage.plan.storm);
    let has_archive = stage.plan.archive;
    let audit = stage.world.start(&Address("auditor".to_owned()), move |host| async move {
        let config = importers.config.clone();
        let client = Client::connect_on(host.runtime(), config, NoDatabase::newest()).await?;
        let audit = Box::pin(importers.audit(&client, rows, has_archive));
        timeout(TIMEOUT, audit).await.ok().context("the last run or the jobs do not finish")?
    });
    match audit.await.expect("nobody kills the auditor") {
        Ok(rows) => (rows, Vec::new()),
        Err(violation) => (0, vec![format!("imports: {violation:#}")]),
    }
}

fn rows_at(time: Time) -> u64 {
    (time.since(Time::ZERO).as_millis() / ROW_INTERVAL.as_millis()) as u64
}

fn row(key: &str) -> ImportRow {
    let partition = match COLLIDING.contains(&key) {
        true => PartitionId(0),
        false => partition_of(key, PARTITIONS),
    };
    ImportRow::new(key, partition, AppendRequest::new(key.to_owned()).event(EVENT))
}

/// Whether an error comes from the faults, and not from a wrong belief of the import.
fn is_transient(error: &ImportError) -> bool {
    use ImportError::{Append, Cluster, Read};
    matches!(error, Append(_) | Cluster(_) | Read(_))
}

async fn despite_faults<T, F: Future<Output = Result<T, ImportError>>>(
    run: impl Fn() -> F,
) -> Result<T, ImportError> {
    loop {
        match Box::pin(run()).await {
            Err(error) if is_transient(&error) => sleep(PAUSE).await,
            result => return result,
        }
    }
}

/// The keys of the imported rows that a rehearsal has applied.
#[derive(Clone, Default)]
struct AppliedKeys(Arc<Mutex<BTreeSet<String>>>);

impl ClientCallbacks for AppliedKeys {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, one: &Transaction) -> Result<(), CallbackError> {
        let key = String::from_utf8_lossy(one.loaded_bytes().unwrap_or_default()).into_owned();
        match one.import_id().is_none() || self.0.lock().expect("nobody panics").insert(key) {
            true => Ok(()),
            false => Err("the row is applied twice".into()),
        }
    }
}

async fn rehearse(client: &Client, keys: &[String]) -> Result<BTreeSet<String>, ImportError> {
    let copy = AppliedKeys::default();
    let mut rehearsal =
        client.rehearse_import(ImportOptions::new(IMPORT).tiny(), copy.clone()).await?;
    let rows: Vec<_> = keys.iter().map(|key| row(key)).collect();
    rehearsal.add(rows).await?;
    Ok(copy.0.lock().expect("nobody panics").clone())
}

async fn reuse_key(client: &Client) -> Result<ImportProgress, ImportError> {
    let row = ImportRow::new(COLLIDING[0], PartitionId(0), AppendRequest::new("").event("refund"));
    client.import(ImportOptions::new(IMPORT).tiny()).await?.add([row]).await
}

#[derive(Clone)]
struct Importers {
    world: SimWorld,
    config: ClientConfig,
    /// The keys for which `add` has returned.
    acknowledged: Arc<Mutex<BTreeSet<String>>>,
}

impl Importers {
    /// Runs the processes, and kills and pauses them. Kills all of them at the end.
    async fn disturb(&self, plan: &Plan) {
        let world = &self.world;
        let mut random = self.world.random();
        (0..plan.services).for_each(|process| self.start(process));
        let end = world.now() + plan.storm;
        while world.now() < end {
            sleep(random.between(Duration::ZERO, 3 * PAUSE)).await;
            let process = random.bits() as u32 % plan.services;
            if random.bits().is_multiple_of(3) {
                world.pause(&service_host(process));
                sleep(random.between(Duration::ZERO, 4 * PAUSE)).await;
                world.resume(&service_host(process));
            } else {
                self.start(process);
            }
        }
        (0..plan.services).for_each(|process| world.crash(&service_host(process), Crash::Process));
    }

    fn start(&self, process: u32) {
        let this = self.clone();
        drop(self.world.start(&service_host(process), move |host| async move {
            let mut config = this.config.clone();
            let mut random = host.random();
            if random.bits().is_multiple_of(2) {
                // Groups then end in doubt during an outage.
                config = config.mount_timeout(2 * PAUSE).request_timeout(5 * PAUSE);
            }
            let client = loop {
                match Client::connect_on(host.runtime(), config.clone(), NoDatabase::newest()).await
                {
                    Ok(client) => break client,
                    Err(_) => sleep(PAUSE).await,
                }
            };
            let orders = Box::pin(append_orders(&client, Random::new(random.bits())));
            join3(Box::pin(this.keep_importing(&client, random)), orders, Box::pin(work(&client)))
                .await;
        }));
    }

    async fn keep_importing(&self, client: &Client, mut random: Random) {
        loop {
            let newest = rows_at(self.world.now());
            let mut pick = || match random.bits() % 16 {
                index @ 0..2 => COLLIDING[index as usize].to_owned(),
                _ => newest.saturating_sub(random.bits() % NEWEST_ROWS).to_string(),
            };
            let keys: Vec<_> = (0..2 * NEWEST_ROWS).map(|_| pick()).collect();
            if let Err(error) = self.run(client, &keys, 1 + random.bits() as usize % 30).await {
                assert!(is_transient(&error), "{error}");
            }
            sleep(random.between(Duration::ZERO, 4 * PAUSE)).await;
        }
    }

    /// One run of the import, from a slow source that yields `chunk` rows at a time.
    async fn run(
        &self,
        client: &Client,
        keys: &[String],
        chunk: usize,
    ) -> Result<ImportProgress, ImportError> {
        let mut import = client.import(ImportOptions::new(IMPORT).tiny()).await?;
        for keys in keys.chunks(chunk) {
            let rows: Vec<_> = keys.iter().map(|key| row(key)).collect();
            import.add(rows).await?;
            self.acknowledged.lock().expect("nobody panics").extend(keys.iter().cloned());
            sleep(ROW_INTERVAL).await;
        }
        import.finish().await
    }

    /// Checks that the log has every acknowledged row, and no row twice. Returns the number of rows.
    async fn check_log(&self, client: &Client) -> anyhow::Result<u64> {
        let mut stored = BTreeMap::new();
        for partition in (0..PARTITIONS).map(PartitionId) {
            let history = loop {
                match client.history(partition, &Query::new()).await {
                    Ok(history) => break history,
                    Err(_) => sleep(PAUSE).await,
                }
            };
            for one in history.transactions.iter().filter(|one| one.import_id() == Some(IMPORT)) {
                let key = String::from_utf8_lossy(one.loaded_bytes().unwrap_or_default());
                let earlier = stored.insert(key.to_string(), one.id());
                ensure!(earlier.is_none(), "row {key} is {earlier:?} and {partition}/{}", one.id());
            }
        }
        for key in self.acknowledged.lock().expect("nobody panics").iter() {
            ensure!(stored.contains_key(key), "row {key} was acknowledged, and is not in the log");
        }
        Ok(stored.len() as u64)
    }

    /// Completes the import and the jobs, and checks them. Returns the number of rows.
    async fn audit(&self, client: &Client, rows: u64, has_archive: bool) -> anyhow::Result<u64> {
        self.check_log(client).await?;
        let keys: Vec<_> =
            (0..rows).map(|key| key.to_string()).chain(COLLIDING.map(str::to_owned)).collect();
        let rehearsed = despite_faults(|| rehearse(client, &keys)).await?;
        ensure!(keys.iter().all(|key| rehearsed.contains(key)), "a rehearsal leaves out a row");
        let progress = despite_faults(|| self.run(client, &keys, 100)).await?;
        let reused = despite_faults(|| reuse_key(client)).await;
        ensure!(matches!(reused, Err(ImportError::BadRow { .. })), "a reused key gives {reused:?}");
        let stored = self.check_log(client).await?;
        ensure!(progress.stored == stored, "the log has {stored} rows, unlike {progress:?}");

        let is_idle = Box::pin(async {
            while !client
                .worker_status(WORKER)
                .await
                .is_ok_and(|it| it.has_started && it.backlog == 0)
            {
                sleep(PAUSE).await;
            }
        });
        select(Box::pin(work(client)), is_idle).await;
        if !has_archive {
            self.check_refusal_after_trim(client, &keys).await?;
        }
        Ok(stored)
    }

    async fn check_refusal_after_trim(
        &self,
        client: &Client,
        keys: &[String],
    ) -> anyhow::Result<()> {
        let partition = PartitionId(0);
        loop {
            if let Ok(start) = client.end_of(partition).await {
                // The next round tries again, and a trim takes a moment in any case.
                let _ = client.operate(OperatorRequest::trim_by_force(partition, start)).await;
            }
            sleep(PAUSE).await;
            let mut import = match client.import(ImportOptions::new(IMPORT).tiny()).await {
                Err(ImportError::Trimmed { .. }) => return Ok(()),
                Err(error) if is_transient(&error) => continue,
                import => import?,
            };
            let stored = import.progress().stored;
            ensure!(
                stored >= keys.len() as u64,
                "after a trim, a run begins with only {stored} rows"
            );
            let rows: Vec<_> = keys.iter().map(|key| row(key)).collect();
            let appended = import.add(rows).await.map_or(0, |progress| progress.appended);
            ensure!(appended == 0, "{appended} trimmed rows are appended again");
        }
    }
}

async fn append_orders(client: &Client, mut random: Random) {
    loop {
        sleep(random.between(Duration::ZERO, 2 * PAUSE)).await;
        let partition = PartitionId(random.bits() as u32 % PARTITIONS);
        // No check depends on which orders commit.
        let _ = client.append(partition, AppendRequest::new("live").event(EVENT)).await;
    }
}

async fn work(client: &Client) {
    let options = WorkerOptions::new(WORKER)
        .event(EVENT)
        .start(WorkerStart::Beginning)
        .tiny()
        .lease(2 * PAUSE);
    let options = options.attempts(u32::MAX).backoff(PAUSE).max_backoff(PAUSE);
    let worker = loop {
        match client.worker(options.clone()).await {
            Ok(worker) => break worker,
            Err(_) => sleep(PAUSE).await,
        }
    };
    while let Some(job) = worker.next().await {
        assert!(job.transaction().import_id().is_none(), "the imported row of {job:?} is a job");
        drop(job.complete(None));
    }
}
