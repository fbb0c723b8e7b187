//! `waltz disk dump`: prints each journal entry with its segment, batch offset, index in the batch, partition and
//! content.

use clap::Args;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_client::PartitionId;
use waltz_core::coordinator::Change;
use waltz_core::diagnostics::transcript::entry_text;
use waltz_core::id::LogId;
use waltz_core::journal::{EntryHead, FoundBatch, FoundEntry};
use waltz_core::metadata_quorum::changes_in;
use waltz_core::record::{RecordView, parse};
use waltz_core::text::lists::number;

use super::DirectoryArgs;
use super::names::{PartitionArg, warn_if_ambiguous};
use super::walk::walk;

#[derive(Debug, Args)]
pub struct DumpArgs {
    #[command(flatten)]
    directory: DirectoryArgs,

    /// Show only entries of this partition
    #[arg(long, value_name = "P")]
    partition: Option<PartitionArg>,

    /// Show only entries in this segment
    #[arg(long, value_name = "N")]
    segment: Option<u32>,

    /// Also show the records in each entry, without their data. For the cluster metadata, show the changed keys
    #[arg(long)]
    records: bool,
}

#[derive(Debug, Serialize)]
struct EntryLine<'a> {
    segment: u32,
    /// Where its batch is in the file.
    offset: u32,
    /// The batch's number in its incarnation.
    batch: u64,
    index: usize,
    entry: &'a EntryHead,
    body_bytes: u32,
    damaged: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<Vec<RecordLine>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changes: Option<Vec<ChangeLine>>,
}

#[derive(Debug, Serialize)]
struct RecordLine {
    id: u64,
    client: String,
    sequence: u64,
    header: u32,
    locks: usize,
    data_bytes: usize,
}

/// A change of one key in the cluster metadata.
#[derive(Debug, Serialize)]
struct ChangeLine {
    revision: u64,
    key: String,
    /// Without: the key was deleted.
    value_bytes: Option<usize>,
}

pub(super) fn run(args: &DumpArgs) -> anyhow::Result<Exit> {
    let chosen = match &args.partition {
        None => None,
        Some(PartitionArg::Id(id)) => Some(*id),
        // The current names are known only at the journal's end, so they take a scan of their own.
        Some(named) => Some(named.resolve(&walk(&args.directory.directory, |_, _| Ok(()))?.state)?),
    };
    let mut output = Output::new();
    let walked = walk(&args.directory.directory, |segment, batch| {
        if args.segment.is_some_and(|wanted| wanted != segment.segment) {
            return Ok(());
        }
        for (index, entry) in batch.entries.iter().enumerate() {
            if chosen.is_none() || entry.head.partition() == chosen {
                print(args, &mut output, line(args, segment.segment, batch, index, entry))?;
            }
        }
        Ok(())
    });
    output.flush()?;
    let walked = walked?;
    if let Some(PartitionArg::Id(id)) = args.partition {
        warn_if_ambiguous(id, &walked.state);
    }
    walked.outcome()
}

fn line<'a>(
    args: &DumpArgs,
    segment: u32,
    batch: &FoundBatch<'_>,
    index: usize,
    entry: &'a FoundEntry<'_>,
) -> EntryLine<'a> {
    let is_of_record = entry.head.partition() == Some(PartitionId::RECORD);
    EntryLine {
        segment,
        offset: batch.offset,
        batch: batch.number,
        index,
        entry: &entry.head,
        body_bytes: entry.place.map_or(0, |place| place.length),
        damaged: entry.is_damaged,
        records: (args.records && !is_of_record).then(|| records(entry)),
        changes: (args.records && is_of_record).then(|| changes(entry)),
    }
}

/// The records in an entry, up to the first that is none.
fn views<'a>(entry: &FoundEntry<'a>) -> impl Iterator<Item = RecordView<'a>> {
    let bytes = match entry.head {
        EntryHead::Records { .. } | EntryHead::Repair { .. } => entry.body,
        _ => &[],
    };
    parse(bytes).map_while(Result::ok)
}

fn records(entry: &FoundEntry<'_>) -> Vec<RecordLine> {
    let line = |record: RecordView<'_>| RecordLine {
        id: record.id().0,
        client: record.req_id().client.to_string(),
        sequence: record.req_id().sequence,
        header: record.header(),
        locks: record.lock_count(),
        data_bytes: record.data().len(),
    };
    views(entry).map(line).collect()
}

/// Decodes the metadata changes in an entry, skipping records that this version can't decode.
fn changes(entry: &FoundEntry<'_>) -> Vec<ChangeLine> {
    let changes = views(entry).filter_map(|record| changes_in(record.data()).ok()).flatten();
    let line = |change: Change| ChangeLine {
        revision: change.revision.0,
        key: change.key,
        value_bytes: change.value.map(|(value, _)| value.len()),
    };
    changes.map(line).collect()
}

fn print(args: &DumpArgs, output: &mut Output, line: EntryLine<'_>) -> std::io::Result<()> {
    if args.directory.json {
        return output.json(&line);
    }
    let EntryLine { segment, offset, index, entry, body_bytes, damaged, .. } = &line;
    let partition = match entry.partition() {
        None => "-".to_owned(),
        Some(PartitionId::RECORD) => "meta".to_owned(),
        Some(partition) if partition.log() == LogId::DEFAULT => partition.to_string(),
        Some(partition) => number(partition),
    };
    let damaged = if *damaged { ", DAMAGED" } else { "" };
    let text = entry_text(entry);
    output.line(format_args!(
        "{segment:>4} {offset:>9} {index:>4}  {partition:<6} {text}, {body_bytes} bytes{damaged}"
    ))?;
    for record in line.records.iter().flatten() {
        let RecordLine { id, client, sequence, header, locks, data_bytes } = record;
        output.line(format_args!(
            "                             {id}: request {sequence} of client {client}, header \
             {header}, {locks} locks, {data_bytes} bytes"
        ))?;
    }
    for ChangeLine { revision, key, value_bytes } in line.changes.iter().flatten() {
        let value = value_bytes.map_or("deleted".to_owned(), |bytes| format!("{bytes} bytes"));
        output
            .line(format_args!("                             change {revision}: {key}, {value}"))?;
    }
    Ok(())
}
