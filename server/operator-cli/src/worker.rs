//! `waltz worker`: lists workers and their jobs, parks, retries and discards jobs, and upgrades and removes workers.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use waltz_admin::command::Running;
use waltz_admin::command::connect::{ServerArgs, connect};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, Printable, Table, complain};
use waltz_admin::operate::operator::require_confirmation;
use waltz_admin::workers::{self, DEFAULT_JOB_LIMIT, JobChoice, JobId, JobLine, WorkerLine};
use waltz_client::workers::{JobState, JobStatus, Unpark, WorkerError};
use waltz_client::{Client, NoDatabase, Partitions};
use waltz_core::text::duration::format_duration;

/// `discard all` names each job to the cluster, unless there are more than this. Each such call reads the worker's state.
const DISCARDED_SINGLY: usize = 1000;

#[derive(Debug, Subcommand)]
pub enum WorkerCommand {
    /// Show a log's workers and their backlogs
    List(ServerArgs),
    /// Show a worker's unfinished jobs, timers and messages
    Jobs(JobsArgs),
    /// Show the jobs that a worker has parked, with their errors
    Parked(NameArgs),
    /// Give a job no further attempt until it is retried
    Park(ParkArgs),
    /// Run parked jobs again
    Retry(JobArgs),
    /// Finish a job, or all parked jobs, without a result
    Discard(DiscardArgs),
    /// Give a worker of version 0.1.2 the current format, as its next process would
    Upgrade(ChangeArgs),
    /// Stop retaining the jobs and timers of a worker that no longer runs
    Remove(ChangeArgs),
}

impl WorkerCommand {
    /// What to tell a user who interrupts the command, unless it changes nothing.
    pub fn advice_if_interrupted(&self) -> Option<&'static str> {
        match self {
            Self::List(_) | Self::Jobs(_) | Self::Parked(_) => None,
            _ => Some(waltz_cli::signals::RUN_AGAIN),
        }
    }
}

#[derive(Debug, Args)]
pub struct NameArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The worker's name
    name: String,
}

#[derive(Debug, Args)]
pub struct JobsArgs {
    #[command(flatten)]
    worker: NameArgs,

    /// Show only jobs in this state: parked, running, retrying, ready, waiting, undelivered or scheduled
    #[arg(long)]
    state: Option<JobState>,

    /// Show at most this many jobs
    #[arg(long, value_name = "N", default_value_t = DEFAULT_JOB_LIMIT)]
    limit: usize,
}

#[derive(Debug, Args)]
pub struct ParkArgs {
    #[command(flatten)]
    worker: NameArgs,

    /// An unfinished job as PARTITION/ID
    job: JobId,
}

#[derive(Debug, Args)]
pub struct JobArgs {
    #[command(flatten)]
    worker: NameArgs,

    /// A parked job as PARTITION/ID, or `all`
    job: JobChoice,
}

#[derive(Debug, Args)]
pub struct ChangeArgs {
    #[command(flatten)]
    worker: NameArgs,

    /// Don't ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
pub struct DiscardArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// An unfinished job, timer or message as PARTITION/ID, or `all` for all parked jobs
    job: JobChoice,
}

impl WorkerCommand {
    fn server(&self) -> &ServerArgs {
        match self {
            Self::List(server) => server,
            Self::Parked(worker)
            | Self::Jobs(JobsArgs { worker, .. })
            | Self::Park(ParkArgs { worker, .. })
            | Self::Retry(JobArgs { worker, .. })
            | Self::Discard(DiscardArgs { change: ChangeArgs { worker, .. }, .. })
            | Self::Upgrade(ChangeArgs { worker, .. })
            | Self::Remove(ChangeArgs { worker, .. }) => &worker.server,
        }
    }
}

pub fn run(command: WorkerCommand) -> Running {
    Box::pin(execute(command))
}

async fn execute(command: WorkerCommand) -> anyhow::Result<Exit> {
    let client = connect(command.server().looking(), NoDatabase::newest()).await?;
    let mut output = Output::new();
    let exit = dispatch(&client, &command, &mut output).await.map_err(with_cause)?;
    output.flush()?;
    client.close().await;
    Ok(exit)
}

/// Unwraps a failed append, because the exit code depends on the type of the cause.
pub(crate) fn with_cause(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(WorkerError::Append(cause)) => cause.clone().into(),
        _ => error,
    }
}

