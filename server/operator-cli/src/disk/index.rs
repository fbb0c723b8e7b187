//! `waltz disk index`: prints the journal segment and byte offset of each range of transaction ids.

use clap::Args;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Output, Table};
use waltz_client::PartitionId;

use super::DirectoryArgs;
use super::names::{PartitionArg, log_names};
use super::walk::walk;

#[derive(Debug, Args)]
pub struct IndexArgs {
    #[command(flatten)]
    directory: DirectoryArgs,

    /// Show only this partition; use 4294967295 for the cluster metadata, which is hidden by default
    #[arg(long, value_name = "P")]
    partition: Option<PartitionArg>,
}

#[derive(Debug, Serialize)]
struct ExtentLine {
    partition: u32,
    first: u64,
    last: u64,
    segment: u32,
    offset: u32,
    bytes: u32,
}

pub(super) fn run(args: &IndexArgs) -> anyhow::Result<Exit> {
    let walked = walk(&args.directory.directory, |_, _| Ok(()))?;
    let chosen = args.partition.as_ref().map(|one| one.resolve(&walked.state)).transpose()?;
    let wanted = |one: PartitionId| match chosen {
        Some(wanted) => one == wanted,
        None => one != PartitionId::RECORD,
    };
    let replicas = walked.replicas().filter(|(one, _)| wanted(*one));
    let lines = replicas.flat_map(|(partition, replica)| {
        replica.places().map(move |(ids, place)| ExtentLine {
            partition: partition.0,
            first: ids.first.0,
            last: ids.last.0,
            segment: place.segment,
            offset: place.offset,
            bytes: place.length,
        })
    });
    let mut output = Output::new();
    if args.directory.json {
        for line in lines {
            output.json(&line)?;
        }
    } else {
        let names = log_names(&walked.state);
        let mut table = Table::new("partition, first, last, segment, offset, bytes");
        for ExtentLine { partition, first, last, segment, offset, bytes } in lines {
            table.row([
                names.partition(PartitionId(partition)),
                first.to_string(),
                last.to_string(),
                segment.to_string(),
                offset.to_string(),
                bytes.to_string(),
            ]);
        }
        output.line(table)?;
    }
    output.flush()?;
    walked.outcome()
}
