//! `waltz replay`: replays a flight recording, and compares the node's effects and state with the recorded ones.

mod page;

use std::any::Any;
use std::fs::File;
use std::io::Read;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_core::diagnostics::recorder::{
    Played, Recorded, Recording, Replay, Step, Verdict, effect_text, input_text,
};
use waltz_trace_viewer::read_recording;

use self::page::Picture;

#[derive(Debug, Args)]
#[command(after_help = "Exits with 0 if the replay matches the recording, even if both end in a \
panic; with 4 if it differs; and with 1 if the file can't be replayed.")]
pub struct ReplayArgs {
    /// A file that `waltz serve --flight-recorder` wrote
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Start printing at this input
    #[arg(long, value_name = "N", default_value_t = 0)]
    from: u64,

    /// Stop after this input
    #[arg(long, value_name = "N", default_value_t = u64::MAX, hide_default_value = true)]
    to: u64,

    /// Print JSON, one value per line
    #[arg(long)]
    json: bool,

    /// Write an HTML trace viewer to this file instead of printing
    #[arg(long, value_name = "OUT", conflicts_with = "json")]
    html: Option<PathBuf>,
}

impl ReplayArgs {
    /// Whether this input is part of what is shown.
    fn shows(&self, number: u64) -> bool {
        number >= self.from
    }

    /// Whether steps are printed as text.
    fn is_text(&self) -> bool {
        !self.json && self.html.is_none()
    }
}

