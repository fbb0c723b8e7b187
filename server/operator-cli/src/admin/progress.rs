//! Shows the progress of replica moves as bars on a terminal.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use waltz_admin::command::output::Output;
use waltz_admin::operate::moves::{Board, Lines, Progress};

/// Bars for people at a terminal, lines elsewhere.
pub(super) fn board(json: bool) -> Box<dyn Board> {
    let lines = Lines::new(json);
    match !json && io::stdout().is_terminal() && io::stderr().is_terminal() {
        true => Box::new(Bars { all: MultiProgress::new(), bars: BTreeMap::new(), lines }),
        false => Box::new(lines),
    }
}

struct Bars {
    all: MultiProgress,
    bars: BTreeMap<u32, ProgressBar>,
    /// Replaces the bar of a move that is done.
    lines: Lines,
}

impl Board for Bars {
    fn show(&mut self, progress: Progress, output: &mut Output) -> io::Result<()> {
        let Self { all, bars, lines } = self;
        let bar = bars.entry(progress.partition).or_insert_with(|| all.add(bar(&progress)));
        bar.set_length(progress.to_copy);
        bar.set_position(progress.copied);
        bar.set_message(progress.state());
        if !progress.done {
            return Ok(());
        }
        bar.finish_and_clear();
        all.suspend(|| lines.show(progress, output))
    }
}

fn bar(progress: &Progress) -> ProgressBar {
    let template = "{prefix} {bar:24} {pos}/{len} records {percent}% {per_sec} {msg}";
    let style =
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(progress.to_copy)
        .with_style(style)
        .with_prefix(format!("partition {}", progress.name))
}
