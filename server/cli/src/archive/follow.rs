//! `waltz archive follow`: periodically copies committed records to an archive.
//!
//! The command registers as a consumer, and advances only after it has read the records back from the archive.
//! Retention never overtakes a registered consumer, so it trims only archived records. The log's retention holds also
//! name the archive. That protects partitions that the command has not reached yet, and prevents a switch to another
//! archive.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use indicatif::ProgressBar;
use waltz_admin::command::connect::{ServerArgs, connect};
use waltz_admin::command::exit::{Exit, explain};
use waltz_admin::command::output::Output;
use waltz_admin::values::ranges::PartitionRanges;
use waltz_archive::claim::{Claim, logs_of};
use waltz_archive::{Archive, Archived, LogName, Upload};
use waltz_client::operator::{ArchiveId, LogId, PartitionStatus};
use waltz_client::tools::survey::describe;
use waltz_client::{Client, Mark, NoDatabase, PartitionId, Partitions};
use waltz_core::cluster::{ALL_LOGS, DEFAULT_LOG};
use waltz_core::text::duration::parse_duration;

use super::{ArchivedLine, Logs, wait_until_served};
use crate::progress::shown_in;

#[derive(Debug, Args)]
#[command(after_help = "Nothing is trimmed by age or size until it has been archived and read \
back, including in partitions that are added later. With --log '*' the command archives all \
current and future logs and needs the admin role; otherwise it needs the writer role. It runs \
until it is stopped.

Example:
  waltz archive follow s3://backups/waltz --every 5m")]
pub struct FollowArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// A directory, or s3://BUCKET/FOLDER (configured by the AWS_* variables)
    #[arg(value_name = "URL")]
    url: String,

    /// The partitions: all (including future ones), or numbers and ranges such as 0-6,9
    #[arg(long, value_name = "P", default_value = "all")]
    partition: PartitionRanges,

    /// The consumer name to register the archive under; each archive needs its own
    #[arg(long, value_name = "NAME", default_value = "archive")]
    name: String,

    /// How often to archive; each round writes an object per partition with new transactions
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    every: Duration,

    /// Archive the transactions committed so far, and exit
    #[arg(long)]
    pub(super) once: bool,

    /// Allow a gap in the archive where transactions were trimmed before they were archived
    #[arg(long)]
    accept_gap: bool,
}

pub(super) async fn run(args: FollowArgs) -> anyhow::Result<Exit> {
    let archive = Archive::open(&args.url)?;
    let config = args.server.config().partitions(Partitions::none());
    let client = connect(config, NoDatabase::newest()).await?;
    let logs = BTreeMap::new();
    let archived = BTreeMap::new();
    let output = Output::aside();
    let mut follower = Follower { args, archive, client, logs, archived, output };
    follower.run().await
}

struct Follower {
    args: FollowArgs,
    archive: Archive,
    /// Uses the log that is followed, or all of them.
    client: Client,
    /// Where all logs are followed, a client for each.
    logs: BTreeMap<LogId, Followed>,
    /// Up to where an archive has each log for sure.
    archived: BTreeMap<(ArchiveId, LogName), Mark>,
    output: Output,
}

/// A log that is followed.
#[derive(Clone)]
struct Followed {
    client: Client,
    /// Its name, where others are followed as well.
    name: Option<String>,
}

impl Follower {
    /// It may be stopped at any point: what is not finished is not in the archive, or does not count as
    /// applied, and comes again.
    async fn run(&mut self) -> anyhow::Result<Exit> {
        if self.args.once {
            return self.pass().await;
        }
        loop {
            if let Err(error) = self.pass().await {
                tracing::error!("{}; retrying in {:?}", explain(&error), self.args.every);
            }
            tokio::time::sleep(self.args.every).await;
        }
    }

    /// Archives what is committed. A log that can't be archived now holds up no other.
    async fn pass(&mut self) -> anyhow::Result<Exit> {
        let identity = self.claim().await?;
        if self.args.server.log.as_deref() != Some(ALL_LOGS) {
            let log = Followed { client: self.client.clone(), name: None };
            return self.follow(identity, &log).await;
        }
        self.find_logs().await?;
        let mut exit = Exit::Success;
        for log in self.logs.values().cloned().collect::<Vec<_>>() {
            let followed = self.follow(identity, &log).await.unwrap_or_else(|error| {
                let log =
                    log.name.as_ref().map_or_else(String::new, |name| format!("log {name}: "));
                tracing::error!("{log}{}", explain(&error));
                Exit::Failure
            });
            exit = if followed == Exit::Success { exit } else { followed };
        }
        Ok(exit)
    }

