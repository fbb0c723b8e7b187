//! Shows the progress of archive operations on a terminal.

use indicatif::ProgressBar;

/// Returns a [`waltz_archive::Progress`] callback that moves a bar.
pub(super) fn shown_in(bar: &ProgressBar) -> impl Fn(u64, u64) {
    |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    }
}
