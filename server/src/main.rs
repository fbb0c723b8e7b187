//! The entry point of the `waltz` program.

use std::process::ExitCode;

use clap::Parser;
use waltz_admin::command::exit;
use waltz_admin::command::exit::{Exit, is_reader_gone};
use waltz_server::cli::args::{Cli, without_secrets};
use waltz_server::cli::{self, usage};

fn main() -> ExitCode {
    let command = match Cli::try_parse() {
        Ok(parsed) => parsed.command,
        Err(error) => return usage::report(&without_secrets(error)),
    };
    match cli::run(command) {
        Ok(exit) => exit.into(),
        Err(error) if is_reader_gone(&error) => Exit::Success.into(),
        Err(error) => {
            if let Some(error) = error.downcast_ref::<clap::Error>() {
                return usage::report(error);
            }
            exit::report(&error);
            Exit::of(&error).into()
        }
    }
}
