//! A client process of the self-checking load, which may be killed. It submits until it gets a line on standard input,
//! and continues to read the log until standard input closes.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use waltz_admin::command::connect::{ServerArgs, connect};
use waltz_admin::command::output::Output;
use waltz_client::{ClientCallbacks, FeedMode};
use waltz_core::text::duration::parse_duration;

use super::diary::Diary;
use super::{Counters, Lane, Load, Told};
pub use crate::trial::Prefix;

const DATA_BYTES: usize = 100;
/// How often it says how far it is.
const SAY_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct ClientArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// Directory for the client's state
    #[arg(long)]
    pub directory: PathBuf,

    /// The client's number
    #[arg(long)]
    pub client: u32,

    /// How often it was started before
    #[arg(long)]
    life: u32,

    /// Submissions in flight in each partition
    #[arg(long, default_value_t = 200)]
    workers: u32,

    /// Pause between a worker's submissions
    #[arg(long, default_value = "0s", value_parser = parse_duration)]
    pause: Duration,
}

/// A client's progress, printed as one line of JSON.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Progress {
    /// Commits it was told of in this life.
    pub written: u64,
    /// Executions that a changed lock made necessary, in this life.
    pub retries: u64,
    /// Submissions that failed for certain, in this life.
    pub failed: u64,
    /// The longest that a partition committed nothing, in milliseconds, since it last said so.
    pub longest_pause_ms: u64,
    /// What it has read of each partition, in all lives.
    pub read: BTreeMap<u32, Prefix>,
    /// Whether it submits nothing more.
    pub stopped: bool,
    /// Whether it has read everything, too.
    pub finished: bool,
}

/// Runs one client, whose callbacks apply the log to so many counters in each partition.
///
/// # Errors
/// When the cluster is not found, or something can't be written.
pub async fn run(
    args: &ClientArgs,
    callbacks: impl ClientCallbacks,
    counters: impl Counters,
    choice: u32,
) -> anyhow::Result<()> {
    let config = args.server.config().feed(FeedMode::Records);
    let client = connect(config, callbacks).await?;
    let partitions = client.cluster().await?.partitions.len() as u32;
    let diary = Diary::create(&args.directory, args.client, args.life);
    let work = Arc::new(Work {
        load: Arc::new(Load::new(client, counters, 0, DATA_BYTES)),
        written: AtomicU64::new(0),
        failed: AtomicU64::new(0),
        pauses: Pauses::new(partitions),
        is_over: AtomicBool::new(false),
        pause: args.pause,
        diary: Mutex::new(diary.context("could not create the file of outcomes")?),
    });
    let ended = stop_with_stdin(work.clone());
    let first = u64::from(args.client) << 56 | u64::from(args.life) << 32;
    let mut workers = JoinSet::new();
    for worker in 0..partitions * args.workers {
        let partition = worker % partitions;
        let own = partition..partition + 1;
        let lane = Lane::new(&work.load, first | u64::from(worker), own, 0..choice);
        workers.spawn(work.clone().go_on(lane));
    }
    let mut output = Output::aside();
    let mut say = tokio::time::interval(SAY_EVERY);
    loop {
        tokio::select! {
            ended = workers.join_next() => match ended {
                Some(ended) => ended.context("a worker ended")??,
                None => break,
            },
            _ = say.tick() => {
                output.json(&work.progress())?;
                output.flush()?;
            }
        }
    }
    output.json(&Progress { stopped: true, ..work.progress() })?;
    output.flush()?;
    // The others may still have submissions in flight. Whoever held the other end may be gone.
    let _ = ended.await;
    let client = work.load.client.clone();
    client.flush().await.context("could not read to the end of the log")?;
    client.close().await;
    work.diary().flush()?;
    output.json(&Progress { stopped: true, finished: true, ..work.progress() })?;
    Ok(output.flush()?)
}

/// Whoever started it has the other end: it writes there when it has seen enough, and closes it when
/// nobody submits any more, or dies. Ready when it is closed.
fn stop_with_stdin<C: Counters>(work: Arc<Work<C>>) -> oneshot::Receiver<()> {
    let (end, ended) = oneshot::channel();
    std::thread::spawn(move || {
        let mut stdin = io::stdin();
        // However it ends, it has ended.
        let _ = stdin.read(&mut [0]);
        work.is_over.store(true, Ordering::Relaxed);
        let _ = stdin.read_to_end(&mut Vec::new());
        drop(end);
    });
    ended
}

/// What all workers share.
#[derive(Debug)]
struct Work<C> {
    load: Arc<Load<C>>,
    written: AtomicU64,
    failed: AtomicU64,
    pauses: Pauses,
    is_over: AtomicBool,
    pause: Duration,
    diary: Mutex<Diary>,
}

impl<C: Counters> Work<C> {
    async fn go_on(self: Arc<Self>, mut lane: Lane<C>) -> io::Result<()> {
        while !self.is_over.load(Ordering::Relaxed) {
            let (name, told) = lane.submit().await;
            match &told {
                Told::Committed((partition, _)) => {
                    self.written.fetch_add(1, Ordering::Relaxed);
                    self.pauses.end(partition.0);
                }
                Told::Failed(_) | Told::Nothing => {
                    self.failed.fetch_add(1, Ordering::Relaxed);
                }
            }
            self.diary().write(name, &told)?;
            if !self.pause.is_zero() {
                tokio::time::sleep(self.pause).await;
            }
        }
        Ok(())
    }

    fn progress(&self) -> Progress {
        Progress {
            written: self.written.load(Ordering::Relaxed),
            retries: self.load.conflicts(),
            failed: self.failed.load(Ordering::Relaxed),
            longest_pause_ms: self.pauses.longest().as_millis() as u64,
            read: self.load.counters.read(),
            stopped: false,
            finished: false,
        }
    }

    fn diary(&self) -> MutexGuard<'_, Diary> {
        self.diary.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// For how long each partition has committed nothing.
#[derive(Debug)]
struct Pauses(Mutex<Vec<Pause>>);

#[derive(Debug, Clone, Copy)]
struct Pause {
    /// The last commit.
    since: Instant,
    /// The longest pause that has ended since it was asked for.
    longest: Duration,
}

impl Pauses {
    fn new(partitions: u32) -> Self {
        let pause = Pause { since: Instant::now(), longest: Duration::ZERO };
        Self(Mutex::new(vec![pause; partitions as usize]))
    }

    /// Something was committed.
    fn end(&self, partition: u32) {
        let pause = &mut self.lock()[partition as usize];
        pause.longest = pause.longest.max(pause.since.elapsed());
        pause.since = Instant::now();
    }

    /// The longest of all since this was asked last, those that go on included.
    fn longest(&self) -> Duration {
        let longest =
            |pause: &mut Pause| std::mem::take(&mut pause.longest).max(pause.since.elapsed());
        self.lock().iter_mut().map(longest).max().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Pause>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
