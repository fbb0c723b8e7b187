//! `waltz entity`: lists kinds and keys, shows one entity's changes and jobs, and repairs a change.

use std::io;

use anyhow::Context;
use bytes::Bytes;
use clap::{ArgGroup, Args, Subcommand};
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::json;
use waltz_admin::command::connect::{ServerArgs, connect};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, Table, complain};
use waltz_admin::entities::{ChangesJson, EntryJson, JobsJson, KeysJson, KindLine, require_admin};
use waltz_admin::operate::operator::require_confirmation;
use waltz_client::operator::entities::{
    ChangeCursor, EntityId, InspectError, Inspector, KeyCursor, KeyOptions, MAX_PAGE, PageOptions,
};
use waltz_client::{Client, Mark, NoDatabase, Partitions, TransactionId};
use waltz_core::text::escape::Quoted;

use crate::history::unfinished_table;

const DEFAULT_LIMIT: usize = 100;

#[derive(Debug, Subcommand)]
pub enum EntityCommand {
    /// Show a log's kinds of entities, or the keys of one kind
    List(ListArgs),
    /// Show one entity's own changes, and its timers and jobs
    Show(ShowArgs),
    /// Skip or replace an entity's changes in one transaction
    Repair(RepairArgs),
}

impl EntityCommand {
    /// What to tell a user who interrupts the command, unless it changes nothing.
    pub fn advice_if_interrupted(&self) -> Option<&'static str> {
        matches!(self, Self::Repair(_)).then_some(crate::signals::RUN_AGAIN)
    }

    fn server(&self) -> &ServerArgs {
        match self {
            Self::List(ListArgs { server, .. })
            | Self::Show(ShowArgs { entity: EntityArgs { server, .. }, .. })
            | Self::Repair(RepairArgs { entity: EntityArgs { server, .. }, .. }) => server,
        }
    }
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  waltz entity list
  waltz entity list account --prefix ada")]
pub struct ListArgs {
    /// The kind whose keys to show
    kind: Option<String>,

    /// Show only keys that begin with this text
    #[arg(long, value_name = "TEXT", requires = "kind")]
    prefix: Option<String>,

    /// Show at most this many keys
    #[arg(long, value_name = "N", default_value_t = DEFAULT_LIMIT, value_parser = parse_limit)]
    limit: usize,

    /// Continue where an earlier listing has ended
    #[arg(long, requires = "kind")]
    cursor: Option<KeyCursor>,

    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, Args)]
pub struct EntityArgs {
    /// The entity's kind
    kind: String,

    /// The entity's key
    key: String,

    #[command(flatten)]
    server: ServerArgs,
}

impl EntityArgs {
    fn id(&self) -> EntityId {
        EntityId::new(&self.kind, &self.key)
    }
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  waltz entity show account ada
  waltz entity show account ada --newest-first --limit 10 --json")]
pub struct ShowArgs {
    #[command(flatten)]
    entity: EntityArgs,

    /// Begin with the newest change
    #[arg(long)]
    newest_first: bool,

    /// Show the changes of at most this many transactions
    #[arg(long, value_name = "N", default_value_t = DEFAULT_LIMIT, value_parser = parse_limit)]
    limit: usize,

    /// Continue where an earlier page has ended
    #[arg(long)]
    cursor: Option<ChangeCursor>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("replacement").required(true).args(["change", "skip"]))]
#[command(after_help = r#"Examples:
  waltz entity repair account ada 4711 --skip --reason "written by a broken script"
  waltz entity repair account ada 4711 --change '{"Booked":-30}' --reason "wrong unit""#)]
pub struct RepairArgs {
    #[command(flatten)]
    entity: EntityArgs,

    /// The transaction, as `waltz entity show` prints its id
    id: u64,

    /// A change as JSON that takes the place of the transaction's; may be given more than once
    #[arg(long, value_name = "JSON", allow_negative_numbers = true, value_parser = parse_json)]
    change: Vec<String>,

    /// Leave the entity no change in this transaction
    #[arg(long)]
    skip: bool,

    /// Why the repair is needed; the log stores it
    #[arg(long, value_name = "TEXT")]
    reason: String,