    /// Connects to logs that were made, and leaves those that were deleted.
    async fn find_logs(&mut self) -> anyhow::Result<()> {
        let found = logs_of(&self.client, Some(ALL_LOGS)).await?;
        self.logs.retain(|known, _| found.iter().any(|(id, _)| id == known));
        for (id, name) in found {
            if let Entry::Vacant(new) = self.logs.entry(id) {
                let config = self.args.server.config().partitions(Partitions::none()).log(&name);
                let client = connect(config, NoDatabase::newest()).await?;
                new.insert(Followed { client, name: Some(name) });
            }
        }
        Ok(())
    }

    /// Archives what is committed of each partition. One that can't be archived now holds up no other.
    async fn follow(&mut self, identity: ArchiveId, log: &Followed) -> anyhow::Result<Exit> {
        let client = &log.client;
        let partitions = self.args.partition.resolve(&describe(client).await?)?;
        if self.args.once {
            for partition in &partitions {
                // One that is not served is told of below.
                let _ = wait_until_served(client, *partition).await;
            }
        }
        let logs = Logs::ask(client).await?;
        let mut exit = Exit::Success;
        for partition in partitions {
            let outcome = match logs.of(partition).await {
                Ok((name, status)) => self.bring_up(identity, log, name, status).await,
                Err(error) => Err(error),
            };
            if let Err(error) = outcome {
                tracing::error!("partition {}: {}", log.partition(partition), explain(&error));
                exit = Exit::Failure;
            }
        }
        Ok(exit)
    }

    /// Makes sure that this is the archive that the logs are kept for, and that they are.
    async fn claim(&self) -> anyhow::Result<ArchiveId> {
        let Self { args: FollowArgs { server, partition, name, .. }, archive, client, .. } = self;
        let log = server.log.as_deref();
        let all_partitions = *partition == PartitionRanges::All;
        Claim { client, archive, consumer: name, log, all_partitions }.make().await
    }

    async fn bring_up(
        &mut self,
        identity: ArchiveId,
        followed: &Followed,
        log: LogName,
        status: &PartitionStatus,
    ) -> anyhow::Result<()> {
        let LogName { partition, creation } = log;
        let archived = self.archived.get(&(identity, log)).copied();
        let client = &followed.client;
        let accept_gap = self.args.accept_gap;
        let archive = &self.archive.clone().expecting(identity);
        let name = &self.args.name;
        let committed = status.committed;
        let start = match archived {
            Some(archived) => archived,
            None => {
                // From now on trims by age, size and consumers wait.
                client.advance_consumer_of(partition, creation, name, status.start).await?;
                status.start
            }
        };
        let Some(to) = committed.id().filter(|to| !start.includes(*to)) else { return Ok(()) };
        let bar = match self.args.once {
            true => ProgressBar::new(0).with_message("transactions in the archive"),
            false => ProgressBar::hidden(),
        };
        let timeout = self.args.server.timeout;
        let upload = Upload { client, archive, log, start, to, accept_gap, timeout };
        let added = match archived {
            Some(_) => upload.write(start.next(), &shown_in(&bar)).await?,
            None => upload.run(&shown_in(&bar)).await?,
        };
        bar.finish_and_clear();
        let found = archive.identity().await?;
        ensure!(
            found == Some(identity),
            "{} was replaced by another archive during the upload",
            archive.url()
        );
        client.advance_consumer_of(partition, creation, name, committed).await?;
        self.archived.insert((identity, log), committed);
        self.tell(followed, partition, to.0, &added)
    }

    fn tell(
        &mut self,
        log: &Followed,
        partition: PartitionId,
        to: u64,
        archived: &Archived,
    ) -> anyhow::Result<()> {
        let url = self.archive.url();
        let name = log.partition(partition);
        match self.args.server.json {
            true => self.output.json(&ArchivedLine {
                outcome: "archived",
                log: log.name.as_deref(),
                partition: partition.0,
                archive: url,
                to,
                archived: Some(archived),
            })?,
            false => {
                self.output.line(format_args!("partition {name} up to {to}: {archived}"))?;
            }
        }
        Ok(self.output.flush()?)
    }
}

impl Followed {
    /// One of its partitions as people write it.
    fn partition(&self, PartitionId(number): PartitionId) -> String {
        match self.name.as_deref() {
            Some(DEFAULT_LOG) | None => number.to_string(),
            Some(name) => format!("{name}/{number}"),
        }
    }
}
