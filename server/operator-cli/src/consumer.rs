//! `waltz consumer`: lists, sets and removes registered consumers, whose positions hold back retention.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use serde::Serialize;
use waltz_admin::command::Running;
use waltz_admin::command::connect::{ServerArgs, connect, require_partition};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_admin::operate::operator::require_confirmation;
use waltz_admin::status::{ClusterStatus, ConsumerLine, PartitionLine, date_consumers};
use waltz_admin::values::log_mark::LogMark;
use waltz_admin::values::ranges::PartitionRanges;
use waltz_client::operator::{OperateError, OperatorRefusal, OperatorRequest};
use waltz_client::tools::survey::{Survey, describe, names};
use waltz_client::{Client, Mark, NoDatabase, PartitionId};
use waltz_core::cluster::kafka::{GROUP_HOLD_PREFIX, GROUP_PREFIX};
use waltz_core::cluster::{ENTITY_HOLD, MAX_CONSUMER_NAME, is_system_hold};

use crate::status::consumer_table;

/// How long a list waits for partitions that are getting a server.
const SERVER_WAIT: Duration = Duration::from_secs(4);
/// The pause before it asks again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// What errors say then.
const UNCHANGED: &str = "no consumer was changed";

#[derive(Debug, Subcommand)]
pub enum ConsumerCommand {
    /// Show registered consumers, and how far behind they are
    List(ListArgs),
    /// Register a consumer, or advance it
    Set(SetArgs),
    /// Remove a consumer, so that trims no longer wait for it
    Remove(RemoveArgs),
    /// Make trims wait for a Kafka consumer group
    Hold(HoldArgs),
}

impl ConsumerCommand {
    /// What to tell a user who interrupts the command, unless it changes nothing.
    pub fn advice_if_interrupted(&self) -> Option<&'static str> {
        (!matches!(self, Self::List(_))).then_some(waltz_cli::signals::RUN_AGAIN)
    }
}

#[derive(Debug, Args)]
#[command(after_help = "\
This registers the consumer kafka-hold.NAME in all partitions of the log. It starts at the group's offsets, and follows
the group's commits, which then need the role writer. Run the command again after adding partitions.

Examples:
  waltz consumer hold --log orders --group warehouse
  waltz consumer remove --log orders --partition all --name kafka-hold.warehouse")]
pub struct HoldArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// The group's name
    #[arg(long, value_name = "NAME")]
    group: String,
}

#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The partitions: all, or numbers and ranges such as 0-6,9
    #[arg(long, value_name = "P", default_value = "all")]
    partition: PartitionRanges,
}

/// A registered consumer, for programs.
#[derive(Debug, Serialize)]
struct ListLine<'a> {
    partition: u32,
    #[serde(flatten)]
    consumer: &'a ConsumerLine,
}

/// Which consumer.
#[derive(Debug, Args)]
pub struct NameArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The partition that the consumer reads
    #[arg(long, value_name = "P")]
    partition: u32,

    /// The consumer's name
    #[arg(long, value_name = "NAME")]
    name: String,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Transactions that a registered consumer has not applied are not trimmed by age or size.
Names that begin with __waltz. belong to the nodes, and only an admin can change them.
The name __waltz.kafka.GROUP sets the offset of a Kafka consumer group, which does not block trimming.

Example:
  waltz consumer set --partition 0 --name audit --applied 1000")]
pub struct SetArgs {
    #[command(flatten)]
    name: NameArgs,

    /// The last transaction that the consumer has applied: an id, `none`, or ID@LOG_ID as in 17@00000000000000c5
    #[arg(long, value_name = "HWM")]
    applied: LogMark,

    /// Allow the consumer to go back to an earlier transaction
    #[arg(long)]
    back: bool,

    /// Don't ask for confirmation before a hold such as __waltz.entities advances
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "To unregister an archive of `waltz archive follow`, stop that command and \
remove its consumer, which is named `archive` by default.

Example:
  waltz consumer remove --partition all --name archive"
)]
pub struct RemoveArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The partitions that the consumer reads: all, or numbers and ranges such as 0-6,9
    #[arg(long, value_name = "P")]
    partition: PartitionRanges,

    /// The consumer's name
    #[arg(long, value_name = "NAME")]
    name: String,

    /// Don't ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// What became of a consumer that was to be set, for programs.
