//! `waltz feed`: prints the committed transactions of one or all partitions, and optionally follows new ones.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::SystemTime;

use anyhow::{Context, bail};
use clap::Args;
use serde::Serialize;
use waltz_admin::command::connect::{ServerArgs, connect, require_partition};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, reader_gone};
use waltz_admin::values::lock_name::key_or_hash;
use waltz_admin::values::log_mark::{FeedFailure, LogMark};
use waltz_admin::values::parse_moment;
use waltz_client::errors::FeedError;
use waltz_client::tools::silence::silence;
use waltz_client::{
    BackwardSearch, Client, Feed, FeedAll, FeedOptions, FeedStart, Mark, Marks, NoDatabase,
    PartitionId, PartitionLocalLock, Partitions, Query, Start, Transaction, TransactionId,
};

use crate::row::Row;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  waltz feed --partition 0 --data
  waltz feed --partition 0 --since 90min --follow --json")]
pub struct FeedArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The partition to read
    #[arg(long, value_name = "P", required_unless_present = "all")]
    partition: Option<u32>,

    /// Read all partitions, interleaved. The last line contains the marks to resume from
    #[arg(long, conflicts_with_all = ["partition", "last"])]
    all: bool,

    /// Resume from the marks that an earlier `--all` printed
    #[arg(long, value_name = "JSON", value_parser = parse_marks, requires = "all",
        conflicts_with_all = ["after", "since"])]
    marks: Option<Marks>,

    /// Start after this transaction: an id, `none` for the beginning, or `end` for new transactions only. With
    /// ID@LOG_ID, as in 17@00000000000000c5, fail if the mark belongs to another log
    #[arg(long, value_name = "HWM", value_parser = parse_start, default_value = "none")]
    after: FeedStart,

    /// Start at this commit time: `2026-12-31T23:59:59Z`, or a time ago such as `90min` or `7days`
    #[arg(long, value_name = "TIME", value_parser = parse_moment, conflicts_with = "after")]
    since: Option<SystemTime>,

    /// Start with the last N transactions
    #[arg(long, value_name = "N", conflicts_with_all = ["after", "since", "count"])]
    last: Option<usize>,

    /// Show only transactions with this lock, such as `account:17` or `user=ada`, or its hash
    #[arg(long, value_name = "LOCK", value_parser = key_or_hash)]
    lock: Option<PartitionLocalLock>,

    /// Show only transactions with this event; may be given more than once
    #[arg(long, value_name = "NAME")]
    event: Vec<String>,

    /// Show only transactions with this header; may be given more than once
    #[arg(long, value_name = "N")]
    header: Vec<u32>,

    /// Show the data, too
    #[arg(long)]
    data: bool,

    /// Keep waiting for new transactions until stopped
    #[arg(long)]
    follow: bool,

    /// Stop after this many transactions
    #[arg(long, value_name = "N")]
    count: Option<u64>,
}

/// Where another feed over all partitions can go on, for programs.
#[derive(Debug, Serialize)]
struct Place {
    marks: Marks,
}

fn parse_start(text: &str) -> Result<FeedStart, String> {
    if text == "end" {
        return Ok(FeedStart::from(Start::Newest));
    }
    match text.parse() {
        Ok(LogMark { mark, log }) => Ok(FeedStart { start: Start::After(mark), log }),
        Err(error) if text.contains('@') => Err(error),
        Err(_) => Err("write a transaction id, `none`, or `end`".into()),
    }
}

fn parse_marks(text: &str) -> Result<Marks, String> {
    let line: Result<serde_json::Value, _> = serde_json::from_str(text);
    let marks = line.map(|mut line| match line.get_mut("marks") {
        // The whole last line of `--json`.
        Some(marks) => marks.take(),
        None => line,
    });
    marks.and_then(serde_json::from_value).map_err(|error| {
        format!("{error}; pass the marks that `waltz feed --all` printed last, in single quotes")
    })
}

/// What is read.
enum Reader {
    One(Feed),
    All(Box<FeedAll>),
}

impl Reader {
    async fn next_batch(&mut self) -> Option<anyhow::Result<Vec<Transaction>>> {
        Some(match self {
            Self::One(feed) => feed.next_batch().await?.map_err(|error| match error {
                FeedError::OtherLog { .. } => FeedFailure::of(feed, error).into(),
                error => error.into(),
            }),
            Self::All(feed) => feed.next_batch().await?.map_err(Into::into),
        })
    }

    /// What was given out.
    fn marks(&self) -> Marks {
        match self {
            Self::One(feed) => {
                let mut marks = Marks::default();
                marks.set(feed.partition(), feed.mark().unwrap_or_default(), feed.log());
                marks
            }
            Self::All(feed) => feed.marks(),
        }
    }
}

pub async fn run(args: FeedArgs) -> anyhow::Result<Exit> {
    let config = args.server.config().partitions(Partitions::none());
    let client = connect(config, NoDatabase::newest()).await?;
    let partition = args.partition.map(PartitionId);
    if let Some(partition) = partition {
        require_partition(&client, partition).await?;
    }
    if let FeedStart { start: Start::After(mark), log } = args.after {
        args.server.require_certain(&client, LogMark { mark, log }).await?;
    }
    let left = args.count.unwrap_or(u64::MAX);
    let left_out = BTreeMap::new();
    let mut printer = Printer { args, left, left_out, output: Output::new() };
    if !printer.args.server.json {
        printer.print_header()?;
    }
    match partition {
        Some(partition) => one(&client, partition, &mut printer).await?,
        None => all(&client, &mut printer).await?,
    }
    printer.output.flush()?;
    Ok(Exit::Success)
}

