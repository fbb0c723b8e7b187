//! Explains the units of durations and sizes in the help of every command that takes one.

use clap::{Arg, Command};
use waltz_admin::values::{SIZE_UNITS, TIME_UNITS};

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
