//! `waltz-sim`: runs one seed with deterministic output, or many seeds with a summary. It can also plant protocol bugs,
//! and explore every event order of a small cluster.

#![expect(clippy::print_stdout, reason = "its output is what the program is for")]

mod arguments;
mod explore;
mod files;
mod many;
mod repair;
mod shrinking;
mod table;

use std::process::ExitCode;
use std::time::Duration;

use arguments::Arguments;
use clap::Parser;
use waltz_sim_tests::{Outcome, Request, listing, pinned_traces, run};

/// How many violations of each seed `--seeds` prints. One bug often causes hundreds.
const VIOLATIONS_IN_A_RANGE: usize = 3;

fn report(arguments: &Arguments, request: &Request, outcome: &Outcome) {
    let seed = request.seed;
    if let Some(timeline) = &outcome.timeline {
        let lines = match arguments.trace {
            true => timeline.lines(&arguments.filter()),
            false => timeline.violations(),
        };
        lines.iter().for_each(|line| println!("{line}"));
    }
    let limit = if arguments.seed.is_some() { usize::MAX } else { VIOLATIONS_IN_A_RANGE };
    for violation in outcome.violations.iter().take(limit) {
        println!("seed {seed}: {violation}");
    }
    if outcome.violations.len() > limit {
        println!("seed {seed}: and {} more", outcome.violations.len() - limit);
    }
    println!("seed {seed}: {}", outcome.summary);
    if !outcome.violations.is_empty() {
        println!("replay with: {}", arguments.replay(request));
    }
}

/// Runs one seed. Whether it kept every promise.
fn run_one(arguments: &Arguments, seed: u64) -> Result<bool, String> {
    let request = arguments.request(seed);
    let outcome = run(request.clone());
    // Before anything is printed: whoever reads that may have seen enough.
    if let Some(directory) = &arguments.recordings {
        files::write_recordings(directory, &outcome.recordings)?;
    }
    let runs = [(request, outcome)];
    write_page(arguments, &runs)?;
    let [(request, outcome)] = &runs;
    report(arguments, request, outcome);
    Ok(outcome.violations.is_empty())
}

/// Writes the page that was asked for, if one was.
fn write_page(arguments: &Arguments, runs: &[(Request, Outcome)]) -> Result<(), String> {
    let Some(path) = &arguments.html else { return Ok(()) };
    files::write_page(path, runs, |request| arguments.replay(request))
}

fn exit_code(has_passed: Result<bool, String>) -> ExitCode {
    match has_passed {
        Ok(has_passed) => ExitCode::from(u8::from(!has_passed)),
        Err(error) => {
            println!("{error}");
            ExitCode::from(2)
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // A violation is reported in words; the panic's own message would only double it.
    std::panic::set_hook(Box::new(|_| ()));
    if arguments.shrink {
        return exit_code(shrinking::shrink_first_failure(&arguments));
    }
    if let Some(seed) = arguments.seed {
        return exit_code(run_one(&arguments, seed));
    }
    if arguments.repair {
        return exit_code(repair::repair(arguments.planted));
    }
    if arguments.list {
        print!("{}", listing());
        return ExitCode::SUCCESS;
    }
    if arguments.pin {
        print!("{}", pinned_traces());
        return ExitCode::SUCCESS;
    }
    if let Some(range) = arguments.table {
        let all_noticed = table::print(range, arguments.planted, arguments.json);
        return ExitCode::from(u8::from(!all_noticed));
    }
    if let Some(start) = &arguments.explore {
        let all_hold = explore::print(&arguments, start.as_deref());
        return ExitCode::from(u8::from(!all_hold));
    }
    let range = arguments.seeds.expect("clap asks for one of the modes");
    let totals = many::run_all(
        range,
        arguments.minutes.unwrap_or(Duration::MAX),
        |seed| arguments.request(seed),
        |request, outcome| report(&arguments, request, outcome),
    );
    println!("{totals}");
    let gap = totals.gap();
    gap.iter().for_each(|gap| println!("{gap}"));
    ExitCode::from(u8::from(!totals.failed.is_empty() || gap.is_some()))
}
