//! The entry point of the `waltz` program.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use waltz_admin::command::exit::{Exit, is_reader_gone};
use waltz_admin::command::{exit, logging};
use waltz_server::cli::args::{Cli, Command, without_secrets};
use waltz_server::cli::{self, usage};

/// The system's allocator takes a quarter of the time of an HTTP request.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long a node that has ended waits for standard error to take its last lines.
const LAST_LINES: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let command = match Cli::try_parse() {
        Ok(parsed) => parsed.command,
        Err(error) => return usage::report(&without_secrets(error)),
    };
    let is_node = matches!(command, Command::Serve(_));
    let outcome = cli::run(command);
    if is_node {
        exit_after(LAST_LINES, i32::from(outcome.is_err()));
    }
    logging::flush(Duration::MAX);
    match outcome {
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

/// Ends the process after this time, even if its main thread is blocked.
fn exit_after(time: Duration, code: i32) {
    // Without a thread, the main thread still ends the process unless it is blocked.
    let _ = std::thread::Builder::new().spawn(move || {
        std::thread::sleep(time);
        std::process::exit(code);
    });
}
