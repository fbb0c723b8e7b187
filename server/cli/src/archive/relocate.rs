//! `waltz archive move`: copies an archive to a new location, and stops further writes to the old one.

use clap::Args;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_archive::Archive;

use super::ArchiveArgs;
use crate::progress::{bar_of, shown_in};

/// Variables with this prefix apply to the new place only.
const TARGET_PREFIX: &str = "TO_";

#[derive(Debug, Args)]
#[command(after_help = "Nodes stop archiving near the end of the command, and keep new \
transactions on their disks until you restart them with the new address. Nothing is removed from \
the old location. If the new store needs different settings, use the TO_AWS_* variables, which \
override AWS_*.")]
pub struct MoveArgs {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// The new location, which must be empty
    #[arg(long, value_name = "URL")]
    to: String,
}

#[derive(Debug, Serialize)]
struct Moved<'a> {
    outcome: &'static str,
    from: &'a str,
    to: &'a str,
}

pub(super) async fn run(args: &MoveArgs) -> anyhow::Result<Exit> {
    let variables = || {
        std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
    };
    let overrides = variables()
        .filter_map(|(name, value)| Some((name.strip_prefix(TARGET_PREFIX)?.to_owned(), value)));
    let source = Archive::open(&args.archive.url)?;
    let target = Archive::open_with(&args.to, variables().chain(overrides))?;
    let bar = bar_of("objects copied");
    let moved = source.move_to(&target, &shown_in(&bar)).await;
    bar.finish_and_clear();
    moved?;
    let mut output = Output::aside();
    let from = source.url();
    let to = target.url();
    match args.archive.json {
        true => output.json(&Moved { outcome: "moved", from, to })?,
        false => output.line(format_args!(
            "The archive has moved to {to}. Restart all nodes and followers with that address: until then \
             nothing is archived. Remove {from} after `waltz archive verify` has passed there."
        ))?,
    }
    output.flush()?;
    Ok(Exit::Success)
}
