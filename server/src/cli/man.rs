//! `waltz man`: writes the manual pages.

use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, CommandFactory};
use clap_mangen::{Man, generate_to};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;

use super::args::Cli;

#[derive(Debug, Args)]
pub struct ManArgs {
    /// Write a page per command to this directory, instead of printing the main page
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
}

pub(super) fn run(args: &ManArgs) -> anyhow::Result<Exit> {
    let mut output = Output::new();
    match &args.directory {
        Some(directory) => {
            std::fs::create_dir_all(directory)
                .and_then(|()| generate_to(Cli::command(), directory))
                .with_context(|| format!("could not write pages into {}", directory.display()))?;
        }
        None => {
            let mut page = Vec::new();
            Man::new(Cli::command()).render(&mut page)?;
            output.document(&String::from_utf8(page)?)?;
        }
    }
    output.flush()?;
    Ok(Exit::Success)
}
