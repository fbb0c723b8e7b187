//! Dispatches the parsed command line, and runs each command on a suitable tokio runtime. Most commands are implemented
//! in `waltz-cli`, `waltz-operator-cli` and `waltz-bench`.

pub mod args;
pub mod completions;
pub mod config;
pub mod man;
mod overview;
mod units;
pub mod usage;

use std::pin::Pin;

use anyhow::Context;
use args::{Cli, Command};
use clap::CommandFactory;
use clap::error::ErrorKind;
use rustix::fs::Mode;
use rustix::process::umask;
use tokio::runtime::Builder;
use waltz_admin::command::exit::Exit;
use waltz_bench::{bench, demo};
use waltz_cli::signals::{RUN_AGAIN, advising, interruptible, until_stopped};
use waltz_cli::{append, archive, backup, feed, restore};
#[cfg(feature = "replay")]
use waltz_operator_cli::replay;
use waltz_operator_cli::{admin, consumer, disk, schedule, status, token, worker};

use crate::serve;
use crate::serve::Conflict;

/// Runs a command to its end.
///
/// # Errors
/// What stopped it, with everything that a person needs to know about it.
pub fn run(command: Command) -> anyhow::Result<Exit> {
    // Manual pages are the only files that Waltz writes for everybody.
    if !matches!(command, Command::Man(_)) {
        hide_new_files_from_other_users();
    }
    match command {
        Command::Serve(args) => serve::run(args).map_err(say_usage),
        Command::Init(args) => serve::founding::init(&args),
        Command::Config(command) => config::run(command),
        Command::Append(args) => beside_its_client(append::run(args)),
        Command::Feed(args) => beside_its_client(feed::run(args)),
        Command::History(args) => beside_its_client(waltz_cli::history::run(args)),
        Command::Entity(command) => beside_its_client(advising(
            command.advice_if_interrupted(),
            waltz_cli::entity::run(command),
        )),
        Command::Status(args) => beside_its_client(status::run(args)),
        Command::Admin(command) => {
            beside_its_client(advising(command.advice_if_interrupted(), admin::run(command)))
        }
        Command::Consumer(command) => {
            beside_its_client(advising(command.advice_if_interrupted(), consumer::run(command)))
        }
        Command::Worker(command) => {
            beside_its_client(advising(command.advice_if_interrupted(), worker::run(command)))
        }
        Command::Schedule(command) => {
            beside_its_client(advising(command.advice_if_interrupted(), schedule::run(command)))
        }
        Command::Backup(command) => on_this_thread(backup::run(command)),
        Command::Restore(args) if args.follow => {
            beside_its_client(until_stopped(restore::run(args)))
        }
        Command::Restore(args) => {
            restore::confirm(&args)?;
            beside_its_client(interruptible(restore::run(args)))
        }
        Command::Recover(args) => {
            beside_its_client(advising(Some(RUN_AGAIN), admin::recover::run(args)))
        }
        Command::Archive(command) if command.goes_on() => {
            beside_its_client(until_stopped(archive::run(command)))
        }
        Command::Archive(command) => beside_its_client(interruptible(archive::run(command))),
        Command::Disk(command) => disk::run(command),
        Command::Token(args) => token::run(&args),
        #[cfg(feature = "replay")]
        Command::Replay(args) => replay::run(args),
        Command::Commands(args) => overview::run(&args),
        Command::Completions(args) => completions::run(&args),
        Command::Man(args) => man::run(&args),
        Command::Demo(command) => on_all_threads(interruptible(demo::run(command))),
        Command::Bench(command) if command.has_many_clients() => {
            on_all_threads(interruptible(bench::run(command)))
        }
        Command::Bench(command) => on_this_thread(interruptible(bench::run(command))),
    }
}

/// Tightens the umask. It keeps the rights of the group, so that an operator can share a folder with one.
fn hide_new_files_from_other_users() {
    umask(umask(Mode::RWXO) | Mode::RWXO);
}

/// Shows how the command is used when settings don't go together.
fn say_usage(error: anyhow::Error) -> anyhow::Error {
    let explain = |conflict: Conflict| {
        let mut program = Cli::command();
        program.build();
        let serve = program.find_subcommand_mut("serve").expect("the program has this command");
        serve.error(ErrorKind::ArgumentConflict, conflict).into()
    };
    error.downcast().map_or_else(|error| error, explain)
}

/// One thread: the least there can be between a client and its socket.
fn on_this_thread(command: impl Future<Output = anyhow::Result<Exit>>) -> anyhow::Result<Exit> {
    to_its_end(Builder::new_current_thread(), Box::pin(command))
}

/// This thread for the command, and one for its client: the command stands still while nobody reads what it
/// prints, and the client has to answer nodes meanwhile.
fn beside_its_client(command: impl Future<Output = anyhow::Result<Exit>>) -> anyhow::Result<Exit> {
    let mut threads = Builder::new_multi_thread();
    threads.worker_threads(1);
    to_its_end(threads, Box::pin(command))
}

/// The command is boxed, as tokio would compile it once for each way to run it.
fn to_its_end(
    mut threads: Builder,
    command: Pin<Box<dyn Future<Output = anyhow::Result<Exit>> + '_>>,
) -> anyhow::Result<Exit> {
    waltz_admin::command::logging::start("warn");
    let runtime = threads.enable_all().build().context("could not start")?;
    let exit = runtime.block_on(command);
    // A read of standard input that never ends must not hold up the end.
    runtime.shutdown_background();
    exit
}

/// A thread for each core, for commands that run many clients.
fn on_all_threads(command: impl Future<Output = anyhow::Result<Exit>>) -> anyhow::Result<Exit> {
    waltz_admin::command::logging::start("warn");
    let runtime = Builder::new_multi_thread().enable_all().build().context("could not start")?;
    runtime.block_on(command)
}
