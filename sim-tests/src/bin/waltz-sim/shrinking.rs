//! Runs `--shrink`: prints each smaller run, shows progress in between, and handles Ctrl-C.
//!
//! Standard output is the same on every machine. Progress depends on time and cores, so it goes to standard error.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use signal_hook::consts::SIGINT;
use signal_hook::low_level::{emulate_default_handler, pipe};
use waltz_sim_tests::shrink::{Failing, Progress, Step, shrink, test_of};
use waltz_sim_tests::{Request, run, sweep};

use crate::arguments::Arguments;

/// The shortest time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The command that replays the smallest failing run so far.
type BestCommand = Arc<Mutex<Option<String>>>;

/// Shrinks the seed, or the lowest failing seed of the range. Returns true if no seed fails.
pub(crate) fn shrink_first_failure(arguments: &Arguments) -> Result<bool, String> {
    let best = BestCommand::default();
    print_on_interrupt(best.clone()).map_err(|error| format!("can't handle Ctrl-C: {error}"))?;
    let Some(seed) = arguments.seed.or_else(|| first_failing_seed(arguments)) else {
        println!("no seed of the range fails");
        return Ok(true);
    };
    let original = arguments.request(seed);
    let meter = Mutex::new(Meter::new());
    let smallest = shrink(original.clone(), |progress| match progress {
        Progress::Smallest(Failing { request, violation, .. }) => {
            *lock(&best) = Some(arguments.replay(request));
            match *request == original {
                true => println!("seed {seed}: {violation}"),
                false => println!("still fails with {}", request.overrides),
            }
        }
        Progress::Attempted(step) => count_attempt(&meter, step),
    });

    // A page needs the events, which the runs so far have not kept.
    let shown = smallest.iter().map(|failing| &failing.request).chain([&original]);
    let runs: Vec<_> = shown
        .filter(|_| arguments.html.is_some())
        .map(|request| Request { is_told: true, ..request.clone() })
        .map(|request| (request.clone(), run(request)))
        .collect();
    match &smallest {
        None => println!("seed {seed} does not fail"),
        Some(smallest) => {
            if let Some(timeline) = runs.first().and_then(|(_, outcome)| outcome.timeline.as_ref())
            {
                println!("\n{}", timeline.violations().join("\n"));
            }
            println!("\n{}", test_of(smallest));
            println!("replay with: {}", arguments.replay(&smallest.request));
        }
    }
    crate::write_page(arguments, &runs)?;
    Ok(smallest.is_none())
}

fn first_failing_seed(arguments: &Arguments) -> Option<u64> {
    let (from, to) = arguments.seeds?;
    let fails = |seed| !run(arguments.request(seed)).violations.is_empty();
    let results = sweep(from..to, fails, |has_failed| *has_failed);
    results.into_iter().find(|(_, has_failed)| *has_failed).map(|(seed, _)| seed)
}

/// Makes Ctrl-C print the best command before it ends the process. A thread of its own does that, because the
/// simulations that are running can't be stopped, and may take minutes.
fn print_on_interrupt(best: BestCommand) -> io::Result<()> {
    let (mut signals, sender) = UnixStream::pair()?;
    pipe::register(SIGINT, sender)?;
    thread::spawn(move || {
        signals.read_exact(&mut [0]).expect("the signal handler keeps its end open");
        // Keeping the output locked makes the command the last line.
        let _output = io::stdout().lock();
        let command = lock(&best).clone();
        match command {
            Some(command) => {
                println!("\ninterrupted; replay the smallest run so far with: {command}")
            }
            None => println!("\ninterrupted before a run has failed"),
        }
        // After an ordinary exit, a shell would go on with its script.
        emulate_default_handler(SIGINT).expect("SIGINT has a default action");
    });
    Ok(())
}

/// Counts the attempts, and knows when the next line of progress is due.
struct Meter {
    attempts: u64,
    started: Instant,
    due: Instant,
}

impl Meter {
    fn new() -> Self {
        let now = Instant::now();
        Self { attempts: 0, started: now, due: now }
    }

    /// Counts an attempt, and returns a line of progress if one is due.
    fn count(&mut self, now: Instant, step: &Step) -> Option<String> {
        self.attempts += 1;
        if now < self.due {
            return None;
        }
        self.due = now + PROGRESS_INTERVAL;
        let seconds = now.duration_since(self.started).as_secs();
        Some(format!("  {seconds} s, run {}: trying {step}", self.attempts))
    }
}

#[expect(clippy::print_stderr, reason = "progress would make standard output differ between runs")]
fn count_attempt(meter: &Mutex<Meter>, step: &Step) {
    let line = lock(meter).count(Instant::now(), step);
    if let Some(line) = line {
        eprintln!("{line}");
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