/// Reads a partition.
async fn one(client: &Client, partition: PartitionId, printer: &mut Printer) -> anyhow::Result<()> {
    let after = match (printer.args.last, printer.args.since) {
        (Some(count), _) => {
            let end = client.end_of(partition).await?;
            let last = printer.args.last(client, (partition, end), count).await;
            printer.print_all(&last.context("could not read the end of the log")?).await?;
            if !printer.args.follow {
                return Ok(());
            }
            end.into()
        }
        (None, Some(time)) => client.mark_before(partition, time).await?.into(),
        (None, None) => printer.args.after.start,
    };
    let options = match printer.args.after.log {
        Some(log) => printer.args.options().log(log),
        None => printer.args.options(),
    };
    let mut feed = Reader::One(client.feed_with(partition, after, options));
    print_feed(client, Some(partition), &mut feed, printer).await
}

/// Reads all partitions, and ends with the marks to go on from.
async fn all(client: &Client, printer: &mut Printer) -> anyhow::Result<()> {
    let marks = match (&printer.args.marks, printer.args.since, printer.args.after.start) {
        (Some(marks), ..) => marks.clone(),
        (None, Some(time), _) => client.marks_before(time).await?,
        (None, None, Start::Newest) => client.end_marks().await?,
        (None, None, Start::After(Mark::NONE)) if printer.args.after.log.is_none() => {
            Marks::default()
        }
        (None, None, Start::After(_)) => {
            bail!(
                "a transaction id applies to one partition only; with --all use --marks, --since, or --after end"
            )
        }
    };
    let mut feed = Reader::All(Box::new(client.feed_all(marks, printer.args.options())));
    print_feed(client, None, &mut feed, printer).await?;
    let mut marks = feed.marks();
    for (partition, id) in &printer.left_out {
        marks.set(*partition, Mark::before(*id), marks.log(*partition));
    }
    if printer.args.server.json {
        printer.output.json(&Place { marks })?;
    } else {
        printer.output.line(format_args!("marks: {}", serde_json::to_string(&marks)?))?;
    }
    Ok(())
}

/// Prints what is read until there is no more, or enough.
async fn print_feed(
    client: &Client,
    partition: Option<PartitionId>,
    feed: &mut Reader,
    printer: &mut Printer,
) -> anyhow::Result<()> {
    let follow = printer.args.follow;
    let timeout = printer.args.server.timeout;
    let mut reader_gone = pin!(reader_gone());
    while printer.left > 0 {
        let silent = async {
            match partition {
                Some(partition) => silence(client, partition, timeout).await,
                // The feed itself says which partition does not answer.
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            batch = feed.next_batch() => match batch {
                Some(batch) => {
                    let batch = batch.context("could not read the log to its end")?;
                    printer.print_all(&batch).await?;
                }
                None => break,
            },
            why = silent, if !follow => bail!(why),
            () = &mut reader_gone, if follow => break,
            stopped = tokio::signal::ctrl_c(), if follow => {
                stopped.context("could not listen for Ctrl-C")?;
                break;
            }
        }
    }
    Ok(())
}

impl FeedArgs {
    /// Whether a transaction is to be shown.
    fn passes(&self) -> impl Fn(&Transaction) -> bool + Send + Sync + 'static {
        let lock = self.lock;
        let events = self.event.clone();
        let headers = self.header.clone();
        move |one| {
            lock.is_none_or(|wanted| one.has_lock(wanted))
                && (headers.is_empty() || headers.contains(&one.header()))
                && (events.is_empty() || events.iter().any(|event| one.event() == Some(event)))
        }
    }

    fn options(&self) -> FeedOptions {
        let options = FeedOptions::new();
        let options = if self.data { options } else { options.headers_only() };
        let options = if self.follow { options } else { options.until_now() };
        let is_filtered = self.lock.is_some() || !self.event.is_empty() || !self.header.is_empty();
        let options = self.query().into_iter().fold(options, FeedOptions::query).with_readers();
        if is_filtered { options.filter(self.passes()) } else { options }
    }

    /// What the log's index can find of it.
    fn query(&self) -> Option<Query> {
        let of_lock = self.lock.into_iter().fold(Query::new(), Query::lock);
        Some(self.event.iter().fold(of_lock, Query::event)).filter(|query| *query != Query::new())
    }

    /// The last so many transactions up to a mark that are to be shown, the oldest first.
    async fn last(
        &self,
        client: &Client,
        (partition, end): (PartitionId, Mark),
        count: usize,
    ) -> Result<Vec<Transaction>, FeedError> {
        let mut search = BackwardSearch::new(client, partition, end, count, self.passes());
        if let Some(query) = self.query() {
            search.use_index(query, true);
        }
        search.collect().await
    }
}

struct Printer {
    args: FeedArgs,
    left: u64,
    /// The first transaction of each partition that was read and is too many.
    left_out: BTreeMap<PartitionId, TransactionId>,
    output: Output,
}

impl Printer {
    fn print_header(&mut self) -> anyhow::Result<()> {
        Ok(self.output.line(Row::head(self.args.all, self.args.data))?)
    }

    async fn print_all(&mut self, batch: &[Transaction]) -> anyhow::Result<()> {
        for transaction in batch {
            if self.left == 0 {
                self.left_out.entry(transaction.partition()).or_insert(transaction.id());
                continue;
            }
            self.left -= 1;
            self.print(transaction).await?;
        }
        Ok(self.output.flush()?)
    }

    async fn print(&mut self, transaction: &Transaction) -> anyhow::Result<()> {
        let data = match self.args.data {
            true => Some(transaction.bytes().await?),
            false => None,
        };
        let row = Row::of(transaction, self.args.all, data.as_ref());
        Ok(row.print(&mut self.output, self.args.server.json)?)
    }
}
