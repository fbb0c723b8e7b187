//! `waltz config`: prints, checks and shows a node's configuration without starting the node.

use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Subcommand};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::logging;
use waltz_admin::command::output::{Output, Table};
use waltz_admin::node::config_problem::Problems;

use crate::config::{Effective, Flags, Loaded, environment, example, load};
use crate::serve;

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Print an example file with every key, its description and its default
    Example,
    /// Check a configuration file and the files that it names, as `waltz serve` does
    Check(CheckArgs),
    /// Show the value of every key, and where it was set
    Show(ShowArgs),
}

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The file to check; environment variables are ignored
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

#[derive(Debug, Args)]
pub struct ShowArgs {
    /// The node's configuration file
    #[arg(long, value_name = "FILE", env = "WALTZ_CONFIG")]
    config: Option<PathBuf>,

    #[command(flatten)]
    flags: Flags,

    /// Print JSON, one key per line
    #[arg(long)]
    json: bool,
}

/// Runs a command.
///
/// # Errors
/// When the configuration to show can't be used, or nothing can be printed.
pub fn run(command: ConfigCommand) -> anyhow::Result<Exit> {
    let mut output = Output::new();
    let exit = match command {
        ConfigCommand::Example => {
            output.document(&example())?;
            Exit::Success
        }
        ConfigCommand::Check(args) => check(&args, &mut output)?,
        ConfigCommand::Show(args) => show(&args, &mut output)?,
    };
    output.flush()?;
    Ok(exit)
}

fn check(args: &CheckArgs, output: &mut Output) -> anyhow::Result<Exit> {
    logging::start("warn");
    let file = args.file.display();
    match load(Some(&args.file), std::iter::empty(), &Flags::default()) {
        Ok(Loaded { settings, .. }) => match serve::check(&settings) {
            Ok(missing) => {
                for setting in missing {
                    tracing::warn!(
                        "the file that {setting} names does not exist on this machine and was not \
                         checked; `waltz serve` needs it"
                    );
                }
                output.line(format_args!("{file}: ok"))?;
                Ok(Exit::Success)
            }
            Err(reason) => {
                output.line(format_args!("{file}: {reason:#}"))?;
                Ok(Exit::Failure)
            }
        },
        Err(Problems(problems)) => {
            for problem in problems {
                output.line(problem)?;
            }
            Ok(Exit::Failure)
        }
    }
}

fn show(args: &ShowArgs, output: &mut Output) -> anyhow::Result<Exit> {
    let mut loaded = load(args.config.as_deref(), environment(), &args.flags)
        .context("the configuration can't be used")?;
    serve::fit_memory(&mut loaded);
    if args.json {
        loaded.effective().iter().try_for_each(|effective| output.json(effective))?;
        return Ok(Exit::Success);
    }
    let mut table = Table::new("key, value, from");
    for Effective { key, value, origin } in loaded.effective() {
        table.row([key, value.unwrap_or_else(|| "-".into()), origin]);
    }
    output.line(table)?;
    Ok(Exit::Success)
}
