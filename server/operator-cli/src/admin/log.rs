//! `waltz admin log`: creates, lists, changes and deletes named logs.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use serde::Serialize;
use waltz_admin::command::connect::ServerArgs;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Table;
use waltz_admin::logs::{LogLine, default_log, list};
use waltz_admin::operate::logs::{
    NewLog, cancel_deletion, confirm_log, create_log, delete_log, exclude_log, find,
};
use waltz_admin::operate::request_names::{
    forget_trimmed_names, set_name_window, show_name_window,
};
use waltz_admin::values::parse_bytes;
use waltz_client::operator::{LogChange, LogId, LogSettings, OperatorRequest, RetentionHolds};
use waltz_core::cluster::{DEFAULT_LOG, MAX_PARTITIONS, MAX_REPLICAS};
use waltz_core::text::duration::{format_duration, parse_duration};

use super::operator::ChangeArgs;

#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Create a log
    Create(CreateArgs),
    /// List all logs
    List(ListArgs),
    /// Show one log and its settings
    Describe(DescribeArgs),
    /// Rename a log, add partitions, or change its settings
    Alter(AlterArgs),
    /// Confirm the settings of a restored log, which resumes its retention
    Confirm(ConfirmLogArgs),
    /// Exclude a log from archiving by the nodes, or include it again
    Archive(ArchiveLogArgs),
    /// Show or set how long a log keeps request names despite its retention
    Names(NamesArgs),
    /// Permanently delete a log and all its transactions
    Delete(DeleteArgs),
}

/// What of a log can be set.
#[derive(Debug, Clone, Args)]
struct SettingsArgs {
    /// Trim transactions older than this [default: the nodes' setting]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    retain_age: Option<Duration>,

    /// Keep about this much of each partition, and trim older transactions [default: the nodes'
    /// setting]
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    retain_bytes: Option<u64>,

    /// Disk quota per partition; a partition over it refuses appends until it is trimmed [default: the nodes' setting]
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    quota: Option<u64>,

    /// Serve the log's partitions from this region whenever possible
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The log's name: letters, digits, dots, hyphens and underscores
    name: String,

    /// Number of partitions
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_PARTITIONS)))]
    partitions: u32,

    /// Number of replicas per partition [default: as in the log `default`]
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_REPLICAS)))]
    replicas: Option<u32>,

    #[command(flatten)]
    settings: SettingsArgs,
}

#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The log's name
    name: String,
}

#[derive(Debug, Args)]
pub struct AlterArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The log's name
    name: String,

    /// The log's new name
    #[arg(long, value_name = "NAME")]
    rename: Option<String>,

    /// New total number of partitions; this remaps keys in applications that partition by key
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_PARTITIONS)))]
    partitions: Option<u32>,

    #[command(flatten)]
    settings: SettingsArgs,

    /// Clear the log's retention, quota and region first
    #[arg(long)]
    reset: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "A restore or recovery may lose a log's settings and consumers, so nothing \
is trimmed by age, size or consumers until you confirm them. Check and correct them before you run \
this command. It first registers the lost holds of entities, workers and erasures again, which it \
finds in the log."
)]
pub struct ConfirmLogArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The log's name
    name: String,
}

#[derive(Debug, Args)]
pub struct ArchiveLogArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The log's name
    name: String,

    /// Exclude the log: trimmed transactions are lost, and a restore brings the log back empty
    #[arg(long, required_unless_present = "on", conflicts_with = "on")]
    off: bool,

    /// Include the log, which is the default for new logs
    #[arg(long)]
    on: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "A log with retention refuses request names unless it has a window or an archive. \
With a window, retention keeps every transaction for at least that long, whatever its size limit. A \
request that is repeated after the window may be appended again."
)]
pub struct NamesArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The log's name
    name: String,

    /// Keep request names for at least this long
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    window: Option<Duration>,

    /// Give up the names of transactions that were trimmed within the window
    #[arg(long)]
    forget_trimmed: bool,

    /// Remove the window
    #[arg(long, conflicts_with_all = ["window", "forget_trimmed"])]
    off: bool,
}