    /// Repair only if the entity still has this version
    #[arg(long, value_name = "ID")]
    if_version: Option<u64>,

    /// Don't ask for confirmation
    #[arg(long)]
    yes: bool,
}

fn parse_limit(text: &str) -> Result<usize, &'static str> {
    text.parse().ok().filter(|limit| *limit > 0).ok_or("write a number from 1 on")
}

fn parse_json(text: &str) -> Result<String, String> {
    let parsed = serde_json::from_str::<IgnoredAny>(text);
    parsed.map(|_| text.to_owned()).map_err(|error| format!("it is not JSON: {error}"))
}

pub async fn run(command: EntityCommand) -> anyhow::Result<Exit> {
    let client = connect(command.server().of_one_log().looking(), NoDatabase::newest()).await?;
    let (inspector, mut output) = (Inspector::new(&client), Output::new());
    let mut exit = Exit::Success;
    match &command {
        EntityCommand::List(args) => match &args.kind {
            Some(kind) => list_keys(&inspector, kind, args, &mut output).await?,
            None => list_kinds(&inspector, args.server.json, &mut output).await?,
        },
        EntityCommand::Show(args) => show(&inspector, args, &mut output).await?,
        EntityCommand::Repair(args) => exit = repair(&client, args, &mut output).await?,
    }
    output.flush()?;
    client.close().await;
    Ok(exit)
}

async fn list_kinds(inspector: &Inspector, json: bool, output: &mut Output) -> anyhow::Result<()> {
    let mut table = Table::new("kind, partitions, home");
    for (kind, layout) in inspector.kinds().await? {
        let line = KindLine::new(kind, &layout);
        if json {
            output.json(&line)?;
        }
        let home = line.home.unwrap_or_else(|| "a function of the application".to_owned());
        table.row([line.kind, line.partitions.to_string(), home]);
    }
    if !json {
        output.line(table)?;
    }
    Ok(())
}

async fn list_keys(
    inspector: &Inspector,
    kind: &str,
    args: &ListArgs,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut all = KeysJson { keys: Vec::new(), next: None, incomplete: false };
    let mut cursor = args.cursor;
    loop {
        let prefix = args.prefix.clone().unwrap_or_default();
        let limit = MAX_PAGE.min(args.limit - all.keys.len());
        let page = inspector.keys(kind, KeyOptions { prefix, limit, cursor }).await?;
        cursor = page.next;
        let page = KeysJson::new(page);
        all.keys.extend(page.keys);
        (all.next, all.incomplete) = (page.next, all.incomplete || page.incomplete);
        if cursor.is_none() || all.keys.len() == args.limit {
            break;
        }
    }
    if args.server.json {
        return Ok(output.json(&all)?);
    }
    all.keys.iter().try_for_each(|key| output.line(Quoted(key)))?;
    output.flush()?;
    if all.incomplete {
        complain("keys may be missing, because the log is trimmed and has no archive");
    }
    if let Some(next) = all.next {
        complain(format_args!("showing {} keys; add --cursor {next} for more", args.limit));
    }
    Ok(())
}

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    changes: ChangesJson,
    #[serde(flatten)]
    jobs: Option<JobsJson>,
}

async fn show(inspector: &Inspector, args: &ShowArgs, output: &mut Output) -> anyhow::Result<()> {
    let entity = args.entity.id();
    let options = |cursor, shown: usize| PageOptions {
        newest_first: args.newest_first,
        limit: MAX_PAGE.min(args.limit - shown),
        after: Mark::NONE,
        cursor,
    };
    let mut all = inspector.changes(&entity, options(args.cursor, 0)).await?;
    while all.next.is_some() && all.entries.len() < args.limit {
        let page = inspector.changes(&entity, options(all.next, all.entries.len())).await?;
        all.entries.extend(page.entries);
        (all.next, all.trimmed) = (page.next, all.trimmed.max(page.trimmed));
    }
    let changes = ChangesJson::new(&entity, all);
    // A worker that can't be read must not hide the changes.
    let (jobs, failure) = match inspector.jobs(&entity).await {
        Ok(jobs) => (Some(JobsJson::new(jobs)), None),
        Err(error) => (None, Some(error)),
    };
    match args.entity.server.json {
        true => output.json(&Shown { changes, jobs })?,
        false => print(Shown { changes, jobs }, output)?,
    }
    output.flush()?;
    failure.map_or(Ok(()), |error| Err(error.into()))
}

