//! Builds the short command overview of `waltz --help`, and the full list of `waltz commands`.

use clap::builder::Styles;
use clap::{Args, Command, CommandFactory, Subcommand};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;

use super::args::{self, Cli};

/// What people need first.
const FIRST: [(&str, &[&str]); 4] = [
    ("Run a node", &["serve", "init", "config example"]),
    ("Write and read", &["append", "feed"]),
    (
        "Operate a cluster",
        &[
            "status",
            "admin cluster verify",
            "admin log create",
            "admin storage add",
            "admin server drain",
            "backup create",
        ],
    ),
    ("See it at work", &["demo bank"]),
];

#[derive(Debug, Args)]
pub struct CommandsArgs {}

pub(super) fn run(_: &CommandsArgs) -> anyhow::Result<Exit> {
    let mut output = Output::new();
    for (name, about) in every(&Cli::command()) {
        output.line(format_args!("{name:<24}  {about}"))?;
    }
    output.flush()?;
    Ok(Exit::Success)
}

/// How the help of the whole program is laid out.
pub(super) fn template() -> String {
    let every = every(&args::Command::augment_subcommands(Command::new("waltz")));
    let header = *Styles::default().get_header();
    let group = |(group, names): (&str, &[&'static str])| {
        let shown = names.iter().map(|name| {
            let found = every.iter().find(|(other, _)| other == name);
            Command::new(*name).about(found.expect("there is such a command").1.clone())
        });
        let list = Command::new("waltz").subcommands(shown).disable_help_subcommand(true);
        let list = list.max_term_width(100).help_template("{subcommands}").render_help();
        format!("{header}{group}:{header:#}\n{}\n", list.ansi())
    };
    let groups: String = FIRST.into_iter().map(group).collect();
    format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{groups}\
         `waltz commands` lists all commands, and `waltz help COMMAND` explains one.\n\n\
         {header}Options:{header:#}\n{{options}}"
    )
}

/// Every command that does something, by its full name, with what it does.
fn every(program: &Command) -> Vec<(String, String)> {
    let mut every = Vec::new();
    for command in program.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = command.get_name();
        let about = command.get_about();
        match command.has_subcommands() {
            true => {
                let within = self::every(command).into_iter();
                every.extend(within.map(|(one, about)| (format!("{name} {one}"), about)));
            }
            false => {
                every.push((name.to_owned(), about.map_or(String::new(), ToString::to_string)))
            }
        }
    }
    every
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_has_a_dozen_commands_and_leads_to_all() {
        let help = Cli::command().render_help().to_string();
        let every = every(&Cli::command());
        let is_shown = |(name, _): &&(String, String)| {
            help.lines().any(|line| line.trim_start().starts_with(&format!("{name}  ")))
        };
        assert_eq!(every.iter().filter(is_shown).count(), 12, "{help}");
        assert!(help.contains("`waltz commands`") && help.contains("--version"), "{help}");
        assert!(every.len() > 50, "{every:?}");
    }
}
