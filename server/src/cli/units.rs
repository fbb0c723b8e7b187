//! Explains the units of durations and sizes in the help of every command that takes one, and warns of `M` for months.

use clap::{Arg, ArgMatches, Command};
use waltz_admin::values::{SIZE_UNITS, TIME_UNITS, warning_of_months};

fn takes(argument: &Arg, value_name: &str) -> bool {
    argument.get_value_names().is_some_and(|names| names.iter().any(|name| name == value_name))
}

/// Adds the units to the help of a command and its subcommands.
pub(super) fn explain(command: Command) -> Command {
    // Nearly all commands have `--timeout`, whose default shows the form.
    let has =
        |name| command.get_arguments().any(|one| takes(one, name) && one.get_id() != "timeout");
    let mut paragraphs = Vec::new();
    paragraphs.extend(has("TIME").then(|| format!("The units of durations are {TIME_UNITS}.")));
    let has_size = has("BYTES") || has("SIZE");
    paragraphs.extend(has_size.then(|| format!("The units of sizes are {SIZE_UNITS}.")));
    let command = command.mut_subcommands(explain);
    if paragraphs.is_empty() {
        return command;
    }
    paragraphs.extend(command.get_after_help().map(ToString::to_string));
    command.after_help(paragraphs.join("\n\n"))
}

/// Returns a warning for each flag of the chosen command whose duration is in months.
pub(super) fn warnings(command: &Command, matches: &ArgMatches) -> Vec<String> {
    match matches.subcommand() {
        // These flags are settings of a node, which are checked together with its file and variables.
        Some(("serve" | "config", _)) => Vec::new(),
        Some((name, matches)) => {
            warnings(command.find_subcommand(name).expect("it was matched"), matches)
        }
        None => {
            let warning = |argument: &Arg| {
                let text = matches.get_raw(argument.get_id().as_str())?.next()?.to_str()?;
                Some(format!("--{}: {}", argument.get_long()?, warning_of_months(text)?))
            };
            command.get_arguments().filter(|one| takes(one, "TIME")).filter_map(warning).collect()
        }
    }
}
