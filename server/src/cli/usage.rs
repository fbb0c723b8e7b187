//! Prints usage errors, escaping control characters in the arguments that they quote.

use std::process::ExitCode;

use clap::error::ContextKind;
use waltz_admin::command::output::complain;
use waltz_core::text::escape::is_control;

/// Ends the program as the parser does: with help, or with an error and the usage.
///
/// The parser repeats arguments without escaping them. If they have control characters, this prints a shorter,
/// escaped message instead and returns the exit status.
pub fn report(error: &clap::Error) -> ExitCode {
    let repeated =
        [ContextKind::InvalidSubcommand, ContextKind::InvalidArg, ContextKind::InvalidValue];
    let repeated = repeated.into_iter().filter_map(|kind| error.get(kind));
    let reason = std::error::Error::source(error).map(ToString::to_string);
    let details: Vec<_> = repeated.map(ToString::to_string).chain(reason).collect();
    if !details.iter().any(|detail| detail.contains(is_control)) {
        error.exit();
    }
    complain(format_args!("{}: {}", error.kind(), details.join(": ")));
    u8::try_from(error.exit_code()).map_or(ExitCode::FAILURE, ExitCode::from)
}