async fn dispatch(
    client: &Client,
    command: &WorkerCommand,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    match command {
        WorkerCommand::List(server) => return list(client, server.json, output).await,
        WorkerCommand::Jobs(args) => jobs(client, args, output).await?,
        WorkerCommand::Parked(worker) => parked(client, worker, output).await?,
        WorkerCommand::Park(ParkArgs { worker, job }) => {
            client.set_partitions(Partitions::All).await?;
            client.park(&worker.name, job.0, job.1).await?;
            print_count(worker, "jobs parked", 1, output)?;
        }
        WorkerCommand::Retry(JobArgs { worker, job }) => {
            client.set_partitions(Partitions::All).await?;
            let jobs = client.unpark(&worker.name, job.0, Unpark::Retry).await?;
            print_count(worker, "jobs to be retried", jobs, output)?;
        }
        WorkerCommand::Discard(args) => {
            let jobs = discard(client, args).await?;
            print_count(&args.change.worker, "jobs discarded", jobs, output)?;
        }
        WorkerCommand::Upgrade(args) => upgrade(client, args, output).await?,
        WorkerCommand::Remove(args) => remove(client, args).await?,
    }
    Ok(Exit::Success)
}

fn print_count(worker: &NameArgs, what: &str, jobs: usize, output: &mut Output) -> io::Result<()> {
    match worker.server.json {
        true => output.json(&json!({ "jobs": jobs })),
        false => output.line(format_args!("{what}: {jobs}")),
    }
}

async fn list(client: &Client, json: bool, output: &mut Output) -> anyhow::Result<Exit> {
    let mut table = Table::new("worker, processes, backlog, age, parked, timers, events");
    let mut notes = Vec::new();
    let mut exit = Exit::Success;
    for line in workers::list(client).await? {
        if let Some(error) = &line.error {
            complain(format_args!("worker {}: {error}", line.name));
            exit = Exit::Failure;
        } else if json {
            output.json(&line)?;
        } else {
            notes.extend(notes_on(&line));
            table.row([
                line.name,
                line.processes.to_string(),
                format!("{}{}", line.backlog, if line.has_more { "+" } else { "" }),
                format_duration(Duration::from_secs(line.age_seconds)),
                line.parked.to_string(),
                line.timers.to_string(),
                line.events.join(" "),
            ]);
        }
    }
    if !json {
        output.line(table)?;
        if !notes.is_empty() {
            output.line("")?;
        }
        notes.into_iter().try_for_each(|note| output.line(note))?;
    }
    Ok(exit)
}

/// What an operator should know about a worker beside its figures.
fn notes_on(line: &WorkerLine) -> Vec<String> {
    let name = &line.name;
    let mut notes = Vec::new();
    if !line.has_started {
        notes.push(format!(
            "{name} has never started. Its timers and messages wait for it; check the spelling of its name."
        ));
    }
    if line.needs_upgrade {
        notes.push(format!(
            "{name} has the format of version 0.1.2. Start it with a current client, or run `waltz worker upgrade {name}`."
        ));
    }
    if let Some(key) = line.key.as_ref().filter(|_| line.without_key > 0) {
        notes.push(format!(
            "{name} has jobs that lack the key {key:?}, and so run one at a time: {}.",
            line.without_key
        ));
    }
    notes
}

fn job_table(jobs: impl IntoIterator<Item = JobLine>) -> Table {
    let mut table = Table::new("job, state, event, key, attempts, next, error");
    for JobLine { job, state, event, key, attempts, next, error } in jobs {
        let [event, key, next, error] = [event, key, next, error].map(Option::unwrap_or_default);
        table.row([job, state, event, key, attempts.to_string(), next, error]);
    }
    table
}

async fn jobs(client: &Client, args: &JobsArgs, output: &mut Output) -> anyhow::Result<()> {
    let page = workers::jobs(client, &args.worker.name, args.state, args.limit).await?;
    if page.has_more {
        complain(format_args!(
            "showing the first {} jobs; use --limit or --state to see others",
            args.limit
        ));
    }
    match args.worker.server.json {
        true => page.jobs.iter().try_for_each(|job| output.json(job))?,
        false => output.line(job_table(page.jobs))?,
    }
    Ok(())
}

async fn parked(client: &Client, worker: &NameArgs, output: &mut Output) -> anyhow::Result<()> {
    let line = workers::describe(client, &worker.name).await?;
    if line.parked > line.parked_jobs.len() {
        complain(format_args!("showing {} of {} parked jobs", line.parked_jobs.len(), line.parked));
    }
    if worker.server.json {
        return Ok(line.parked_jobs.iter().try_for_each(|job| output.json(job))?);
    }
    let mut table = Table::new("job, key, attempts, error");
    for job in line.parked_jobs {
        table.row([job.job, job.key.unwrap_or_default(), job.attempts.to_string(), job.error]);
    }
    Ok(output.line(table)?)
}

/// Prints the jobs that are about to be lost. Standard output is left to the command's result.
fn show_loss(jobs: impl IntoIterator<Item = JobLine>) {
    // As in `complain`, a closed standard error does not stop the command.
    let _ = job_table(jobs).print(&mut io::stderr().lock());
}