fn print(Shown { changes, jobs }: Shown, output: &mut Output) -> io::Result<()> {
    let ChangesJson { kind, key, partition, version, next, trimmed, entries } = changes;
    let place = partition.map(|it| format!(", in partition {it}")).unwrap_or_default();
    output.line(format_args!("{}={}{place}, at version {version}", Quoted(&kind), Quoted(&key)))?;
    let table = entry_table(&entries);
    match table.is_empty() {
        true => output.paragraph("no change was found")?,
        false => output.paragraph(table)?,
    }
    if let Some(trimmed) = trimmed {
        output.paragraph(format_args!(
            "incomplete: the log is trimmed up to transaction {trimmed}, and no archive has that part"
        ))?;
    }
    if let Some(next) = next {
        output.paragraph(format_args!("there may be more changes: add --cursor {next}"))?;
    }
    let Some(JobsJson { jobs, has_more }) = jobs else { return Ok(()) };
    if !jobs.is_empty() {
        output.paragraph(unfinished_table(jobs))?;
    }
    if has_more {
        output.paragraph("there may be more jobs: see `waltz worker jobs`")?;
    }
    Ok(())
}

/// Each change has a row, and so has each note on a transaction.
fn entry_table(entries: &[EntryJson]) -> Table {
    let mut table = Table::new("id, time, with, change");
    for EntryJson { id, time, changes, others, repair, unreadable } in entries {
        let others = others.iter().map(|it| format!("{}={}", Quoted(&it.kind), Quoted(&it.key)));
        let others = Vec::from_iter(others).join(" ");
        let repair = repair.iter().map(|it| {
            let was =
                if it.replaced.is_empty() { "unreadable".into() } else { it.replaced.join(" ") };
            let verb = if changes.is_empty() { "skipped" } else { "replaced" };
            format!("({verb} by repair {}: {}; the original: {was})", it.id, it.reason)
        });
        let unreadable = unreadable.iter().map(|reason| format!("(BLOCKS THE ENTITY: {reason})"));
        for text in changes.iter().map(|it| it.get().to_owned()).chain(repair).chain(unreadable) {
            let time = time.clone().unwrap_or_else(|| "unknown".to_owned());
            table.row([id.to_string(), time, others.clone(), text]);
        }
    }
    table
}

async fn repair(client: &Client, args: &RepairArgs, output: &mut Output) -> anyhow::Result<Exit> {
    let (inspector, entity, id) =
        (Inspector::new(client), args.entity.id(), TransactionId(args.id));
    require_admin(client).await.context("nothing was changed")?;
    let (partition, entry) = inspector.entry(&entity, id).await?;
    let describe =
        |changes: &[String]| if changes.is_empty() { "nothing".into() } else { changes.join(" ") };
    let old = entry
        .unreadable
        .as_ref()
        .map_or_else(|| describe(&entry.changes), |_| "an unreadable change".into());
    complain(format_args!("transaction {id} has for {entity}: {old}"));
    complain(format_args!("after the repair it has: {}", describe(&args.change)));
    complain(
        "later changes and the decision's other entities stay as they are, and a read model that has applied the \
         original stops until it is rebuilt",
    );
    require_confirmation(args.yes, &format!("Repair transaction {id} of {entity}?"))?;
    client.set_partitions(Partitions::from_iter([partition])).await?;
    let changes = Vec::from_iter(args.change.iter().cloned().map(Bytes::from));
    let version = args.if_version.map(|id| TransactionId(id).mark());
    let version = match inspector.repair(&entity, id, &changes, &args.reason, version).await {
        Err(stale @ InspectError::Stale { .. }) => {
            complain(stale);
            return Ok(Exit::Conflict);
        }
        repaired => repaired?.versions[0],
    };
    match args.entity.server.json {
        true => {
            output.json(&json!({ "partition": partition.0, "version": version.to_string() }))?
        }
        false => output.line(format_args!("{entity} is repaired, and at version {version}"))?,
    }
    Ok(Exit::Success)
}