#[derive(Debug, Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The log's name
    name: String,

    /// How long to wait until the log's archives have its transactions; it refuses appends meanwhile
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_duration)]
    archive_timeout: Duration,

    /// Don't wait for the archive; transactions that are not archived can't be restored
    #[arg(long, conflicts_with = "archive_timeout")]
    without_archive: bool,

    /// Keep the log after an interrupted deletion, and let it take appends again
    #[arg(long, conflicts_with_all = ["archive_timeout", "without_archive"])]
    cancel: bool,
}

/// A log with its retention holds, as JSON.
#[derive(Debug, Serialize)]
struct KeptLine<'a> {
    #[serde(flatten)]
    log: LogLine<'a>,
    /// Whether retention is paused until the log's settings are confirmed.
    held: bool,
    /// The archives that trims wait for, by consumer name.
    archives: BTreeMap<&'a str, String>,
}

pub(super) async fn run(command: LogCommand) -> anyhow::Result<Exit> {
    match command {
        LogCommand::Create(args) => create(args).await,
        LogCommand::List(args) => show(&args.server, None).await,
        LogCommand::Describe(args) => show(&args.server, Some(&args.name)).await,
        LogCommand::Alter(args) => alter(args).await,
        LogCommand::Confirm(args) => confirm(args).await,
        LogCommand::Archive(args) => archive(args).await,
        LogCommand::Names(args) => names(args).await,
        LogCommand::Delete(args) => delete(args).await,
    }
}

async fn create(args: CreateArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let sets_retention = args.settings.sets_retention();
    let settings = args.settings.over(LogSettings::default());
    let wanted =
        NewLog { name: args.name, partitions: args.partitions, replicas: args.replicas, settings };
    if sets_retention && operator.client.terms().await.is_ok_and(|it| it.new_logs().is_empty()) {
        tracing::warn!("{}", without_archive(&wanted.name));
    }
    let exit = create_log(&mut operator, wanted).await?;
    operator.leave(exit).await
}

async fn alter(args: AlterArgs) -> anyhow::Result<Exit> {
    let AlterArgs { change, name, rename, partitions, settings, reset } = args;
    let mut operator = change.operator().await?;
    let (id, log) = find(&operator, &name).await?;
    // Without a retention of its own, the log has that of the nodes, which may be shorter.
    let had_retention = log.settings.retain_age.is_some() || log.settings.retain_bytes.is_some();
    if (settings.sets_retention() || reset && had_retention)
        && operator.client.terms().await?.archives(id).is_empty()
    {
        operator.confirm(&format!("{}. Change its retention?", without_archive(&name)))?;
    }
    if let Some(partitions) = partitions {
        operator
            .confirm(&format!("permanently increase the number of partitions to {partitions}?"))?;
    }
    let before = if reset { LogSettings::default() } else { log.settings.clone() };
    let settings = Some(settings.over(before)).filter(|settings| *settings != log.settings);
    let change = LogChange { name: rename, partitions, settings };
    if change == (LogChange { name: None, partitions: None, settings: None }) {
        bail!("nothing to change; `waltz help admin log alter` lists the options");
    }
    let granted = operator.ask(OperatorRequest::AlterLog { name, change }).await?;
    operator.leave(if granted { Exit::Success } else { Exit::Failure }).await
}

fn without_archive(log: &str) -> String {
    format!(
        "log {log} has no archive, so retention deletes its transactions for good, and a database can then no longer be \
         rebuilt from it. To keep them, start the nodes with --archive and --archive-keep"
    )
}

async fn confirm(args: ConfirmLogArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let connector = args.change.server.connector();
    let exit = confirm_log(&mut operator, &connector, &args.name).await?;
    operator.leave(exit).await
}

