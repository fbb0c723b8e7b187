//! `waltz completions`: prints a shell completion script.

use clap::{Args, CommandFactory};
use clap_complete::{Shell, generate};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;

use super::args::Cli;

#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// The shell, such as bash
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

pub(super) fn run(args: &CompletionsArgs) -> anyhow::Result<Exit> {
    let mut script = Vec::new();
    generate(args.shell, &mut Cli::command(), "waltz", &mut script);
    let mut output = Output::new();
    output.document(&String::from_utf8(script)?)?;
    output.flush()?;
    Ok(Exit::Success)
}