#[derive(Debug, Serialize)]
struct SetLine<'a> {
    /// `set back`, or `unchanged` where it is ahead and was not to be.
    outcome: &'static str,
    partition: u32,
    consumer: &'a str,
    /// Where it was.
    from: Option<u64>,
    /// Where it is.
    applied: Option<u64>,
}

pub fn run(command: ConsumerCommand) -> Running {
    Box::pin(execute(command))
}

async fn execute(command: ConsumerCommand) -> anyhow::Result<Exit> {
    let server = match &command {
        ConsumerCommand::List(ListArgs { server, .. })
        | ConsumerCommand::Hold(HoldArgs { server, .. })
        | ConsumerCommand::Remove(RemoveArgs { server, .. }) => server,
        ConsumerCommand::Set(SetArgs { name, .. }) => &name.server,
    };
    let client = connect(server.looking(), NoDatabase::newest()).await?;
    match command {
        ConsumerCommand::List(args) => list(&client, &args).await?,
        ConsumerCommand::Hold(args) => hold(&client, &args.group).await?,
        ConsumerCommand::Set(args) => {
            require_partition(&client, PartitionId(args.name.partition)).await?;
            args.name.server.require_certain(&client, args.applied).await?;
            let name = &args.name.name;
            let releases_data = is_system_hold(name) && args.applied.mark != Mark::NONE;
            let question = format!("Set {name:?} to {}? {}", args.applied.mark, loss_without(name));
            require_confirmation(args.yes || !releases_data, &question)?;
            set(&client, &args).await.context(UNCHANGED)?;
        }
        ConsumerCommand::Remove(args) => {
            let partitions = args.partition.resolve(&describe(&client).await?)?;
            let question = format!("Remove {:?}? {}", args.name, loss_without(&args.name));
            require_confirmation(args.yes, &question)?;
            remove(&client, partitions, &args.name).await?;
        }
    }
    client.close().await;
    Ok(Exit::Success)
}

fn loss_without(consumer: &str) -> &'static str {
    match consumer {
        ENTITY_HOLD => "Retention can then delete all entities for good.",
        _ => "Retention can then delete the transactions that it still needs.",
    }
}

/// Shows the consumers, a row each. It then fails if a partition's server has not listed its consumers.
async fn list(client: &Client, args: &ListArgs) -> anyhow::Result<()> {
    let deadline = client.clock().now() + SERVER_WAIT;
    let (survey, mut lines) = loop {
        let survey = Survey::take(client).await?;
        let named = args.partition.resolve(&survey.view)?;
        let mut lines = ClusterStatus::of(&survey).partitions;
        lines.retain(|line| named.contains(&PartitionId(line.partition)));
        if lines.iter().all(|line| line.answered) || client.clock().now() >= deadline {
            break (survey, lines);
        }
        client.clock().sleep(RETRY_PAUSE).await;
    };
    date_consumers(client, &survey.view, &mut lines).await?;
    let mut output = Output::new();
    if args.server.json {
        for PartitionLine { partition, consumers, .. } in &lines {
            for consumer in consumers {
                output.json(&ListLine { partition: *partition, consumer })?;
            }
        }
    } else {
        output.line(consumer_table(&lines))?;
    }
    output.flush()?;
    let missing: BTreeSet<_> = lines
        .iter()
        .filter(|line| !line.answered)
        .map(|line| PartitionId(line.partition))
        .collect();
    if !missing.is_empty() {
        bail!(
            "the list is incomplete, because no server answers for partitions {}; see `waltz status`",
            survey.names.ranges(&missing)
        );
    }
    Ok(())
}