/// Returns the number of jobs that it has discarded.
async fn discard(client: &Client, args: &DiscardArgs) -> anyhow::Result<usize> {
    let name = &args.change.worker.name;
    let shown = match args.job.0 {
        Some((partition, id)) => vec![client.worker_job(name, partition, id).await?],
        None => client.worker_jobs(name, Some(JobState::Parked), usize::MAX).await?,
    };
    if shown.is_empty() {
        return Ok(0);
    }
    complain(format_args!("these jobs of worker {name} will never get a result:"));
    show_loss(shown.iter().cloned().map(JobLine::from));
    let has_timer = shown.iter().any(|job| job.key.as_deref() == Some("next"));
    if has_timer && client.schedule_status(name).await.is_ok_and(|found| !found.is_empty()) {
        complain(format_args!(
            "without its timer, schedule {name} is paused until you run `waltz schedule resume {name}`"
        ));
    }
    require_confirmation(args.change.yes, &format!("Discard the jobs above ({})?", shown.len()))?;
    client.set_partitions(Partitions::All).await?;
    Ok(match args.job.0 {
        Some(job) => client.unpark(name, Some(job), Unpark::Discard).await?,
        None => discard_parked(client, name, &shown).await?,
    })
}

/// Discards the `shown` jobs that are still parked, and spares the jobs that were parked since.
async fn discard_parked(
    client: &Client,
    name: &str,
    shown: &[JobStatus],
) -> Result<usize, WorkerError> {
    let id_of = |job: &JobStatus| (job.partition, job.id);
    let shown: BTreeSet<_> = shown.iter().map(id_of).collect();
    let parked = client.worker_jobs(name, Some(JobState::Parked), usize::MAX).await?;
    let (chosen, spared): (Vec<_>, Vec<_>) =
        parked.iter().map(id_of).partition(|job| shown.contains(job));
    if !spared.is_empty() {
        complain(format_args!("jobs that were parked meanwhile, and are kept: {}", spared.len()));
    } else if chosen.len() > DISCARDED_SINGLY {
        let count = client.unpark(name, None, Unpark::Discard).await?;
        if let unseen @ 1.. = count.saturating_sub(chosen.len()) {
            complain(format_args!("jobs that were parked meanwhile, and discarded too: {unseen}"));
        }
        return Ok(count);
    }
    let mut count = 0;
    for job in chosen {
        match client.unpark(name, Some(job), Unpark::Discard).await {
            // Another operator has finished it meanwhile.
            Err(WorkerError::NotFound(_)) => {}
            discarded => count += discarded?,
        }
    }
    Ok(count)
}

/// Asks for a confirmation, because the upgrade can't be undone.
async fn upgrade(client: &Client, args: &ChangeArgs, output: &mut Output) -> anyhow::Result<()> {
    let name = &args.worker.name;
    let mut upgraded = false;
    if client.worker_status(name).await?.needs_upgrade {
        complain(format_args!(
            "the upgrade of worker {name} can't be undone; unfinished jobs keep their ids"
        ));
        require_confirmation(args.yes, &format!("Upgrade worker {name}?"))?;
        client.set_partitions(Partitions::All).await?;
        upgraded = client.upgrade_worker(name).await?;
    }
    match (args.worker.server.json, upgraded) {
        (true, _) => output.json(&json!({ "upgraded": upgraded }))?,
        (false, true) => output.line(format_args!("worker {name} is upgraded"))?,
        (false, false) => output.line(format_args!("worker {name} needs no upgrade"))?,
    }
    Ok(())
}

async fn remove(client: &Client, args: &ChangeArgs) -> anyhow::Result<()> {
    let name = &args.worker.name;
    match show_unfinished(client, name).await {
        Ok(()) => {}
        // Only consumers of this name can be left, and no job.
        Err(WorkerError::NotFound(_)) => return Ok(client.remove_worker(name).await?),
        // A worker whose state is damaged must still be removable.
        Err(error) => complain(format_args!(
            "worker {name} may have unfinished jobs and timers, but they can't be listed: {error}"
        )),
    }
    require_confirmation(args.yes, &format!("Remove worker {name}?"))?;
    Ok(client.remove_worker(name).await?)
}

async fn show_unfinished(client: &Client, name: &str) -> Result<(), WorkerError> {
    let status = client.worker_status(name).await?;
    if status.backlog + status.timers == 0 {
        return Ok(());
    }
    let page = workers::jobs(client, name, None, DEFAULT_JOB_LIMIT).await?;
    complain(format_args!(
        "without worker {name}, retention may trim its unfinished jobs and messages ({}{}) and its timers ({}){}:",
        status.backlog,
        if status.has_more { "+" } else { "" },
        status.timers,
        if page.has_more { ", beginning with" } else { "" },
    ));
    show_loss(page.jobs);
    Ok(())
}
