//! `waltz disk records`: prints a partition's transactions from the journal of a stopped node.

use anyhow::Context;
use bytes::Bytes;
use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_cli::row::Row;
use waltz_client::Transaction;
use waltz_core::record::parse;
use waltz_runtime::journal::Reader;
use waltz_runtime_tokio::ReadOnlyDisk;

use super::DirectoryArgs;
use super::names::{PartitionArg, log_names};
use super::walk::{journal_of, walk};

#[derive(Debug, Args)]
pub struct RecordsArgs {
    #[command(flatten)]
    directory: DirectoryArgs,

    /// The partition: `3` in the default log, `orders/3` in a named log, or `l1/3` with the log's number
    #[arg(long, value_name = "P")]
    partition: PartitionArg,
}

pub(super) fn run(args: &RecordsArgs) -> anyhow::Result<Exit> {
    let walked = walk(&args.directory.directory, |_, _| Ok(()))?;
    let wanted = args.partition.resolve(&walked.state)?;
    let name = log_names(&walked.state).partition(wanted);
    let mut replicas = walked.replicas();
    let replica = replicas.find(|(partition, _)| *partition == wanted);
    let (_, replica) = replica.with_context(|| {
        format!(
            "this disk has no replica of partition {name}; `waltz disk stats` lists its partitions"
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
                    format!(
                        "transactions {} to {} of partition {name} are damaged",
                        ids.first, ids.last
                    )
                })?;
                // What was cut or trimmed of a run is still on the disk.
                if !(ids.first..=ids.last).contains(&record.id()) {
                    continue;
                }
                let transaction = Transaction::of_record(record.to_plain())?;
                let data = Bytes::copy_from_slice(record.data());
                Row::of(&transaction, false, Some(&data))
                    .print(&mut output, args.directory.json)?;
            }
        }
    }
    let committed = replica.low_water();
    let last = replica.last();
    if committed < last && !args.directory.json {
        output.line(format_args!(
            "transactions after {committed} are not known to be committed on this disk"
        ))?;
    }
    output.flush()?;
    walked.outcome()
}