/// Registers the retention hold of a Kafka group. Where the group has no offset in this log, it holds everything.
async fn hold(client: &Client, group: &str) -> anyhow::Result<()> {
    let longest = MAX_CONSUMER_NAME - GROUP_HOLD_PREFIX.len();
    if !(1..=longest).contains(&group.len()) {
        bail!("only a group whose name has 1 to {longest} bytes can hold back retention");
    }
    let lineages = client.lineages(None).await.context(UNCHANGED)?;
    let offsets = client
        .wait_for_consumer_marks(&format!("{GROUP_PREFIX}{group}"))
        .await
        .context(UNCHANGED)?;
    for (partition, lineage) in lineages.partitions {
        let log = offsets.log(partition).unwrap_or(lineage.log());
        let mark = lineage.translated(log, offsets.mark(partition));
        let held =
            client.advance_consumer(partition, format!("{GROUP_HOLD_PREFIX}{group}"), mark).await;
        held.with_context(|| format!("partition {} and those after it are not held", partition.0))?;
    }
    Ok(())
}

/// Removes a consumer from these partitions. It has to be in one of them.
async fn remove(
    client: &Client,
    partitions: BTreeSet<PartitionId>,
    name: &str,
) -> anyhow::Result<()> {
    let mut unknown = None;
    let mut is_removed = false;
    for partition in partitions {
        match client.remove_consumer(partition, name).await {
            Ok(()) => is_removed = true,
            Err(error @ OperateError::Refused(OperatorRefusal::UnknownConsumer { .. })) => {
                unknown = Some(error);
            }
            Err(error) => {
                let partition = names(client, &[partition.log()]).await.partition(partition);
                let text = format!("{name:?} was not removed from partition {partition}");
                return Err(error).context(text);
            }
        }
    }
    match unknown.filter(|_| !is_removed) {
        Some(error) => Err(error).context(UNCHANGED),
        None => Ok(()),
    }
}

/// Sets a consumer forward; back only where that was said.
async fn set(client: &Client, args: &SetArgs) -> anyhow::Result<()> {
    let SetArgs { name: NameArgs { server, partition, name }, applied, back, .. } = args;
    let LogMark { mark, log: of } = applied;
    let request = |back_from| OperatorRequest::SetConsumer {
        partition: PartitionId(*partition),
        consumer: name.clone(),
        mark: *mark,
        log: *of,
        back_from,
    };
    let was = registered(client, PartitionId(*partition), name).await;
    let (applied, log) = match client.operate(request(None)).await {
        // It was there already.
        Ok(()) if was == Some(*mark) => (*mark, None),
        Err(OperateError::Refused(OperatorRefusal::ConsumerAt { applied, log })) => (applied, log),
        result => return Ok(result?),
    };
    let goes_back = *back && (applied != *mark || log.is_some());
    if goes_back {
        client.operate(request(Some(applied))).await?;
    } else if let Some(log) = log {
        bail!(
            "{name:?} is registered at {applied} of another log, {log}; add --back to set it to {mark} \
             of this one"
        );
    }
    let (outcome, now) = if goes_back { ("set back", *mark) } else { ("unchanged", applied) };
    let mut output = Output::aside();
    if server.json {
        let number = |mark: Mark| mark.id().map(|id| id.0);
        let partition = *partition;
        let from = number(applied);
        let applied = number(now);
        output.json(&SetLine { outcome, partition, consumer: name, from, applied })?;
    } else if goes_back {
        output.line(format_args!("{name:?} was at {applied} and is at {now}"))?;
    } else {
        let advice = if now > *mark {
            format!("; add --back to set it back to {mark}")
        } else {
            String::new()
        };
        output
            .line(format_args!("{name:?} is at {now} already, and nothing was changed{advice}"))?;
    }
    Ok(output.flush()?)
}

/// Where a consumer is, as far as the partition's server says.
async fn registered(client: &Client, partition: PartitionId, name: &str) -> Option<Mark> {
    let view = client.cluster().await.ok()?;
    let owner = view.partitions.iter().find(|view| view.partition == partition)?.owner?;
    let consumers = client.consumers(Some(owner)).await.ok()?;
    let known = consumers.iter().find(|one| one.partition == partition && one.name == name)?;
    known.other_log.is_none().then_some(known.applied)
}
