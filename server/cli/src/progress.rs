//! Shows the progress of archive operations on a terminal.

use indicatif::{ProgressBar, ProgressStyle};

/// A bar that shows what it counts, and the time that is left.
pub(crate) fn bar_of(counted: &'static str) -> ProgressBar {
    let style =
        ProgressStyle::with_template("{wide_bar} {human_pos}/{human_len} {msg}, {eta} left");
    ProgressBar::new(0).with_style(style.expect("the template is valid")).with_message(counted)
}

/// Returns a [`waltz_archive::Progress`] callback that moves a bar.
pub fn shown_in(bar: &ProgressBar) -> impl Fn(u64, u64) {
    |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    }
}
