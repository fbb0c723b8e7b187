//! `waltz schedule`: lists, pauses, resumes, triggers and removes schedules.

use clap::{Args, Subcommand};
use humantime::format_rfc3339;
use serde_json::json;
use waltz_admin::command::Running;
use waltz_admin::command::connect::{ServerArgs, connect};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, Table, complain};
use waltz_admin::operate::operator::require_confirmation;
use waltz_admin::workers;
use waltz_client::schedules::{ScheduleAction, ScheduleState, ScheduleStatus};
use waltz_client::{Client, NoDatabase, PartitionId};

use crate::worker::with_cause;

#[derive(Debug, Subcommand)]
pub enum ScheduleCommand {
    /// Show a log's schedules, with their definitions and next runs
    List(ServerArgs),
    /// Stop a schedule's runs until it is resumed
    Pause(ActionArgs),
    /// Continue a schedule with its next deadline, without making up the pause
    Resume(ActionArgs),
    /// Append one extra run now
    Trigger(ActionArgs),
    /// End a schedule that no process declares any more, and release its retention holds
    Remove(RemoveArgs),
}

impl ScheduleCommand {
    /// What to tell a user who interrupts the command, unless it changes nothing.
    pub fn advice_if_interrupted(&self) -> Option<&'static str> {
        match self {
            Self::List(_) => None,
            Self::Trigger(_) => Some(
                "the run may have been appended. Look for it with `waltz feed` before you trigger another one",
            ),
            _ => Some(waltz_cli::signals::RUN_AGAIN),
        }
    }
}

#[derive(Debug, Args)]
pub struct ActionArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The schedule's name
    name: String,

    /// Change only this partition's schedule, if several have one of that name
    #[arg(long, value_name = "N")]
    partition: Option<u32>,
}

#[derive(Debug, Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The schedule's name
    name: String,

    /// Don't ask for confirmation
    #[arg(long)]
    yes: bool,
}

impl ScheduleCommand {
    fn server(&self) -> &ServerArgs {
        match self {
            Self::List(server) | Self::Remove(RemoveArgs { server, .. }) => server,
            Self::Pause(args) | Self::Resume(args) | Self::Trigger(args) => &args.server,
        }
    }
}

pub fn run(command: ScheduleCommand) -> Running {
    Box::pin(execute(command))
}

async fn execute(command: ScheduleCommand) -> anyhow::Result<Exit> {
    let client = connect(command.server().looking(), NoDatabase::newest()).await?;
    let mut output = Output::new();
    dispatch(&client, &command, &mut output).await.map_err(with_cause)?;
    output.flush()?;
    client.close().await;
    Ok(Exit::Success)
}

async fn dispatch(
    client: &Client,
    command: &ScheduleCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    let (args, action) = match command {
        ScheduleCommand::List(server) => {
            return print(client.schedules().await?, server.json, output);
        }
        ScheduleCommand::Remove(args) => return remove(client, args, output).await,
        ScheduleCommand::Pause(args) => (args, ScheduleAction::Pause),
        ScheduleCommand::Resume(args) => (args, ScheduleAction::Resume),
        ScheduleCommand::Trigger(args) => (args, ScheduleAction::Trigger),
    };
    let changed =
        client.change_schedule(&args.name, args.partition.map(PartitionId), action).await?;
    if action == ScheduleAction::Trigger && !args.server.json {
        return Ok(output.line(format_args!("runs appended: {}", changed.len()))?);
    }
    print(changed, args.server.json, output)
}

fn print(schedules: Vec<ScheduleStatus>, json: bool, output: &mut Output) -> anyhow::Result<()> {
    let mut table = Table::new("schedule, partition, state, next, definition, missed runs, error");
    for ScheduleStatus { name, partition, definition, makes_up, state, next, error, .. } in
        schedules
    {
        if state == ScheduleState::Resuming {
            complain(format_args!(
                "schedule {name} continues once one of its processes has computed its next deadline"
            ));
        }
        let state = state.to_string();
        let next = next.map(|time| format_rfc3339(time).to_string());
        if json {
            output.json(&json!({
                "name": name, "partition": partition.0, "state": state, "next": next,
                "definition": definition, "make_up": makes_up, "error": error,
            }))?;
        } else {
            let missed = if makes_up { "made up" } else { "run once" }.to_owned();
            table.row([
                name,
                partition.0.to_string(),
                state,
                next.unwrap_or_default(),
                definition,
                missed,
                error.unwrap_or_default(),
            ]);
        }
    }
    if !json {
        output.line(table)?;
    }
    Ok(())
}

async fn remove(client: &Client, args: &RemoveArgs, output: &mut Output) -> anyhow::Result<()> {
    let name = &args.name;
    require_confirmation(
        args.yes,
        &format!("Remove schedule {name}, with any runs that are overdue?"),
    )?;
    client.remove_schedule(name).await?;
    match args.server.json {
        true => output.json(&json!({ "removed": name }))?,
        false => output.line(format_args!("schedule {name} is removed"))?,
    }
    for worker in workers::list(client).await?.iter().filter(|worker| worker.events.contains(name))
    {
        complain(format_args!(
            "worker {0} handles this schedule's events. If it no longer runs, it holds back retention until you run `waltz worker remove {0}`",
            worker.name
        ));
    }
    Ok(())
}