/// A line of JSON.
#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Line {
    /// An input and what came of it.
    Step { number: u64, time: u64, input: String, effects: Vec<String>, verdict: &'static str },
    /// A state that the recording has, too.
    State { before: u64, same: bool },
    /// An input at which the machine panicked: the last one.
    Panic { number: u64, time: u64, input: String, reason: String, verdict: &'static str },
    End {
        /// The first input's number in the node's life.
        first: u64,
        inputs: u64,
        different: u64,
        /// The first input whose effects differ, or that a state which differs comes before.
        first_different: Option<u64>,
        panicked: Option<u64>,
    },
}

/// What came of the next part of the recording.
enum Outcome {
    Played(Played),
    Panicked(Panicked),
}

/// A step whose end the machine did not reach.
struct Panicked {
    number: u64,
    recorded: Recorded,
    reason: String,
}

impl Panicked {
    /// Whether the recorded node came to the end of this step.
    fn differs(&self) -> bool {
        self.recorded.effects.is_some()
    }
}

/// How far the replay has come.
#[derive(Debug, Default)]
struct Tally {
    first: u64,
    inputs: u64,
    different: u64,
    first_different: Option<u64>,
    panicked: Option<u64>,
}

impl Tally {
    fn count(&mut self, outcome: &Outcome) {
        let (number, differs) = match outcome {
            Outcome::Played(Played::State { before, same }) => (*before, !same),
            Outcome::Played(played @ Played::Input(step)) => {
                self.inputs += 1;
                (step.number, played.differs())
            }
            Outcome::Panicked(panicked) => {
                self.inputs += 1;
                self.panicked = Some(panicked.number);
                (panicked.number, panicked.differs())
            }
        };
        if differs {
            self.different += 1;
            self.first_different.get_or_insert(number);
        }
    }

    fn text(&self) -> String {
        let outcome = match self.first_different {
            None => "all as recorded".to_owned(),
            Some(number) => {
                format!("{} differ from the recording, the first at input {number}", self.different)
            }
        };
        let end = match self.panicked {
            Some(number) => format!("; the node panicked at input {number}"),
            None => String::new(),
        };
        let Self { first, inputs, .. } = self;
        format!("{inputs} inputs replayed from input {first} on: {outcome}{end}")
    }

    fn line(&self) -> Line {
        let Self { first, inputs, different, first_different, panicked } = *self;
        Line::End { first, inputs, different, first_different, panicked }
    }
}

pub fn run(args: ReplayArgs) -> anyhow::Result<Exit> {
    let mut output = Output::new();
    let recording = read(&args.file)?;
    let mut tally = Tally { first: recording.first(), ..Tally::default() };
    let mut replay = recording.replay();
    let mut picture = args.html.as_ref().map(|_| Picture::new(replay.node()));
    while let Some(outcome) = play(&args, &mut replay, &mut output, &mut picture)? {
        tally.count(&outcome);
        if let Some(picture) = &mut picture {
            draw(&args, &outcome, &replay, picture);
        }
        match outcome {
            Outcome::Played(played) => print(&args, &played, &mut output)?,
            Outcome::Panicked(panicked) => {
                print_panic(&args, &panicked, &mut output)?;
                break;
            }
        }
    }
    if let (Some(picture), Some(path)) = (picture, &args.html) {
        picture.write(path, &args.file)?;
        output.line(format_args!("wrote the trace to {}: open it in a browser", path.display()))?;
    }
    match args.json {
        true => output.json(&tally.line())?,
        false => output.line(tally.text())?,
    }
    output.flush()?;
    Ok(if tally.different == 0 { Exit::Success } else { Exit::Different })
}

/// Reads a recording. Other files are not read to their end.
fn read(path: &Path) -> anyhow::Result<Recording> {
    let unread = || format!("could not read {}", path.display());
    let useless = || format!("could not replay {}", path.display());
    let mut file = File::open(path).with_context(unread)?;
    let mut bytes = Vec::new();
    let preamble = Recording::PREAMBLE_BYTES as u64;
    file.by_ref().take(preamble).read_to_end(&mut bytes).with_context(unread)?;
    Recording::recognize(&bytes).with_context(useless)?;
    file.read_to_end(&mut bytes).with_context(unread)?;
    read_recording(&bytes).with_context(useless)
}

/// Takes the next step. The input is printed before it is taken, as taking it may end the process.
fn play(
    args: &ReplayArgs,
    replay: &mut Replay,
    output: &mut Output,
    picture: &mut Option<Picture>,
) -> anyhow::Result<Option<Outcome>> {
    let Some((number, recorded)) = replay.upcoming() else {
        return Ok(replay.next().map(Outcome::Played));
    };
    if number > args.to {
        return Ok(None);
    }
    let recorded = recorded.clone();
    let Recorded { now, input, .. } = &recorded;
    if let Some(picture) = picture.as_mut().filter(|_| args.shows(number)) {
        picture.input(*now, input);
    }
    if args.shows(number) && args.is_text() {
        output.line(format_args!("{number} at {} ns: {}", now.0, input_text(input)))?;
    }
    if recorded.effects.is_none() {
        output.flush()?;
    }
    // After a panic the replay is looked at no more.
    let outcome = catch_unwind(AssertUnwindSafe(|| replay.next()));
    Ok(match outcome {
        Ok(played) => played.map(Outcome::Played),
        Err(reason) => {
            let reason = panic_text(&*reason);
            Some(Outcome::Panicked(Panicked { number, recorded, reason }))
        }
    })
}

/// Adds what came of a step to the page.
fn draw(args: &ReplayArgs, outcome: &Outcome, replay: &Replay, picture: &mut Picture) {
    match outcome {
        Outcome::Played(Played::Input(step)) if args.shows(step.number) => {
            picture.effects(step.now, &step.effects, replay.node());
            let Step { number, verdict, .. } = step;
            match verdict {
                Verdict::Same => {}
                Verdict::Different => {
                    picture.accuse(&format!("input {number} has other effects than recorded"));
                }
                Verdict::Unfinished => {
                    picture.accuse(&format!("the recorded node panicked at input {number}"));
                }
            }
        }
        Outcome::Played(Played::State { before, same: false }) => {
            picture.accuse(&format!("the state before input {before} is not the recorded one"));
        }
        Outcome::Played(_) => {}
        Outcome::Panicked(Panicked { number, reason, .. }) => {
            picture.accuse(&format!("the node panicked at input {number}: {reason}"));
        }
    }
}

/// What a panic said.
fn panic_text(reason: &(dyn Any + Send)) -> String {
    let text = reason.downcast_ref::<&str>().copied();
    text.or_else(|| reason.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("a panic without a message")
        .to_owned()
}

fn print(args: &ReplayArgs, played: &Played, output: &mut Output) -> anyhow::Result<()> {
    match played {
        Played::Input(step) if args.html.is_some() || !args.shows(step.number) => {}
        Played::Input(step) if args.json => output.json(&step_line(step))?,
        Played::Input(step) => {
            for effect in &step.effects {
                output.line(format_args!("    {}", effect_text(effect)))?;
            }
            match step.verdict {
                Verdict::Same => {}
                Verdict::Different => output.line("    THESE EFFECTS ARE NOT THE RECORDED ONES")?,
                Verdict::Unfinished => output.line("    THE RECORDED NODE PANICKED HERE")?,
            }
        }
        Played::State { before, same } if args.json => {
            output.json(&Line::State { before: *before, same: *same })?;
        }
        Played::State { before, same: false } => {
            output.line(format_args!("THE STATE BEFORE INPUT {before} IS NOT THE RECORDED ONE"))?;
        }
        Played::State { same: true, .. } => {}
    }
    Ok(())
}

fn print_panic(args: &ReplayArgs, panicked: &Panicked, output: &mut Output) -> anyhow::Result<()> {
    let differs = panicked.differs();
    let Panicked { number, recorded: Recorded { now, input, .. }, reason } = panicked;
    if args.json {
        let number = *number;
        let time = now.0;
        let input = input_text(input);
        let reason = reason.clone();
        let verdict = if differs { "different" } else { "same" };
        return Ok(output.json(&Line::Panic { number, time, input, reason, verdict })?);
    }
    output.line(format_args!("    panic: {reason}"))?;
    if differs {
        output.line("    THE RECORDED NODE DID NOT PANIC HERE")?;
    }
    Ok(())
}

fn step_line(step: &Step) -> Line {
    let verdict = match step.verdict {
        Verdict::Same => "same",
        Verdict::Different => "different",
        Verdict::Unfinished => "unfinished",
    };
    Line::Step {
        number: step.number,
        time: step.now.0,
        input: input_text(&step.input),
        effects: step.effects.iter().map(effect_text).collect(),
        verdict,
    }
}
