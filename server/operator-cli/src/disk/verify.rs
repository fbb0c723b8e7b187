//! `waltz disk verify`: checks the segment headers, batches and records in the journals of a stopped node.

use std::path::Path;

use anyhow::Context;
use clap::Args;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::{Check, Output};
use waltz_admin::node::data_directory::further_directories;
use waltz_core::journal::{EntryHead, Fault, FoundEntry, segment_name};
use waltz_core::record::Run;

use super::DirectoryArgs;
use super::walk::{Walked, walk};

#[derive(Debug, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    directory: DirectoryArgs,
}

#[derive(Debug, Serialize)]
struct Verdict {
    sound: bool,
    #[serde(flatten)]
    found: Option<JournalTotals>,
    checks: Vec<Check>,
}

/// What there is.
#[derive(Debug, Serialize)]
struct JournalTotals {
    cluster: String,
    node: u32,
    disk: String,
    incarnation: u64,
    segments: usize,
    entries: u64,
    bytes: u64,
    partitions: usize,
    /// A write that was cut short when the node stopped: it was never acknowledged.
    torn: Option<String>,
}

pub(super) fn run(args: &VerifyArgs) -> anyhow::Result<Exit> {
    let DirectoryArgs { directory, json } = &args.directory;
    let further = further_directories(directory)
        .with_context(|| format!("could not read {}", directory.display()))?;
    let mut output = Output::aside();
    let mut exit = Exit::Success;
    for (number, directory) in [directory].into_iter().chain(&further).enumerate() {
        let verdict = judge(directory);
        if *json {
            output.json(&verdict)?;
        } else {
            if number > 0 {
                output.line("")?;
            }
            tell(&verdict, &mut output)?;
        }
        if !verdict.sound {
            exit = Exit::Failure;
        }
    }
    output.flush()?;
    Ok(exit)
}

/// Checks one shard's journal.
fn judge(directory: &Path) -> Verdict {
    let mut records = Vec::new();
    let walked = walk(directory, |segment, batch| {
        let wrong = |(index, entry)| {
            let fault = bad_records(entry)?;
            let file = segment_name(segment.segment);
            Some(format!("entry {index} of the batch at byte {} of {file}: {fault}", batch.offset))
        };
        records.extend(batch.entries.iter().enumerate().filter_map(wrong));
        Ok(())
    });
    verdict(walked, records)
}

/// What is wrong with the records in an entry whose checksum is right.
fn bad_records(entry: &FoundEntry<'_>) -> Option<String> {
    let (EntryHead::Records { session, first, count, .. }
    | EntryHead::Repair { session, first, count, .. }) = &entry.head
    else {
        return None;
    };
    // A damaged body is told of with its batch.
    let body = (!entry.is_damaged).then_some(entry.body)?;
    let body = bytes::Bytes::copy_from_slice(body);
    let verified = Run::verify(*session, *first, *count, body);
    verified.err().map(|error| error.to_string())
}

fn verdict(walked: anyhow::Result<Walked>, records: Vec<String>) -> Verdict {
    let check = |name, violations| Check { name, violations };
    let mut found = None;
    let mut headers = vec![];
    let mut batches = vec![];
    let mut unknown = vec![];
    let mut unreadable = Vec::new();
    match walked {
        Err(error) => unreadable.push(waltz_admin::command::exit::explain(&error)),
        Ok(walked) => {
            for damage in &walked.examination.recovery.damaged {
                match damage.fault {
                    Fault::SegmentHeader => headers.push(damage.to_string()),
                    Fault::Batch { .. } => batches.push(damage.to_string()),
                }
            }
            unknown.extend(walked.examination.recovery.suspect.map(|damage| damage.to_string()));
            found = Some(summary(&walked));
        }
    }
    let checks = vec![
        check("the journal can be read", unreadable),
        check("headers of segments are whole", headers),
        check("batches are as they were written", batches),
        check("what was written is known", unknown),
        check("records are sound", records),
    ];
    let sound = checks.iter().all(|check| check.violations.is_empty());
    Verdict { sound, found, checks }
}

fn summary(walked: &Walked) -> JournalTotals {
    let recovery = &walked.examination.recovery;
    let newest = walked.examination.segments.last();
    JournalTotals {
        cluster: newest.map_or_else(String::new, |header| header.cluster.to_string()),
        node: newest.map_or(0, |header| header.node.0),
        disk: recovery.storage.to_string(),
        incarnation: recovery.incarnation.0,
        segments: recovery.segments,
        entries: recovery.entries,
        bytes: recovery.bytes,
        partitions: walked.partitions().count(),
        torn: recovery.torn.as_ref().map(ToString::to_string),
    }
}

fn tell(verdict: &Verdict, output: &mut Output) -> std::io::Result<()> {
    if let Some(found) = &verdict.found {
        let JournalTotals { cluster, node, disk, incarnation, .. } = found;
        output.line(format_args!("node {node} of cluster {cluster}, disk {disk}"))?;
        let JournalTotals { segments, entries, bytes, partitions, .. } = found;
        output.line(format_args!(
            "entries: {entries}, partitions: {partitions}, segments: {segments}, bytes: {bytes}, \
             incarnation: {incarnation}"
        ))?;
        if let Some(torn) = &found.torn {
            output.line(format_args!("{torn}: it was cut short when the node stopped"))?;
        }
        output.line("")?;
    }
    verdict.checks.iter().try_for_each(|check| check.print(output))
}
