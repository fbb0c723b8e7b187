//! The clients of the scenario, which append, read from disks and set timers in every partition.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::ensure;
use futures_util::future::{join, join_all};
use madsim::time::sleep;
use waltz_client::errors::AppendError;
use waltz_client::workers::{Timer, WorkerOptions};
use waltz_client::{AppendRequest, Client, ClientConfig, NoDatabase, PartitionId, TransactionId};
use waltz_core::io::Address;
use waltz_core::query::Query;
use waltz_core::time::Time;
use waltz_runtime_sim::SimHost;

use super::{Run, SECOND};

const WORKER: &str = "timers";
/// The pause between two rounds in a partition.
const PAUSE: Duration = Duration::from_millis(500);
/// One of this many rounds also searches the log and sets a timer.
const FULL_ROUND: u32 = 8;

pub(super) fn host() -> Address {
    Address("service".to_owned())
}

/// The host of the client with a bad network.
pub(super) fn unlucky_host() -> Address {
    Address("unlucky".to_owned())
}

/// The times at which a piece of work began and ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) began: Time,
    pub(super) ended: Option<Time>,
}

impl Span {
    /// The length of the part that lies between two times.
    pub(super) fn within(self, from: Time, to: Time) -> Duration {
        self.ended.unwrap_or(to).min(to).since(self.began.max(from))
    }
}

/// What the clients have done.
#[derive(Debug, Default)]
pub(super) struct Work {
    /// Each round of an append and a read, by partition and number.
    pub(super) rounds: BTreeMap<(PartitionId, u32), Span>,
    /// From the due time of each timer until it fired.
    pub(super) timers: BTreeMap<String, Span>,
    pub(super) errors: Vec<String>,
}

/// Clones share the [`Work`].
#[derive(Debug, Clone, Default)]
pub(super) struct SharedWork(Arc<Mutex<Work>>);

impl SharedWork {
    pub(super) fn lock(&self) -> MutexGuard<'_, Work> {
        self.0.lock().expect("nothing panics with the lock held")
    }
}

/// Works in all partitions until the process is killed. Each round's record is padded to `record_bytes`.
pub(super) async fn work(run: Run, host: SimHost, record_bytes: usize) {
    let client = connect(&run, &host).await;
    let worker = client.worker(WorkerOptions::new(WORKER)).await.expect("no fault has struck yet");
    let fire = async {
        while let Some(job) = worker.next().await {
            if let Some(timer) =
                run.work.lock().timers.get_mut(&*String::from_utf8_lossy(job.data()))
            {
                timer.ended.get_or_insert(run.world.now());
            }
            drop(job.complete(None));
        }
    };
    let rounds = run.partitions().map(|partition| {
        let run = &run;
        let client = &client;
        async move {
            if let Err(error) = make_rounds(run, client, partition, record_bytes).await {
                run.work.lock().errors.push(format!("{partition}: {error:#}"));
            }
        }
    });
    join(fire, join_all(rounds)).await;
}

/// Tries to append to all partitions, whatever comes of it.
pub(super) async fn insist(run: Run, host: SimHost) {
    let client = connect(&run, &host).await;
    loop {
        join_all(run.partitions().map(|at| client.append(at, AppendRequest::new("unlucky")))).await;
        sleep(SECOND).await;
    }
}

async fn connect(run: &Run, host: &SimHost) -> Client {
    let timeout = 3600 * SECOND;
    let config = ClientConfig::new(run.cluster.addresses().into_iter().map(|at| at.0));
    let config = config.connect_timeout(timeout).mount_timeout(timeout).request_timeout(timeout);
    let client = Client::connect_on(host.runtime(), config, NoDatabase::newest()).await;
    client.expect("no fault has struck yet")
}

/// Appends a record, and again if it is lost with its server.
async fn append(
    client: &Client,
    partition: PartitionId,
    request: impl Fn() -> AppendRequest,
) -> Result<TransactionId, AppendError> {
    loop {
        match client.append(partition, request()).await {
            Err(AppendError::Failed(_)) => {}
            result => return result,
        }
    }
}

async fn make_rounds(
    run: &Run,
    client: &Client,
    partition: PartitionId,
    record_bytes: usize,
) -> anyhow::Result<()> {
    let mut previous = client.append(partition, AppendRequest::new("0").event("first")).await?;
    for number in 1.. {
        let began = run.world.now();
        run.work.lock().rounds.insert((partition, number), Span { began, ended: None });
        let data = client.fetch(partition, previous).await?.bytes().await?;
        ensure!(
            data.trim_ascii() == (number - 1).to_string().as_bytes(),
            "round {number} reads {data:?}"
        );
        let record = || AppendRequest::new(format!("{number:record_bytes$}"));
        previous = append(client, partition, record).await?;
        if number % FULL_ROUND == 1 {
            let found = client.history(partition, &Query::new().event("first")).await?.transactions;
            ensure!(found.len() == 1, "a search finds {} transactions", found.len());
            let name = format!("timer-{}-{number}", partition.0);
            let due = Span { began: run.world.now() + SECOND, ended: None };
            run.work.lock().timers.insert(name.clone(), due);
            append(client, partition, || {
                Timer::new(WORKER, name.clone()).after(SECOND, name.clone())
            })
            .await?;
        }
        let ended = Some(run.world.now());
        run.work.lock().rounds.insert((partition, number), Span { began, ended });
        sleep(PAUSE).await;
    }
    Ok(())
}
