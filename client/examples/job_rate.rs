//! Measures workers on a cluster whose default log can be thrown away.
//!
//! ```text
//! cargo run --release -p waltz-client --example job_rate -- 127.0.0.1:7400 rate      (or latency, timers)
//! ```

#![expect(clippy::print_stdout, reason = "it reports its measurements")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::{join_all, try_join_all};
use waltz_client::errors::CallbackError;
use waltz_client::workers::{Timer, Worker, WorkerOptions, WorkerStart};
use waltz_client::{AppendRequest, Client, ClientConfig, NoDatabase, PartitionId};

const JOBS: u32 = 200_000;
const KEYS: u32 = 10_000;
const WORKERS: usize = 8;
const TIMERS: u32 = 1_000_000;
const SAMPLES: u32 = 1_000;

struct Bench {
    config: ClientConfig,
    producer: Client,
    /// The name of the worker and of its event, which is new in each run.
    name: String,
}

#[tokio::main]
async fn main() -> Result<(), CallbackError> {
    let usage = "usage: job_rate ADDRESS rate|latency|timers";
    let [_, address, kind] =
        <[String; 3]>::try_from(Vec::from_iter(std::env::args())).map_err(|_| usage)?;
    let config = ClientConfig::new([address]);
    let producer = Client::connect(config.clone(), NoDatabase::newest()).await?;
    let bench = Bench { config, name: format!("{:x}", producer.id().0), producer };
    bench.worker().await?.close().await;
    match kind.as_str() {
        "rate" => bench.rate().await?,
        "latency" => bench.latency().await?,
        "timers" => bench.timers().await?,
        _ => return Err(usage.into()),
    }
    bench.restart().await?;
    Ok(bench.producer.remove_worker(&bench.name).await?)
}

impl Bench {
    /// Each worker has a client of its own, like a separate process.
    async fn worker(&self) -> Result<Worker, CallbackError> {
        let client = Client::connect(self.config.clone(), NoDatabase::newest()).await?;
        Ok(client
            .worker(
                WorkerOptions::new(&self.name).event(&self.name).key("k").start(WorkerStart::End),
            )
            .await?)
    }

    fn job(&self, number: u32) -> AppendRequest {
        AppendRequest::new("").event(&self.name).label("k", (number % KEYS).to_string())
    }

    async fn append(
        &self,
        count: u32,
        request: impl Fn(u32) -> AppendRequest,
    ) -> Result<(), CallbackError> {
        let partition = |number| PartitionId(number % KEYS % self.producer.partitions());
        for first in (0..count).step_by(2_000) {
            let numbers = first..count.min(first + 2_000);
            try_join_all(
                numbers.map(|number| self.producer.append(partition(number), request(number))),
            )
            .await?;
        }
        Ok(())
    }

    /// The time runs from the workers' start until the last job of the backlog is committed.
    async fn rate(&self) -> Result<(), CallbackError> {
        self.append(JOBS, |number| self.job(number)).await?;
        let began = Instant::now();
        let handled = Arc::new(AtomicU32::new(0));
        let workers = try_join_all((0..WORKERS).map(|_| self.worker())).await?;
        let tasks = workers.iter().cloned().map(|worker| {
            let all = workers.clone();
            let handled = handled.clone();
            tokio::spawn(async move {
                while let Some(job) = worker.next().await {
                    drop(job.complete(None));
                    if handled.fetch_add(1, Ordering::Relaxed) + 1 == JOBS {
                        join_all(all.iter().map(Worker::close)).await;
                    }
                }
            })
        });
        try_join_all(tasks).await?;
        let time = began.elapsed();
        let finished = JOBS as usize - self.producer.worker_status(&self.name).await?.backlog;
        println!("{finished} jobs, {:.0} a second", finished as f64 / time.as_secs_f64());
        Ok(())
    }

    /// A commit time is taken before the transaction is replicated, so these delays include that.
    async fn latency(&self) -> Result<(), CallbackError> {
        let worker = self.worker().await?;
        let mut delays = Vec::new();
        for number in 0..SAMPLES {
            self.producer.append(PartitionId(0), self.job(number)).detach();
            let job = worker.next().await.ok_or("the worker has stopped")?;
            delays.push(
                job.transaction().time().ok_or("no commit time")?.elapsed().unwrap_or_default(),
            );
            job.complete(None).await?;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        worker.close().await;
        report("from commit to handler", delays);
        Ok(())
    }

    /// Fires a timer every 5 ms while a million others are pending.
    async fn timers(&self) -> Result<(), CallbackError> {
        let worker = self.worker().await?;
        let mut delays = Vec::new();
        let timer = |number: u32| Timer::new(&self.name, number.to_string());
        tokio::select! {
            appended = self.append(TIMERS, |number| timer(number).after(Duration::from_secs(86_400), "")) => appended?,
            _ = worker.next() => return Err("a timer has fired early".into()),
        }
        let first = SystemTime::now() + Duration::from_secs(2);
        let deadline = |number| first + number * Duration::from_millis(5);
        self.append(SAMPLES, |number| {
            timer(TIMERS + number).at(deadline(number), number.to_string())
        })
        .await?;
        for _ in 0..SAMPLES {
            let job = worker.next().await.ok_or("the worker has stopped")?;
            delays.push(deadline(str::from_utf8(job.data())?.parse()?).elapsed()?);
            drop(job.complete(None));
        }
        worker.close().await;
        report("from deadline to handler", delays);
        Ok(())
    }

    async fn restart(&self) -> Result<(), CallbackError> {
        self.append(1, |number| self.job(number)).await?;
        let began = Instant::now();
        let worker = self.worker().await?;
        drop(worker.next().await.ok_or("the worker has stopped")?.complete(None));
        println!("a new process has its first job after {:.1?}", began.elapsed());
        worker.close().await;
        Ok(())
    }
}

fn report(what: &str, mut delays: Vec<Duration>) {
    delays.sort_unstable();
    let [median, p99, most] =
        [50, 99, 100].map(|percent| delays[(delays.len() - 1) * percent / 100]);
    println!("{what}: median {median:.2?}, p99 {p99:.2?}, at most {most:.2?}");
}
