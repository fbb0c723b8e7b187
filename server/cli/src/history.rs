//! `waltz history`: prints the events, timers, messages and job attempts of one key or transaction.

use clap::Args;
use waltz_admin::command::connect::{ServerArgs, connect};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, Table};
use waltz_admin::timeline::{
    DEFAULT_SCAN, DEFAULT_TRANSACTIONS, Entry, Limits, Subject, Timeline, UnfinishedJob, timeline,
};
use waltz_admin::workers::JobId;
use waltz_client::{NoDatabase, PartitionId};
use waltz_core::text::escape::Quoted;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  waltz history order=17
  waltz history 0/4711 --log orders")]
pub struct HistoryArgs {
    /// A lock, tag, label or JSON field as NAME=KEY, or a transaction or job as PARTITION/ID
    subject: Subject,

    /// Search only this partition for the key
    #[arg(long, value_name = "N")]
    partition: Option<u32>,

    /// How many transactions to read in each search for labels, JSON fields, deliveries or attempts
    #[arg(long, value_name = "N", default_value_t = DEFAULT_SCAN)]
    scan: u64,

    /// How many of the key's newest transactions to show
    #[arg(long, value_name = "N", default_value_t = DEFAULT_TRANSACTIONS)]
    limit: usize,

    /// Show only the key's transactions that are older than this one
    #[arg(long, value_name = "PARTITION/ID")]
    before: Option<JobId>,

    #[command(flatten)]
    server: ServerArgs,
}

pub async fn run(args: HistoryArgs) -> anyhow::Result<Exit> {
    let client = connect(args.server.of_one_log().looking(), NoDatabase::newest()).await?;
    let limits = Limits {
        partition: args.partition.map(PartitionId),
        scan: args.scan,
        transactions: args.limit,
        before: args.before,
    };
    let found = timeline(&client, &args.subject, limits).await?;
    client.close().await;
    let mut output = Output::new();
    match args.server.json {
        true => output.json(&found)?,
        false => print(found, &mut output)?,
    }
    output.flush()?;
    Ok(Exit::Success)
}

fn print(timeline: Timeline, output: &mut Output) -> std::io::Result<()> {
    let has_cut = timeline.entries.iter().any(|entry| entry.cut);
    let mut entries = Table::new("time, transaction, what happened");
    for Entry { time, partition, id, text, detail, .. } in timeline.entries {
        let text = if detail.is_empty() { text } else { format!("{text}: {detail}") };
        entries.row([time.unwrap_or_else(|| "unknown".into()), format!("{partition}/{id}"), text]);
    }
    match entries.is_empty() {
        true => output.line("no transaction was found")?,
        false => output.line(entries)?,
    }
    let jobs = unfinished_table(timeline.unfinished);
    if !jobs.is_empty() {
        output.paragraph(jobs)?;
    }
    let related: Vec<_> = timeline.related.iter().map(|key| Quoted(key).to_string()).collect();
    if !related.is_empty() {
        output.paragraph(format_args!("keys: {}", related.join(", ")))?;
    }
    if has_cut {
        output.line("long data is cut; `waltz feed --data` prints all of it")?;
    }
    if let Some(older) = &timeline.older {
        output.line(format_args!("for older transactions, add --before {older}"))?;
    }
    timeline
        .notes
        .iter()
        .try_for_each(|note| output.line(format_args!("may be incomplete: {note}")))
}

pub(crate) fn unfinished_table(unfinished: Vec<UnfinishedJob>) -> Table {
    let mut jobs = Table::new("unfinished job, worker, state, next, error");
    for UnfinishedJob { worker, job } in unfinished {
        jobs.row([
            job.job,
            worker,
            job.state,
            job.next.unwrap_or_default(),
            job.error.unwrap_or_default(),
        ]);
    }
    jobs
}
