//! Retires a shard after `node.shards` was lowered. Once the cluster needs none of its data, a marker file makes the
//! next start skip it.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::task::Context;
use std::time::Duration;

use waltz_admin::node::data_directory::LEFT_OUT;
use waltz_core::diagnostics::measure::Measurements;
use waltz_core::node::Node;
use waltz_core::time::Time;
use waltz_runtime::Observer;

/// How often to look.
const EVERY: Duration = Duration::from_secs(1);

/// Observes a shard that gives away what it keeps.
#[derive(Debug)]
pub(super) struct Leaving {
    note: PathBuf,
    looks_at: Time,
    is_done: bool,
    /// Who else watches the shard.
    other: Option<Box<dyn Observer>>,
}

impl Leaving {
    pub(super) fn new(data: &Path, other: Option<Box<dyn Observer>>) -> Self {
        Self { note: data.join(LEFT_OUT), looks_at: Time::ZERO, is_done: false, other }
    }
}

impl Observer for Leaving {
    fn poll(&mut self, cx: &mut Context<'_>, measure: &dyn Fn() -> Measurements) {
        if let Some(other) = &mut self.other {
            other.poll(cx, measure);
        }
    }

    fn turned(&mut self, now: Time, node: &Node) {
        if now < self.looks_at || self.is_done {
            return;
        }
        self.looks_at = now + EVERY;
        if !node.is_spare() {
            return;
        }
        match File::create(&self.note) {
            Ok(_) => {
                self.is_done = true;
                tracing::info!(
                    "this shard has handed over all its replicas and will not be started again"
                );
            }
            Err(error) => tracing::error!("could not write {}: {error}", self.note.display()),
        }
    }
}

/// Has a shard that was left out take part again.
///
/// # Errors
/// When the note can't be removed.
pub(super) fn come_back(data: &Path) -> std::io::Result<()> {
    match fs::remove_file(data.join(LEFT_OUT)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
