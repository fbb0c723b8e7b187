//! `waltz worker`: lists workers and their parked jobs, and retries or discards those.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use waltz_admin::command::connect::{ServerArgs, connect};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, Table, complain};
use waltz_admin::workers::{self, JobChoice};
use waltz_client::workers::{Unpark, WorkerError};
use waltz_client::{Client, NoDatabase, Partitions};
use waltz_core::text::duration::format_duration;

#[derive(Debug, Subcommand)]
pub enum WorkerCommand {
    /// Show a log's workers and their backlogs
    List(ServerArgs),
    /// Show the jobs that a worker has parked, with their errors
    Parked(NameArgs),
    /// Run parked jobs again
    Retry(JobArgs),
    /// Finish parked jobs without running them
    Discard(JobArgs),
    /// Stop retaining the jobs and timers of a worker that no longer runs
    Remove(NameArgs),
}

#[derive(Debug, Args)]
pub struct NameArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The worker's name
    name: String,
}

#[derive(Debug, Args)]
pub struct JobArgs {
    #[command(flatten)]
    worker: NameArgs,

    /// A parked job as PARTITION/ID, or `all`
    job: JobChoice,
}

pub async fn run(command: WorkerCommand) -> anyhow::Result<Exit> {
    let server = match &command {
        WorkerCommand::List(server) => server,
        WorkerCommand::Parked(worker) | WorkerCommand::Remove(worker) => &worker.server,
        WorkerCommand::Retry(args) | WorkerCommand::Discard(args) => &args.worker.server,
    };
    let (client, mut output) =
        (connect(server.looking(), NoDatabase::newest()).await?, Output::new());
    let mut exit = Exit::Success;
    match &command {
        WorkerCommand::List(_) => exit = list(&client, server.json, &mut output).await?,
        WorkerCommand::Parked(worker) => parked(&client, worker, &mut output).await?,
        WorkerCommand::Retry(args) => unpark(&client, args, Unpark::Retry, &mut output).await?,
        WorkerCommand::Discard(args) => unpark(&client, args, Unpark::Discard, &mut output).await?,
        WorkerCommand::Remove(worker) => client.remove_worker(&worker.name).await?,
    }
    output.flush()?;
    client.close().await;
    Ok(exit)
}

async fn list(client: &Client, json: bool, output: &mut Output) -> anyhow::Result<Exit> {
    let (mut table, mut exit) =
        (Table::new("worker, processes, backlog, age, parked, timers, events"), Exit::Success);
    for line in workers::list(client).await? {
        if let Some(error) = &line.error {
            complain(format_args!("worker {}: {error}", line.name));
            exit = Exit::Failure;
        } else if json {
            output.json(&line)?;
        } else {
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
    }
    Ok(exit)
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

async fn unpark(
    client: &Client,
    args: &JobArgs,
    action: Unpark,
    output: &mut Output,
) -> anyhow::Result<()> {
    client.set_partitions(Partitions::All).await?;
    let jobs = match client.unpark(&args.worker.name, args.job.0, action).await {
        // The exit code depends on the type of the cause.
        Err(WorkerError::Append(cause)) => return Err(cause.into()),
        jobs => jobs?,
    };
    match (args.worker.server.json, action) {
        (true, _) => output.json(&json!({ "jobs": jobs }))?,
        (false, Unpark::Retry) => output.line(format_args!("jobs to be retried: {jobs}"))?,
        (false, Unpark::Discard) => output.line(format_args!("jobs discarded: {jobs}"))?,
    }
    Ok(())
}