async fn archive(args: ArchiveLogArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let exit = exclude_log(&mut operator, &args.name, !args.on).await?;
    operator.leave(exit).await
}

async fn names(args: NamesArgs) -> anyhow::Result<Exit> {
    let NamesArgs { change, name, window, forget_trimmed, off } = args;
    let mut operator = change.operator().await?;
    if forget_trimmed {
        operator.confirm(&format!(
            "let requests that were trimmed from log {name} be appended again?"
        ))?;
    }
    if (off || window.is_some()) && !set_name_window(&mut operator, &name, window).await? {
        return operator.leave(Exit::Failure).await;
    }
    if forget_trimmed {
        forget_trimmed_names(&mut operator, &name).await?;
    }
    show_name_window(&mut operator, &name).await?;
    operator.leave(Exit::Success).await
}

async fn delete(args: DeleteArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let archive_timeout = (!args.without_archive).then_some(args.archive_timeout);
    let exit = match args.cancel {
        true => cancel_deletion(&mut operator, &args.name).await?,
        false => delete_log(&mut operator, &args.name, archive_timeout).await?,
    };
    operator.leave(exit).await
}

async fn show(server: &ServerArgs, name: Option<&str>) -> anyhow::Result<Exit> {
    let mut operator = server.operator().await?;
    let logs = match name {
        Some(name) if name != DEFAULT_LOG => vec![find(&operator, name).await?],
        Some(_) => vec![default_log(operator.cluster().await?)],
        None => list(&operator.client, operator.cluster().await?).await?,
    };
    let holds = operator.client.terms().await?;
    let is_held = |id| holds.of(id).is_some_and(|holds| holds.is_unconfirmed);
    if operator.json {
        for (id, log) in &logs {
            let archives = holds.listed_archives(*id).into_iter();
            let archives = archives.map(|(name, kept)| (name, kept.archive.to_string())).collect();
            let log = LogLine::of(*id, log);
            let held = is_held(*id);
            operator.output.json(&KeptLine { log, held, archives })?;
        }
        return operator.leave(Exit::Success).await;
    }
    let mut table =
        Table::new("log, number, partitions, replicas, age, bytes, quota, region, archives, trims");
    let or_default = |text: Option<String>| text.unwrap_or_else(|| "default".to_owned());
    for (id, log) in &logs {
        let LogSettings { retain_bytes, retain_age, quota_bytes, region } = &log.settings;
        let trims = if is_held(*id) { "held: confirm its settings" } else { "as configured" };
        table.row([
            log.name.clone(),
            id.0.to_string(),
            log.partitions.to_string(),
            log.replicas.to_string(),
            or_default(retain_age.map(format_duration)),
            or_default(retain_bytes.map(|bytes| bytes.to_string())),
            or_default(quota_bytes.map(|bytes| bytes.to_string())),
            region.clone().unwrap_or_else(|| "any".to_owned()),
            archives(&holds, *id),
            trims.to_owned(),
        ]);
    }
    operator.output.line(table)?;
    operator.leave(Exit::Success).await
}

/// The archives that a log has to be in before it is trimmed, for people.
fn archives(holds: &RetentionHolds, log: LogId) -> String {
    match holds.listed_archives(log).into_keys().collect::<Vec<_>>() {
        names if names.is_empty() => "none".to_owned(),
        names => names.join(", "),
    }
}

impl SettingsArgs {
    fn sets_retention(&self) -> bool {
        self.retain_age.is_some() || self.retain_bytes.is_some()
    }

    /// What was set before, but for what is set now.
    fn over(self, before: LogSettings) -> LogSettings {
        LogSettings {
            retain_bytes: self.retain_bytes.or(before.retain_bytes),
            retain_age: self.retain_age.or(before.retain_age),
            quota_bytes: self.quota.or(before.quota_bytes),
            region: self.region.or(before.region),
        }
    }
}
