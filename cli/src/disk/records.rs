//! `waltz disk records`: prints a partition's transactions from the journal of a stopped node.

use anyhow::Context;
use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_client::{PartitionId, Transaction};
use waltz_core::record::parse;
use waltz_core::text::lists::number;
use waltz_runtime::journal::Reader;
use waltz_runtime_tokio::ReadOnlyDisk;

use super::DirectoryArgs;
use super::walk::{journal_of, walk};
use crate::row::Row;

#[derive(Debug, Args)]
pub struct RecordsArgs {
    #[command(flatten)]
    directory: DirectoryArgs,

    /// The partition: its number, or such as `l2/0` for one of a named log
    #[arg(long, value_name = "P", value_parser = parse_partition)]
    partition: PartitionId,
}

/// Reads a partition's number in the whole cluster, or that of its log and its number there.
pub(super) fn parse_partition(text: &str) -> Result<PartitionId, String> {
    let number = text.parse().map(PartitionId);
    number.or_else(|_| text.parse::<PartitionId>().map_err(|error| error.to_string()))
}

pub(super) fn run(args: &RecordsArgs) -> anyhow::Result<Exit> {
    let walked = walk(&args.directory.directory, |_, _| Ok(()))?;
    let mut replicas = walked.replicas();
    let replica = replicas.find(|(partition, _)| *partition == args.partition);
    let (partition, replica) = replica.with_context(|| {
        format!(
            "this disk has no replica of partition {}; `waltz disk stats` lists its partitions",
            number(args.partition)
        )
    })?;
    let mut reader = Reader::new(ReadOnlyDisk::open(journal_of(&args.directory.directory))?);
    let mut output = Output::new();
    if !args.directory.json {
        output.line(Row::head(false, true))?;
    }
    for (ids, place) in replica.places() {
        for body in reader.read(&[place])? {
            for record in parse(&body) {
                let record = record.with_context(|| {
                    let partition = number(partition);
                    format!(
                        "transactions {} to {} of partition {partition} are damaged",
                        ids.first, ids.last
                    )
                })?;
                // What was cut or trimmed of a run is still on the disk.
                if !(ids.first..=ids.last).contains(&record.id()) {
                    continue;
                }
                let transaction = Transaction::of_record(record.to_plain())?;
                let row = Row::of(&transaction, None, Some(record.data()));
                match args.directory.json {
                    true => output.json(&row)?,
                    false => output.line(row)?,
                }
            }
        }
    }
    let (committed, last) = (replica.low_water(), replica.last());
    if committed < last && !args.directory.json {
        output.line(format_args!(
            "transactions after {committed} are not known to be committed on this disk"
        ))?;
    }
    output.flush()?;
    walked.outcome()
}
